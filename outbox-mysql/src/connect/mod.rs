//! Opens connections: the URL, rotated passwords, and the session's settings.

pub(crate) mod blockers;
mod dialect;
pub(crate) mod location;
pub(crate) mod pool;
pub(crate) mod process_list;
pub(crate) mod replication;
pub(crate) mod server;
mod tls;
mod tunnel;
mod url;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use outbox_core::StoreError;
use outbox_credentials::{is_about_certificate, read_secret, tls_hint};
use sqlx::mysql::MySqlSslMode;
use sqlx::{ConnectOptions, MySqlConnection};
use tokio::sync::Mutex;

use crate::error::{ACCESS_DENIED, failed, number, outage, refused};
use url::Address;

pub use dialect::{is_url, standard_url};
pub use url::check_url;

/// How long a provider's password is reused, unless the server rejects it.
const PASSWORD_REUSE: Duration = Duration::from_secs(60);
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(30);

/// Settings for [`MySqlStore::connect_with`](crate::MySqlStore::connect_with). Start from the
/// default and assign fields.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConnectionSettings {
    /// A file that holds the URL, and is read again before each connection. Default: none.
    pub url_file: Option<PathBuf>,
    /// Supplies passwords in place of the URL's. Default: none.
    pub password_provider: Option<Arc<dyn PasswordProvider>>,
    /// The most connections that the store and its clones open. Default 10, minimum 4.
    pub connections_max: u32,
    /// Accepts a server that does not flush each commit. A crash can then roll back transactions
    /// whose messages were delivered. Default `false`.
    pub allow_non_durable: bool,
}

impl Default for ConnectionSettings {
    fn default() -> Self {
        Self {
            url_file: None,
            password_provider: None,
            connections_max: 10,
            allow_non_durable: false,
        }
    }
}

/// The login that a password is needed for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Login {
    /// The host as the URL names it.
    pub host: String,
    /// The port.
    pub port: u16,
    /// The user.
    pub user: String,
    /// The database.
    pub database: String,
}

/// A source of short-lived passwords. A password is reused for 60 s, or until it is rejected.
#[async_trait]
pub trait PasswordProvider: fmt::Debug + Send + Sync {
    /// Returns the current password for `login`.
    ///
    /// # Errors
    /// A text for the user, which must not contain a secret.
    async fn password(&self, login: &Login) -> Result<String, String>;

    /// Returns whether the password is a token that the server needs in clear text, as for RDS IAM.
    /// The connection then requires TLS.
    fn requires_tls(&self) -> bool {
        false
    }
}

pub(crate) struct Connector {
    address: Address,
    pub(crate) settings: ConnectionSettings,
    /// The last valid URL of `url_file`, and whether the file has been unusable since.
    from_file: Mutex<(Option<Address>, bool)>,
    password: Mutex<Option<(Instant, Login, String)>>,
}

impl Connector {
    pub(crate) fn new(url: &str, settings: ConnectionSettings) -> Result<Self, StoreError> {
        Ok(Self {
            address: Address::parse(url)?,
            settings,
            from_file: Mutex::default(),
            password: Mutex::default(),
        })
    }

    pub(crate) fn database(&self) -> &str {
        self.address.options.get_database().unwrap_or_default()
    }

    /// Opens a connection. Also returns the address by which it reached the server.
    pub(crate) async fn connect(&self) -> Result<(MySqlConnection, String), StoreError> {
        let mut address = self.current_address().await;
        let reused = self.provide_password(&mut address).await?;
        let mut connected = attempt(&address).await;
        if reused
            && connected
                .as_ref()
                .is_err_and(|e| number(e) == Some(ACCESS_DENIED))
        {
            *self.password.lock().await = None;
            self.provide_password(&mut address).await?;
            connected = attempt(&address).await;
        }
        match connected {
            Ok(connection) => Ok((connection, address.address_text())),
            Err(error) => Err(connect_failed(error)),
        }
    }

