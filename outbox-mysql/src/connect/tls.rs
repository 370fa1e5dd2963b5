//! The TLS options of the `mysql` client.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use outbox_core::StoreError;
use outbox_credentials::{
    Pem, Unusable, Verifier, directory_certificates, identity, shown, system_certificates,
    trust_store,
};
use rustls::client::WebPkiServerVerifier;
use rustls::{ClientConfig, RootCertStore};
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
        #[allow(deprecated, reason = "ring is our one crypto library")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let versions = match self.versions.is_empty() {
            true => rustls::DEFAULT_VERSIONS,
            false => &self.versions[..],
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .map_err(|e| e.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self.verifier()?));
        let (Some(certificate), Some(key)) = (&self.certificate, &self.key) else {
            return Ok(builder.with_no_client_auth());
        };
        let chain = read(certificate, "ssl-cert", Pem::certificates)?;
        let own = read(key, "ssl-key", |pem| identity(chain, &pem.private_key()?))?;
        Ok(builder.with_client_cert_resolver(own))
    }

    fn verifier(&self) -> Result<Verifier, String> {
        if self.mode() < Mode::VerifyCa {
            return Ok(Verifier::accepting_any());
        }
        let (mut roots, mut pinned) = (RootCertStore::empty(), Vec::new());
        if let Some(file) = &self.ca {
            pinned = read(file, "ssl-ca", Pem::certificates)?;
            roots = trust_store(&pinned).map_err(unusable(file, "ssl-ca"))?;
        }
        if let Some(directory) = &self.ca_directory {
            let found = directory_certificates(directory).and_then(|found| trust_store(&found));
            roots.extend(found.map_err(unusable(directory, "ssl-capath"))?.roots);
        }
        if !self.has_ca() {
            roots.add_parsable_certificates(system_certificates());
        }
        #[allow(deprecated, reason = "ring is our one crypto library")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut chain = WebPkiServerVerifier::builder_with_provider(roots.into(), provider);
        if let Some(file) = &self.revocations {
            chain = chain.with_crls(read(file, "ssl-crl", Pem::revocation_lists)?);
            chain = chain.only_check_end_entity_revocation();
            // A pinned certificate would not be checked against the lists.
            pinned.clear();
        }
        let chain = chain.build().map_err(|e| e.to_string())?;
        let checks_name = self.mode() == Mode::VerifyIdentity;
        Ok(Verifier::new(chain, pinned, checks_name))
    }
}

fn read<T>(
    file: &Path,
    option: &str,
    take: impl FnOnce(&Pem) -> Result<T, Unusable>,
) -> Result<T, String> {
    let taken = Pem::read(file).and_then(|pem| take(&pem));
    taken.map_err(unusable(file, option))
}

fn unusable(path: &Path, option: &str) -> impl FnOnce(Unusable) -> String {
    move |error| format!("cannot read {option} {}: {error}", shown(path))
}
