//! A client's broker address, TLS settings and credentials.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// A client's broker address, TLS settings and credentials.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// Host and port, as `127.0.0.1:9092`.
    pub address: String,
    /// The TLS settings. Default `None`: plaintext.
    pub tls: Option<ClientTls>,
    /// The SASL credentials. Default `None`: no login.
    pub login: Option<ClientLogin>,
    /// The request timeout. Default 30 s.
    pub timeout: Duration,
}

/// The trusted CAs and the client certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientTls {
    /// PEM file with the trusted CAs. `None`: the system's trust store.
    pub ca: Option<PathBuf>,
    /// The client certificate, for a broker that requires one.
    pub own: Option<ClientCertificate>,
}

/// A client certificate, in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificate {
    /// File with the certificate and its intermediates.
    pub certificate: PathBuf,
    /// File with its key.
    pub private_key: PathBuf,
}

/// SCRAM credentials. `Debug` does not print the password.
#[derive(Clone, PartialEq, Eq)]
pub struct ClientLogin {
    /// The user.
    pub user: String,
    /// The password.
    pub password: String,
}

impl ClientOptions {
    /// An address, and the defaults.
    pub fn new(address: impl Into<String>) -> Self {
        Self {
            address: address.into(),
            tls: None,
            login: None,
            timeout: Duration::from_secs(30),
        }
    }
}

impl fmt::Debug for ClientLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClientLogin({:?}, ***)", self.user)
    }
}
