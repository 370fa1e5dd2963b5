//! Encrypted connections.
//!
//! With a certificate, every connection uses TLS 1.2 or 1.3. A reload never replaces a valid
//! certificate with an expired one.
//!
//! Certificates must be X.509 version 3, which `openssl x509 -req` creates only if it is given
//! extensions. Pass `-extfile` a file with `subjectAltName=DNS:HOST` for the broker's, or with
//! `basicConstraints=CA:FALSE` for a client's.
//!
//! With `client_ca` and no users, the certificate alone admits a client, and the rules for `"*"`
//! apply. With `common_name_is_user`, the user is the bare common name: `shop`, not `CN=shop`.
//! Removing a CA disconnects all clients at their next request, and those still trusted reconnect.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use outbox_credentials::{Pem, trust_store};
use rustls::ServerConfig;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::TlsAcceptor;

use super::certificate;
use super::limits::EXPIRY_WARNED;
use super::options::{SecurityError, TlsOptions};

/// Builds a TLS acceptor from the files. A reload reads them again.
pub(crate) fn acceptor(options: &TlsOptions) -> Result<TlsAcceptor, SecurityError> {
    // Chosen explicitly, because rustls has no default when a program links two providers.
    #[allow(deprecated, reason = "ring is our one crypto library")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let chain = certificates(&options.certificate)?;
    let key = Pem::read(&options.key).and_then(|pem| pem.private_key());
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
        SecurityError::Tls(format!(
            "{certificate} with the key {key}: {}",
            explain(error)
        ))
    })?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Returns the CAs for client certificates. Empty if clients need no certificate.
pub(crate) fn authorities(
    options: &TlsOptions,
) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let path = options.client_ca.as_deref();
    path.map_or(Ok(Vec::new()), certificates)
}

/// Returns the validity period of the broker's certificate, if it can be parsed. Warns if the
/// certificate is invalid or expires soon, because otherwise only clients would report the cause.
pub(crate) fn validity(
    options: &TlsOptions,
) -> Result<Option<Range<DateTime<Utc>>>, SecurityError> {
    let (path, chain) = (&options.certificate, certificates(&options.certificate)?);
    let valid = chain.first().and_then(|c| certificate::validity(c));
    let problem = match &valid {
        Some(valid) if !valid.contains(&Utc::now()) => invalid(valid),
        Some(valid) if valid.end < Utc::now() + EXPIRY_WARNED => {
            format!("expires at {}, after which clients reject it", valid.end)
        }
        _ => return Ok(valid),
    };
    tracing::warn!(
        certificate = %path.display(),
        "the broker's certificate {problem}. Hint: renew it and reload the broker"
    );
    Ok(valid)
}

/// Warns if the certificate does not cover the advertised host. Clients would bootstrap, and then
/// reject the broker.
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
            "the broker's certificate does not cover the advertised host, so clients will reject \
             it. Hint: set broker.advertise to a name in the certificate"
        );
    }
}

/// Returns the error for a certificate outside its validity period.
pub(crate) fn refused(options: &TlsOptions, valid: &Range<DateTime<Utc>>) -> SecurityError {
    let reason = format!("it {}. Hint: renew it", invalid(valid));
    unusable(&options.certificate, &reason)
}

fn invalid(valid: &Range<DateTime<Utc>>) -> String {
    match valid.end < Utc::now() {
        true => format!("expired at {}, so clients reject it", valid.end),
        false => format!(
            "is not valid before {}, so clients reject it until then",
            valid.start
        ),
    }
}

fn verifier(
    path: &Path,
    provider: Arc<rustls::crypto::CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, SecurityError> {
    let roots = trust_store(&certificates(path)?).map_err(|error| unusable(path, &error))?;
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    verifier.build().map_err(|error| unusable(path, &error))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let certificates = Pem::read(path).and_then(|pem| pem.certificates());
    certificates.map_err(|error| unusable(path, &error))
}

/// Fragments of TLS errors with their explanations, for both the client and the broker.
const EXPLAINED: [(&str, &str); 9] = [
    (
        "not valid for name",
        "the broker's certificate does not cover this host name. Hint: connect with a name in the \
         certificate, or add this name to its subjectAltName",
    ),
    (
        "UnsupportedCertVersion",
        "the certificate is of X.509's version 1. Hint: sign it with extensions, as openssl does \
         with -extfile",
    ),
    (
        "InvalidContentType",
        "the peer does not use TLS on this port",
    ),
    (
        "handshake eof",
        "the peer closed the connection during the handshake, so it may not use TLS on this port",
    ),
    (
        "CertificateRequired",
        "the broker requires a client certificate. Hint: pass --certificate and --private-key, or \
         set the options certificate and private_key",
    ),
    (
        "UnknownIssuer",
        "no authority that is trusted here has signed the certificate. Hint: trust the one that \
         has: a client by --ca or the option ca, the broker by client_ca",
    ),
    (
        "UnknownCA",
        "the peer does not trust the CA that signed our certificate. Hint: use a certificate from \
         a CA that the peer trusts, or add this CA on the peer",
    ),
    (
        "CertificateExpired",
        "the peer reports that our certificate is expired or not yet valid. Hint: renew it, or \
         correct the clocks",
    ),
    (
        "KeyMismatch",
        "the private key does not match the certificate. Hint: use the key that the certificate \
         was requested with",
    ),
];

/// Formats a TLS error, with an explanation if it is a cryptic one.
pub(crate) fn explain(error: impl std::fmt::Display) -> String {
    let text = error.to_string();
    match EXPLAINED.iter().find(|(words, _)| text.contains(words)) {
        Some((_, meaning)) => format!("{text}: {meaning}"),
        None => text,
    }
}

fn unusable(path: &Path, reason: &dyn std::fmt::Display) -> SecurityError {
    SecurityError::File {
        path: path.to_owned(),
        reason: explain(reason),
    }
}
