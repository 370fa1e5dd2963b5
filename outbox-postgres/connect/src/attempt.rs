//! One attempt to connect to one host.

use outbox_credentials::is_about_certificate;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{ConnectOptions, Connection, PgConnection, Row};

use crate::config::{Config, Host, Keepalive, Target};
use crate::security::{Security, SslMode};
use crate::tunnel::{self, Route};

/// An open connection, and the options that opened it.
pub(crate) type Connected = (PgConnection, PgConnectOptions);

/// Why an attempt failed.
pub(crate) struct Failure {
    pub kind: Kind,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Unavailable,
    TimedOut,
    /// The server does not match `target_session_attrs`.
    WrongRole,
    Tls,
    /// No `pg_hba.conf` entry, an unknown role, or a failed external authentication.
    Denied,
    WrongPassword,
    /// The server's authentication does not satisfy `channel_binding` or `require_auth`.
    WeakAuthentication,
    NoDatabase,
    /// The database accepts no connections, or a pooler does not find it.
    Closed,
    NoPrivilege,
    BadOptions,
}

impl Failure {
    pub fn new(kind: Kind, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { kind, text }
    }
}

impl From<sqlx::Error> for Failure {
    fn from(error: sqlx::Error) -> Self {
        let kind = match &error {
            sqlx::Error::Database(error) => {
                let kind = match &*error.code().unwrap_or_default() {
                    tunnel::TLS_FAILED => Kind::Tls,
                    tunnel::WEAK_AUTHENTICATION => Kind::WeakAuthentication,
                    "28P01" => Kind::WrongPassword,
                    // PgBouncer reports every error as a protocol violation.
                    "08P01" if error.message().contains("authentication failed") => {
                        Kind::WrongPassword
                    }
                    "08P01" if is_about_missing_database(error.message()) => Kind::Closed,
                    "55000" => Kind::Closed,
                    code if code.starts_with("28") => Kind::Denied,
                    "3D000" => Kind::NoDatabase,
                    "42501" => Kind::NoPrivilege,
                    "22023" | "42601" | "42704" => Kind::BadOptions,
                    _ => Kind::Unavailable,
                };
                return Self::new(kind, error.message());
            }
            sqlx::Error::Tls(_) => Kind::Tls,
            sqlx::Error::Io(io) if io.kind() == std::io::ErrorKind::InvalidData => Kind::Tls,
            _ => Kind::Unavailable,
        };
        Self::new(kind, error.to_string())
    }
}

fn is_about_missing_database(message: &str) -> bool {
    message.starts_with("no such database")
        || message.contains("database \"") && message.contains("does not exist")
}

pub(crate) struct Attempt<'a> {
    pub config: &'a Config,
    pub host: &'a Host,
    pub target: Target,
    pub mode: SslMode,
    pub password: &'a str,
    pub application_name: &'a str,
    pub statement_cache: Option<usize>,
}

