//! The TLS options of the `mysql` client.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use outbox_core::StoreError;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore};
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};

use crate::error::refused;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Mode {
    Disabled,
    Preferred,
    Required,
    VerifyCa,
    VerifyIdentity,
}

#[derive(Clone, Default)]
pub(super) struct Tls {
    mode: Option<Mode>,
    versions: Vec<&'static rustls::SupportedProtocolVersion>,
    /// MariaDB's name for `VERIFY_IDENTITY`.
    pub verifies_server: bool,
    pub ca: Option<PathBuf>,
    pub ca_directory: Option<PathBuf>,
    pub certificate: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub revocations: Option<PathBuf>,
}

impl Tls {
    pub fn set_mode(&mut self, name: &str) -> Result<(), &'static str> {
        self.mode = Some(match name.to_ascii_uppercase().replace('-', "_").as_str() {
            "DISABLED" => Mode::Disabled,
            "PREFERRED" => Mode::Preferred,
            "REQUIRED" => Mode::Required,
            "VERIFY_CA" => Mode::VerifyCa,
            "VERIFY_IDENTITY" => Mode::VerifyIdentity,
            _ => return Err("use DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY"),
        });
        Ok(())
    }

    pub fn set_versions(&mut self, names: &str) -> Result<(), &'static str> {
        let version = |name: &str| match name.trim().to_ascii_lowercase().as_str() {
            "tlsv1.2" => Ok(&rustls::version::TLS12),
            "tlsv1.3" => Ok(&rustls::version::TLS13),
            _ => Err("use TLSv1.2, TLSv1.3, or both with a comma between them"),
        };
        self.versions = names.split(',').map(version).collect::<Result<_, _>>()?;
        Ok(())
    }

    /// Raises `PREFERRED` and `DISABLED` to `REQUIRED`.
    pub fn require(&mut self) {
        self.mode = Some(self.mode().max(Mode::Required));
    }

    fn has_ca(&self) -> bool {
        self.ca.is_some() || self.ca_directory.is_some()
    }

    fn mode(&self) -> Mode {
        match self.mode {
            _ if self.verifies_server => Mode::VerifyIdentity,
            Some(mode) => mode,
            None if self.has_ca() => Mode::VerifyCa,
            None => Mode::Preferred,
        }
    }

    pub fn validate(&self) -> Result<(), StoreError> {
        if self.mode() == Mode::VerifyCa && !self.has_ca() {
            return Err(refused(
                "ssl-mode=VERIFY_CA needs a certificate authority",
                "add ssl-ca=FILE, or use VERIFY_IDENTITY with the system's authorities",
            ));
        }
        if self.certificate.is_some() != self.key.is_some() {
            return Err(refused("ssl-cert and ssl-key belong together", "set both"));
        }
        Ok(())
    }

    /// sqlx trusts the system's authorities besides `ssl-ca`, and has no revocation lists or
    /// version limits.
    pub fn needs_tunnel(&self) -> bool {
        self.mode() >= Mode::VerifyCa
            || (self.mode() > Mode::Disabled && (!self.versions.is_empty() || self.key.is_some()))
    }

    /// Sets the mode of a connection without the tunnel.
    pub fn apply(&self, options: MySqlConnectOptions) -> MySqlConnectOptions {
        options.ssl_mode(match self.mode() {
            Mode::Disabled => MySqlSslMode::Disabled,
            Mode::Preferred => MySqlSslMode::Preferred,
            _ => MySqlSslMode::Required,
        })
    }

    /// Reads the files, which may have been rotated. It blocks.
    pub fn client_config(&self) -> Result<ClientConfig, String> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut verifier = Verifier {
            chain: None,
            checks_name: self.mode() == Mode::VerifyIdentity,
            algorithms: provider.signature_verification_algorithms,
        };
        if self.mode() >= Mode::VerifyCa {
            let roots = self.roots()?.into();
            let mut chain = WebPkiServerVerifier::builder_with_provider(roots, provider.clone());
            if let Some(file) = &self.revocations {
                chain = chain.with_crls(read_all(file, "ssl-crl")?);
                chain = chain.only_check_end_entity_revocation();
            }
            verifier.chain = Some(chain.build().map_err(|e| e.to_string())?);
        }
        let versions = match self.versions.is_empty() {
            true => rustls::DEFAULT_VERSIONS,
            false => &self.versions[..],
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .map_err(|e| e.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let (Some(certificate), Some(key)) = (&self.certificate, &self.key) else {
            return Ok(builder.with_no_client_auth());
        };
        let key = read_all::<PrivateKeyDer>(key, "ssl-key")?.remove(0);
        let config = builder.with_client_auth_cert(read_all(certificate, "ssl-cert")?, key);
        config.map_err(|e| e.to_string())
    }

    fn roots(&self) -> Result<RootCertStore, String> {
        let mut roots = RootCertStore::empty();
        if let Some(file) = &self.ca {
            roots.add_parsable_certificates(read_all(file, "ssl-ca")?);
        }
        if let Some(directory) = &self.ca_directory {
            let found = rustls_native_certs::load_certs_from_paths(None, Some(directory));
            if found.certs.is_empty() {
                return Err(format!(
                    "ssl-capath {} has no certificate",
                    directory.display()
                ));
            }
            roots.add_parsable_certificates(found.certs);
        }
        if !self.has_ca() {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        Ok(roots)
    }
}

fn read_all<T: PemObject>(file: &Path, option: &str) -> Result<Vec<T>, String> {
    let name = format!("{option} {}", file.display());
    let text = std::fs::read(file).map_err(|e| format!("cannot read {name}: {e}"))?;
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&text);
    match T::pem_slice_iter(text).collect::<Result<Vec<_>, _>>() {
        Ok(all) if !all.is_empty() => Ok(all),
        _ => Err(format!("{name} has no usable PEM content")),
    }
}

#[derive(Debug)]
struct Verifier {
    /// `None` accepts every certificate.
    chain: Option<Arc<WebPkiServerVerifier>>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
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
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
