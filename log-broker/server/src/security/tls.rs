//! Encrypted connections.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{RootCertStore, ServerConfig};
use tokio_rustls::TlsAcceptor;

use super::certificate;
use super::limits::EXPIRY_WARNED;
use super::options::{SecurityError, TlsOptions};

/// Reads the files. They are read again when the broker is told to reload.
pub(crate) fn acceptor(options: &TlsOptions) -> Result<TlsAcceptor, SecurityError> {
    // Named, for rustls has no default when two providers are in one program.
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let chain = certificates(&options.certificate)?;
    let key = PrivateKeyDer::from_pem_file(&options.key);
    // What is wrong with a key file is said without a word of what is in it.
    let key = key.map_err(|error| unusable(&options.key, &error))?;
    let config = ServerConfig::builder_with_provider(provider.clone());
    let config = config.with_safe_default_protocol_versions();
    let config = config.map_err(|error| SecurityError::Tls(error.to_string()))?;
    let config = match &options.client_ca {
        None => config.with_no_client_auth(),
        Some(path) => config.with_client_cert_verifier(verifier(path, provider)?),
    };
    let config = config.with_single_cert(chain, key);
    let config = config.map_err(|error| {
        let (certificate, key) = (options.certificate.display(), options.key.display());
        SecurityError::Tls(format!("{certificate} with the key {key}: {}", told(error)))
    })?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Those whose certificates let clients in; none where clients need none.
pub(crate) fn authorities(
    options: &TlsOptions,
) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let path = options.client_ca.as_deref();
    path.map_or(Ok(Vec::new()), certificates)
}

/// When the broker's certificate is valid, if it says so. Clients refuse it at any other time, and only they would say why:
/// so that is worth a warning, and some time before.
pub(crate) fn validity(
    options: &TlsOptions,
) -> Result<Option<Range<DateTime<Utc>>>, SecurityError> {
    let (path, chain) = (&options.certificate, certificates(&options.certificate)?);
    let valid = chain.first().and_then(|c| certificate::validity(c));
    let problem = match &valid {
        Some(valid) if !valid.contains(&Utc::now()) => invalid(valid),
        Some(valid) if valid.end < Utc::now() + EXPIRY_WARNED => {
            format!(
                "expires at {}, and clients refuse it from then on",
                valid.end
            )
        }
        _ => return Ok(valid),
    };
    tracing::warn!(
        certificate = %path.display(),
        "the broker's certificate {problem}. Cure: renew it, and reload"
    );
    Ok(valid)
}

/// Warns if clients are sent to a name that the certificate does not have: they find the broker, and then refuse it.
pub(crate) fn check_name(options: &TlsOptions, host: &str) {
    let Ok(chain) = certificates(&options.certificate) else {
        return;
    };
    let parsed = chain.first().map(ParsedCertificate::try_from);
    let (Some(Ok(certificate)), Ok(name)) = (parsed, ServerName::try_from(host)) else {
        return;
    };
    if let Err(error) = verify_server_name(&certificate, &name) {
        tracing::warn!(
            certificate = %options.certificate.display(),
            host,
            %error,
            "clients are sent to a host that the broker's certificate does not name, and will refuse it. Cure: set \
             broker.advertise to a name that it has"
        );
    }
}

/// What is wrong with a certificate that clients refuse.
pub(crate) fn refused(options: &TlsOptions, valid: &Range<DateTime<Utc>>) -> SecurityError {
    let reason = format!("it {}: renew it", invalid(valid));
    unusable(&options.certificate, &reason)
}

fn invalid(valid: &Range<DateTime<Utc>>) -> String {
    match valid.end < Utc::now() {
        true => format!("has expired at {}, and clients refuse it", valid.end),
        false => format!(
            "is valid from {} on, and clients refuse it until then",
            valid.start
        ),
    }
}

fn verifier(
    path: &Path,
    provider: Arc<rustls::crypto::CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, SecurityError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots
            .add(certificate)
            .map_err(|error| unusable(path, &error))?;
    }
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    verifier.build().map_err(|error| unusable(path, &error))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let read = CertificateDer::pem_file_iter(path).map_err(|error| unusable(path, &error))?;
    let read: Result<Vec<_>, _> = read.collect();
    let certificates = read.map_err(|error| unusable(path, &error))?;
    match certificates.is_empty() {
        true => Err(unusable(path, &"it has no certificate in PEM")),
        false => Ok(certificates),
    }
}

/// Words of TLS, and what they mean: to a client or to the broker, whichever hears them.
const EXPLAINED: [(&str, &str); 10] = [
    (
        "not valid for name",
        "the broker is reached by a name that its certificate lacks. Cure: connect by one that it has, or have this one \
         among its subjectAltName",
    ),
    (
        "UnsupportedCertVersion",
        "the certificate is of X.509's version 1. Cure: sign it with extensions, as openssl does with -extfile",
    ),
    (
        "InvalidContentType",
        "the other side does not speak TLS there",
    ),
    (
        "handshake eof",
        "the other side hangs up: does it speak TLS there?",
    ),
    (
        "CertificateRequired",
        "the broker wants a certificate of this client, too. Cure: --certificate and --private-key, or the options \
         certificate and private_key",
    ),
    (
        "UnknownIssuer",
        "no authority that is trusted here has signed the certificate. Cure: trust the one that has: a client by --ca or \
         the option ca, the broker by client_ca",
    ),
    (
        "UnknownCA",
        "the other side trusts no authority that has signed this side's certificate. Cure: have it signed by one, or \
         trust that one there",
    ),
    (
        "CertificateExpired",
        "the other side says that this side's certificate is not valid at this time. Cure: renew it, or set the clocks",
    ),
    (
        "KeyMismatch",
        "the key is not that of the certificate. Cure: name the one that it was requested with",
    ),
    (
        "no items found",
        "it has no private key in PEM, or an encrypted one. Cure: `openssl pkey -in FILE -out NEW` writes one that is of use",
    ),
];

/// What TLS says, and what to do where its words do not tell.
pub(crate) fn told(error: impl std::fmt::Display) -> String {
    let text = error.to_string();
    match EXPLAINED.iter().find(|(words, _)| text.contains(words)) {
        Some((_, meaning)) => format!("{text}: {meaning}"),
        None => text,
    }
}

fn unusable(path: &Path, reason: &dyn std::fmt::Display) -> SecurityError {
    SecurityError::File {
        path: path.to_owned(),
        reason: told(reason),
    }
}