impl Attempt<'_> {
    /// Connects within `connect_timeout`, and checks the server's role.
    pub async fn run(&self) -> Result<Connected, Failure> {
        let attempt = async {
            let (mut connection, options) = self.negotiate().await?;
            if let Some(mismatch) = mismatch(&mut connection, self.target).await? {
                // The server is rejected whether or not it closes cleanly.
                let _ = connection.close().await;
                return Err(Failure::new(Kind::WrongRole, mismatch));
            }
            Ok((connection, options))
        };
        let limit = self.config.timeout;
        let timed_out = |_| Failure::new(Kind::TimedOut, format!("no response within {limit:?}"));
        let result = tokio::time::timeout(limit, attempt).await;
        result.map_err(timed_out)?
    }

    /// As in libpq, `allow` and `prefer` try the other transport if the first one is rejected, and
    /// a Unix socket never uses TLS.
    async fn negotiate(&self) -> Result<Connected, Failure> {
        let (first, second) = match self.mode {
            _ if self.host.is_socket() => return self.open(SslMode::Disable).await,
            SslMode::Allow => (SslMode::Disable, SslMode::Require),
            SslMode::Prefer => (SslMode::Prefer, SslMode::Disable),
            mode => return self.open(mode).await,
        };
        let failure = match self.open(first).await {
            Err(failure) if matches!(failure.kind, Kind::Tls | Kind::Denied) => failure,
            result => return result,
        };
        match self.open(second).await {
            Ok(connected) if failure.kind == Kind::Tls => {
                crate::connector::warn_once(&format!(
                    "{}: connected without TLS, as sslmode=prefer allows, after: {}",
                    self.host, failure.text
                ));
                Ok(connected)
            }
            Err(next) if matches!(next.kind, Kind::Tls | Kind::Denied) => Err(failure),
            result => result,
        }
    }

    async fn open(&self, mode: SslMode) -> Result<Connected, Failure> {
        let options = self.options(mode, false)?;
        match self.connect(&options).await {
            // The tunnel accepts more certificates than sqlx does, and explains the others.
            Err(error)
                if options.get_socket().is_none() && is_about_certificate(&error.to_string()) =>
            {
                let options = self.options(mode, true)?;
                Ok((self.connect(&options).await?, options))
            }
            result => Ok((result?, options)),
        }
    }

    /// sqlx yields 820 times while it salts a SCRAM password, and on a busy runtime each yield
    /// waits for other tasks. So a login with a password runs on a blocking thread, where a yield
    /// is free.
    async fn connect(&self, options: &PgConnectOptions) -> sqlx::Result<PgConnection> {
        if self.password.is_empty() {
            return options.connect().await;
        }
        let (mut sender, receiver) = tokio::sync::oneshot::channel();
        let (runtime, options) = (tokio::runtime::Handle::current(), options.clone());
        tokio::task::spawn_blocking(move || {
            let connected = runtime.block_on(async {
                tokio::select! {
                    connected = options.connect() => Some(connected),
                    () = sender.closed() => None,
                }
            });
            if let Some(connected) = connected {
                sender.send(connected).ok();
            }
        });
        receiver.await.unwrap_or(Err(sqlx::Error::WorkerCrashed))
    }

    fn options(&self, mode: SslMode, needs_tunnel: bool) -> Result<PgConnectOptions, Failure> {
        let config = self.config;
        let mut options = startup_options(config.options.as_deref())?
            .username(&config.user)
            .database(&config.database)
            .port(self.host.port)
            .application_name(self.application_name)
            // PgBouncer rejects this startup parameter by default. Floats are exact without it.
            .extra_float_digits(None)
            .disable_statement_logging();
        if let Some(capacity) = self.statement_cache {
            options = options.statement_cache_capacity(capacity);
        }
        let security = Security {
            mode,
            ..config.security.clone()
        };
        let keepalive = config.keepalive.as_ref();
        let tunes_tcp = keepalive.is_some_and(|keepalive| *keepalive != Keepalive::default());
        // sqlx verifies the name that it connects to.
        let needs_name = self.host.address.is_some() && mode != SslMode::Disable;
        // sqlx fails on text that SASLprep prohibits, which libpq and the server use unchanged.
        let is_plain = |text: &str| text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        let is_plain_login = is_plain(&config.user) && is_plain(self.password);
        if needs_tunnel || !security.sqlx_enforces() || tunes_tcp || needs_name || !is_plain_login {
            let route = Route {
                host: self.host.clone(),
                user: config.user.clone(),
                password: self.password.to_owned(),
                keepalive: config.keepalive.clone(),
                security,
            };
            return route.apply(options).map_err(|error| {
                Failure::new(Kind::Unavailable, format!("cannot open a socket: {error}"))
            });
        }
        let address = self.host.address.map(|ip| ip.to_string());
        Ok(options
            .host(address.as_deref().unwrap_or(&self.host.name))
            .password(self.password)
            // sqlx would take PGSSLROOTCERT=system for a path.
            .ssl_root_cert_from_pem(Vec::new())
            .ssl_mode(match mode {
                SslMode::Disable => PgSslMode::Disable,
                SslMode::Allow | SslMode::Prefer => PgSslMode::Prefer,
                SslMode::Require => PgSslMode::Require,
                SslMode::VerifyCa => PgSslMode::VerifyCa,
                SslMode::VerifyFull => PgSslMode::VerifyFull,
            }))
    }
}

/// sqlx takes `options` verbatim only from a URL. The empty password keeps it from reading
/// `~/.pgpass`.
fn startup_options(options: Option<&str>) -> sqlx::Result<PgConnectOptions> {
    let Some(options) = options else {
        return Ok(PgConnectOptions::new_without_pgpass());
    };
    let options = utf8_percent_encode(options, NON_ALPHANUMERIC);
    format!("postgres:///?password=&options={options}").parse()
}

/// Returns why the server does not match `target`. Prepares no statement, for a pooler's sake.
async fn mismatch(
    connection: &mut PgConnection,
    target: Target,
) -> sqlx::Result<Option<&'static str>> {
    const ROLE: &str = "select pg_catalog.pg_is_in_recovery(), \
                        pg_catalog.current_setting('transaction_read_only')";
    if target == Target::Any {
        return Ok(None);
    }
    let row = sqlx::raw_sql(ROLE).fetch_one(connection).await?;
    let is_standby: bool = row.try_get(0)?;
    let is_read_only = row.try_get::<&str, _>(1)? == "on";
    Ok(match target {
        Target::ReadWrite | Target::Primary if is_standby => Some("the server is a standby"),
        Target::ReadWrite if is_read_only => Some("the server is read-only"),
        Target::ReadOnly if !is_read_only => Some("the server is not read-only"),
        Target::Standby if !is_standby => Some("the server is not a standby"),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pgbouncer_messages_about_a_missing_database_are_recognized() {
        assert!(is_about_missing_database("no such database: shop"));
        assert!(is_about_missing_database(
            "database \"shop\" does not exist"
        ));
        assert!(!is_about_missing_database("query_wait_timeout"));
    }
}
