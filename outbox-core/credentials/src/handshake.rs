//! A client's side of the TLS handshake, for the certificates that OpenSSL's clients accept.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::ring::{self, sign};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

use crate::{Unusable, der};

/// Returns a client certificate of any X.509 version with its key. rustls itself takes only
/// version 3.
///
/// # Errors
/// If the key's algorithm is unsupported, or the key is not that of the first certificate.
pub fn identity(
    chain: Vec<CertificateDer<'static>>,
    key: &PrivateKeyDer<'_>,
) -> Result<Arc<dyn ResolvesClientCert>, Unusable> {
    let key = sign::any_supported_type(key).map_err(|_| {
        Unusable(
            "the private key is invalid or of an unsupported type, such as P-521. Hint: use RSA \
             with 2048 to 4096 bits, P-256, P-384 or Ed25519"
                .to_owned(),
        )
    })?;
    let certified = chain.first().and_then(|first| der::public_key(first));
    if key.public_key().as_deref() != certified {
        return Err(Unusable(
            "the private key does not match the certificate. Hint: use the key that the \
             certificate was requested with, and put that certificate first in its file"
                .to_owned(),
        ));
    }
    let certified = CertifiedKey::new(chain, key);
    Ok(Arc::new(SingleCertAndKey::from(certified)))
}

/// Returns whether the text of a handshake error may be due to the server's certificate.
pub fn is_about_certificate(error: &str) -> bool {
    error.contains("invalid peer certificate") || tls_hint(error).is_some()
}

/// Explains the text of a handshake error that a client with OpenSSL might not have had.
pub fn tls_hint(error: &str) -> Option<&'static str> {
    let has = |words: &[&str]| words.iter().any(|word| error.contains(word));
    Some(if has(&["UnsupportedCertVersion"]) {
        "the server's certificate is X.509 version 1, which OpenSSL can verify and this client \
         cannot. Sign it again with a subjectAltName, as `openssl x509 -req -extfile` does"
    } else if has(&["HandshakeFailure", "UnsupportedSignatureAlgorithm"]) {
        "unlike OpenSSL, this client supports no P-521, Ed448, DSA or SHA-1, and only ECDHE \
         ciphers with AES-GCM or ChaCha20. Give the server and its authorities keys of RSA with \
         at least 2048 bits, P-256, P-384 or Ed25519"
    } else if has(&["not valid for name", "NotValidForName"]) {
        "connect with a name in the certificate's subjectAltName. Unlike libpq and mysql, this \
         client ignores the common name"
    } else if has(&["CaUsedAsEndEntity"]) {
        "the server's certificate is itself an authority, so name that very file as the trusted one"
    } else {
        return None;
    })
}

/// Verifies a database server's certificate as far as the connection's mode asks.
#[derive(Debug)]
pub struct Verifier {
    /// `None` accepts every certificate.
    chain: Option<Arc<WebPkiServerVerifier>>,
    pinned: Vec<CertificateDer<'static>>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Accepts any certificate, if the server has its key.
    pub fn accepting_any() -> Self {
        Self {
            chain: None,
            pinned: Vec::new(),
            checks_name: false,
            #[allow(deprecated, reason = "ring is our one crypto library")]
            algorithms: ring::default_provider().signature_verification_algorithms,
        }
    }

    /// Verifies with `chain`, and checks the host name only if `checks_name`. The server may
    /// present one of the authorities in `pinned` as its own certificate.
    pub fn new(
        chain: Arc<WebPkiServerVerifier>,
        pinned: Vec<CertificateDer<'static>>,
        checks_name: bool,
    ) -> Self {
        Self {
            chain: Some(chain),
            pinned,
            checks_name,
            ..Self::accepting_any()
        }
    }
}

fn public_key(certificate: &[u8]) -> Result<SubjectPublicKeyInfoDer<'_>, Error> {
    let key = der::public_key(certificate).ok_or(CertificateError::BadEncoding)?;
    Ok(key.into())
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(chain) = &self.chain else {
            return Ok(ServerCertVerified::assertion());
        };
        match chain.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            // rustls checks the name last, so the chain is valid.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if !self.checks_name => Ok(ServerCertVerified::assertion()),
            // `openssl req -x509` marks a self-signed certificate as an authority. rustls rejects
            // that for a server, after it has checked the validity period.
            Err(Error::InvalidCertificate(CertificateError::Other(error)))
                if error.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity)
                    && self.pinned.iter().any(|root| root[..] == certificate[..]) =>
            {
                if self.checks_name {
                    verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                }
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        let key = webpki::RawPublicKeyEntity::try_from(&key);
        let key = key.map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2, a scheme does not determine the curve.
        let schemes = self.algorithms.mapping.iter();
        let schemes = schemes.filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| algorithms.iter());
        let signature = signed.signature();
        match algorithms.any(|one| key.verify_signature(*one, message, signature).is_ok()) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