    /// A file that is unreadable or invalid may be half written, so the last valid URL applies.
    async fn current_address(&self) -> Address {
        let Some(file) = &self.settings.url_file else {
            return self.address.clone();
        };
        let path = file.clone();
        let read = tokio::task::spawn_blocking(move || {
            let url = read_secret(&path).map_err(|error| error.to_string())?;
            Address::parse(url.trim()).map_err(|error| error.to_string())
        });
        let read = read.await.unwrap_or_else(|error| Err(error.to_string()));
        let (valid, was_unusable) = &mut *self.from_file.lock().await;
        let is_new = !std::mem::replace(was_unusable, read.is_err());
        match read {
            Ok(address) => *valid = Some(address),
            Err(error) if is_new => tracing::warn!(
                "MySQL connection: the previous URL is used, because {} is unusable: {error}",
                file.display()
            ),
            Err(_) => {}
        }
        valid.as_ref().unwrap_or(&self.address).clone()
    }

    /// Returns whether an earlier password was reused.
    async fn provide_password(&self, address: &mut Address) -> Result<bool, StoreError> {
        let Some(provider) = &self.settings.password_provider else {
            return Ok(false);
        };
        if provider.requires_tls() {
            address.tls.require();
            address.options = address.options.clone().enable_cleartext_plugin(true);
        }
        let (login, mut kept) = (address.login(), self.password.lock().await);
        if let Some((at, of, password)) = &*kept
            && at.elapsed() < PASSWORD_REUSE
            && *of == login
        {
            address.password = Some(password.clone());
            return Ok(true);
        }
        let asked = tokio::time::timeout(PROVIDER_TIMEOUT, provider.password(&login)).await;
        let password = asked.map_err(|_| outage("the password provider timed out"))?;
        let password = password.map_err(outage)?;
        *kept = Some((Instant::now(), login, password.clone()));
        address.password = Some(password);
        Ok(false)
    }
}

async fn attempt(address: &Address) -> sqlx::Result<MySqlConnection> {
    let mut options = address.options.clone().disable_statement_logging();
    options = options.pipes_as_concat(false).no_engine_substitution(false);
    if let Some(password) = &address.password {
        options = options.password(password);
    }
    let connecting = async {
        if options.get_socket().is_some() {
            // As for the mysql client, a Unix socket counts as secure.
            options.ssl_mode(MySqlSslMode::Disabled).connect().await
        } else if address.tls.needs_tunnel() {
            tunnel::connect(options, address).await
        } else {
            match address.tls.apply(options.clone()).connect().await {
                // The tunnel accepts more certificates than sqlx does.
                Err(error) if is_about_certificate(&error.to_string()) => {
                    tunnel::connect(options, address).await
                }
                result => result,
            }
        }
    };
    let timed_out = || std::io::Error::new(std::io::ErrorKind::TimedOut, "connection timed out");
    let connected = tokio::time::timeout(address.connect_timeout, connecting).await;
    connected.map_err(|_| timed_out())?
}

fn connect_failed(error: sqlx::Error) -> StoreError {
    let is_tls = |error: &std::io::Error| error.get_ref().is_some_and(|e| e.is::<rustls::Error>());
    let tls_hint = tls_hint(&error.to_string())
        .unwrap_or("check ssl-mode and ssl-ca in the URL, and the server's certificate");
    match &error {
        sqlx::Error::Tls(cause) => refused(format!("TLS failed: {cause}"), tls_hint),
        sqlx::Error::Io(cause) if is_tls(cause) => {
            refused(format!("TLS failed: {cause}"), tls_hint)
        }
        sqlx::Error::Protocol(text) if text.contains("authentication plugin") => refused(
            text.as_str(),
            "give the login the plugin caching_sha2_password or mysql_native_password",
        ),
        sqlx::Error::Database(cause) if cause.message().ends_with("(using password: NO)") => {
            refused(
                cause.message(),
                "check the user, and put its password in the URL or use password_command. Unlike \
                 the mysql client, outbox reads neither option files nor MYSQL_PWD",
            )
        }
        _ => failed("connect", error),
    }
}
