//! TLS towards a broker, the same for every adapter.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use outbox_credentials::{Pem, Unusable, identity, system_certificates, trust_store};
use rustls::{ClientConfig, RootCertStore};

use crate::{Address, AddressError, ConnectError, OptionHelp};

/// A new client sees a change of the system's trust store after at most this long.
const SYSTEM_ROOTS_AGE_MAX: Duration = Duration::from_secs(5);

/// The PEM files of the trusted CAs and the client certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    /// Authorities instead of those of the system.
    pub ca: Option<PathBuf>,
    /// Our own certificate, with its chain.
    pub certificate: Option<PathBuf>,
    /// The key of our own certificate.
    pub private_key: Option<PathBuf>,
}

impl Tls {
    /// The options, for an adapter's table.
    pub const OPTIONS: [OptionHelp; 3] = [
        OptionHelp {
            name: "ca",
            default: "system trust store",
            text: "A PEM file with the CA certificates that verify the server.",
        },
        OptionHelp {
            name: "certificate",
            default: "none",
            text: "A PEM file with the client certificate, for mutual TLS.",
        },
        OptionHelp {
            name: "private_key",
            default: "none",
            text: "A PEM file with the private key of the client certificate.",
        },
    ];

    /// Reads the TLS options of `address`.
    ///
    /// # Errors
    /// When one of certificate and key is missing.
    pub fn of_address(address: &Address) -> Result<Self, AddressError> {
        let file = |name| address.option(name).map(PathBuf::from);
        let tls = Self {
            ca: file("ca"),
            certificate: file("certificate"),
            private_key: file("private_key"),
        };
        match tls.certificate.is_some() == tls.private_key.is_some() {
            true => Ok(tls),
            false => Err(address.error("certificate and private_key must be set together")),
        }
    }

    /// Returns the TLS settings if the address is `encrypted`.
    ///
    /// # Errors
    /// When a plaintext address names TLS files. The hint suggests `scheme`.
    pub fn if_encrypted(
        self,
        address: &Address,
        encrypted: bool,
        scheme: &str,
    ) -> Result<Option<Self>, AddressError> {
        if !encrypted && self != Self::default() {
            return Err(address.error(format!(
                "TLS files are set, but the connection would not be encrypted. Hint: use \
                 {scheme}://, or remove the options that name certificates and keys"
            )));
        }
        Ok(encrypted.then_some(self))
    }

    /// Checks the files, for a client that reads them later.
    ///
    /// # Errors
    /// Names the first file that is unusable.
    pub fn expect_files(&self) -> Result<(), ConnectError> {
        for path in [&self.ca, &self.certificate].into_iter().flatten() {
            read(path, Pem::certificates)?;
        }
        if let Some(path) = &self.private_key {
            read(path, Pem::private_key_text)?;
        }
        Ok(())
    }

    /// For a client that speaks TLS by rustls.
    ///
    /// # Errors
    /// When a file cannot be used.
    pub fn client_config(&self) -> Result<ClientConfig, ConnectError> {
        #[allow(deprecated, reason = "ring is our one crypto library")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let local = |error: rustls::Error| ConnectError::Local(Box::new(error));
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(local)?
            .with_root_certificates(self.roots()?);
        let (Some(certificate), Some(key)) = (&self.certificate, &self.private_key) else {
            return Ok(config.with_no_client_auth());
        };
        let chain = read(certificate, Pem::certificates)?;
        let own = identity(chain, &read(key, Pem::private_key)?);
        Ok(config.with_client_cert_resolver(own.map_err(|error| unusable(key, &error))?))
    }

    fn roots(&self) -> Result<Arc<RootCertStore>, ConnectError> {
        let Some(path) = &self.ca else {
            return Ok(system_roots());
        };
        read(path, |pem| trust_store(&pem.certificates()?)).map(Arc::new)
    }
}

/// Returns the system's trust store. Clients share it, because reading it takes about 10 ms and
/// 100 KiB, and a relay may have a thousand clients.
fn system_roots() -> Arc<RootCertStore> {
    static READ: Mutex<Option<(Instant, Arc<RootCertStore>)>> = Mutex::new(None);
    let mut read = READ.lock().unwrap_or_else(PoisonError::into_inner);
    read.take_if(|(at, _)| at.elapsed() > SYSTEM_ROOTS_AGE_MAX);
    let (_, roots) = read.get_or_insert_with(|| {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(system_certificates());
        (Instant::now(), Arc::new(roots))
    });
    roots.clone()
}

fn read<T>(path: &Path, take: fn(&Pem) -> Result<T, Unusable>) -> Result<T, ConnectError> {
    let taken = Pem::read(path).and_then(|pem| take(&pem));
    taken.map_err(|error| unusable(path, &error))
}

fn unusable(path: &Path, problem: &dyn std::fmt::Display) -> ConnectError {
    ConnectError::File {
        path: path.to_owned(),
        problem: problem.to_string(),
    }
}
