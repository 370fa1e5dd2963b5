//! Opens the configured store, whichever it is.
//!
//! [`backend`] is the only place where the CLI chooses a kind of store. A new kind needs a scheme
//! in [`StoreUrl`], an arm in [`backend`] and a file beside `postgres.rs`.

mod inbox;
mod location;
#[cfg_attr(not(feature = "mysql"), path = "store/no_mysql.rs")]
mod mysql;
mod names;
mod postgres;
mod sqlite;

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use outbox_core::{Admin, Finding, InboxAdmin, PreparedStore, Store, Visitable};
use outbox_postgres_connect::{ConnectError, Connector, is_connection_string};

use crate::config::{Settings, StoreSettings};
use crate::exit::{Exit, Problem};
use crate::redact::redact_url;
pub use inbox::{InboxAddress, UnsharedInbox};
pub use location::{Kind, Location, database_name, server};
pub use mysql::roles_script as mysql_roles_script;
pub use names::NameQuery;
pub use sqlite::close;

/// A store's URL, classified by its scheme.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreUrl {
    /// `postgres://…`, or any other form in `docs/guides/postgres.md`
    Postgres(String),
    /// `mysql://…`, or any other form in `docs/guides/mysql.md`
    MySql(String),
    /// `sqlite:path` or `sqlite://path`
    Sqlite(PathBuf),
}

impl StoreUrl {
    /// Reads an address.
    ///
    /// # Errors
    /// Names the scheme that was found and those that are known.
    pub fn parse(url: &str) -> Result<Self, String> {
        let known =
            "expected postgres://user@host/database, mysql://user@host/database or sqlite:path";
        if mysql::is_url(url) {
            mysql::check_url(url).map_err(|problem| format!("store.url: {problem}"))?;
            return Ok(Self::MySql(url.to_owned()));
        }
        if is_connection_string(url) {
            return match Connector::new(url) {
                Ok(_) => Ok(Self::Postgres(url.to_owned())),
                Err(ConnectError::Malformed(problem)) => Err(format!(
                    "store.url: invalid connection string: {problem}: {known}"
                )),
                Err(error) => Err(format!("store.url: {error}")),
            };
        }
        match url.split_once(':') {
            Some(("sqlite", rest)) => match rest.strip_prefix("//").unwrap_or(rest) {
                "" | ":memory:" => Err("store.url: sqlite: needs the path of a file, such as \
                         sqlite:./outbox-data/outbox.db"
                    .to_owned()),
                path => Ok(Self::Sqlite(PathBuf::from(path))),
            },
            Some(("mysql" | "mariadb", _)) => Err(format!("store.url: invalid URL: {known}")),
            Some((scheme, _)) if !scheme.contains('=') => {
                Err(format!("store.url: unknown scheme {scheme:?}: {known}"))
            }
            _ => Err(format!(
                "store.url: {:?} has no scheme: {known}",
                redact_url(url)
            )),
        }
    }
}

/// Checks the store's URL, and the password settings of the store and of every inbox.
///
/// # Errors
/// Names the setting.
pub fn validate(settings: &Settings) -> Result<(), String> {
    backend(&settings.store).map_err(|problem| problem.text)?;
    for inbox in &settings.inboxes {
        let (command, region) = (&inbox.password_command, &inbox.rds_iam_region);
        outbox_rds_iam::select(command.as_deref(), inbox.rds_iam, region.as_deref())
            .map_err(|problem| format!("[[inbox]]: {problem}"))?;
    }
    Ok(())
}

/// Returns whether the store is MySQL or MariaDB.
pub fn is_mysql(store: &StoreSettings) -> bool {
    matches!(StoreUrl::parse(store.url.expose()), Ok(StoreUrl::MySql(_)))
}

/// An open store, as both the relay and the operator see it.
#[derive(Clone)]
pub struct OpenStore {
    /// For the relay.
    pub store: Arc<dyn Store>,
    /// For the other commands.
    pub admin: Arc<dyn Admin>,
}

impl OpenStore {
    fn of(store: impl Store + Admin + 'static) -> Self {
        let store = Arc::new(store);
        Self {
            store: store.clone(),
            admin: store,
        }
    }
}

/// One of several stores. [`Store::close`] closes all three ports.
#[derive(Clone)]
pub struct UnsharedStore {
    /// For the relay.
    pub store: Arc<dyn Store>,
    /// For the other commands.
    pub admin: Arc<dyn Admin>,
    /// The inbox in the same database.
    pub inbox: Arc<dyn InboxAdmin>,
}

impl UnsharedStore {
    fn of(inbox: Arc<dyn InboxAdmin>, store: impl Store + Admin + 'static) -> Self {
        let OpenStore { store, admin } = OpenStore::of(store);
        Self {
            store,
            admin,
            inbox,
        }
    }
}

/// What to do about an embedded store that is not there yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfMissing {
    /// Create it. Only this machine's processes use it, so nothing else would.
    Create,
    /// Fail, because an operator's query must not leave an empty store behind.
    Fail,
}

/// The ports of one kind of store, at one address. Nothing is opened until a method asks for it.
#[async_trait]
pub trait Backend: Send + Sync {
    /// Opens the store. With [`IfMissing::Create`], an embedded one is also migrated. Only
    /// `outbox migrate` migrates a store on a server.
    async fn open(&self, missing: IfMissing) -> Result<OpenStore, Problem>;

    /// Like [`Self::open`], but this process keeps no reference to the store.
    async fn open_unshared(&self, missing: IfMissing) -> Result<UnsharedStore, Problem>;

    /// Returns the port for visits.
    fn visitable(&self) -> Result<Arc<dyn Visitable>, Problem>;

    /// Returns the same port, if it can tell without a visit that the store is unchanged.
    fn counting_visitor(&self) -> Result<Option<outbox_postgres::PostgresVisitor>, Problem> {
        Ok(None)
    }

    /// Runs a discovery query read-only, on a connection of its own. `None` stands for NULL.
    async fn names(&self, query: NameQuery<'_>) -> Result<Vec<Option<String>>, Problem>;

    /// Opens the inbox in this database, which need not hold an outbox.
    async fn inbox(&self) -> Result<Arc<dyn InboxAdmin>, Problem>;

    /// Opens the port for prepared messages. It has its own connections, so busy clients delay no
    /// other work.
    async fn prepared(&self) -> Result<Arc<dyn PreparedStore>, Problem>;

    /// Creates or upgrades the schema. Returns its version, and the steps that this login lacked
    /// the privileges for.
    async fn migrate(&self, trust_owner: Option<&str>) -> Result<(u32, Vec<Finding>), Problem>;

    /// Like [`Self::migrate`], for an inbox without an outbox.
    async fn migrate_inbox(&self) -> Result<(u32, Vec<Finding>), Problem> {
        let text = "install an inbox alone: --inbox needs PostgreSQL or MySQL. Hint: on SQLite, \
                    the consumer creates its inbox";
        Err(Problem::new(Exit::Usage, text))
    }

    /// Creates the view `message_status` in a migrated store where it is optional, and grants it
    /// if this login may.
    async fn create_status_view(&self) -> Result<(), Problem> {
        Ok(())
    }

    /// Opens a plain connection if the store is PostgreSQL.
    async fn postgres_connection(&self) -> Result<Option<sqlx::PgConnection>, Problem> {
        Ok(None)
    }

    /// Opens the store if it is PostgreSQL.
    async fn postgres(&self) -> Result<Option<outbox_postgres::PostgresStore>, Problem> {
        Ok(None)
    }

    /// Opens the store if it is MySQL or MariaDB.
    #[cfg(feature = "mysql")]
    async fn mysql(&self) -> Result<Option<outbox_mysql::MySqlStore>, Problem> {
        Ok(None)
    }

    /// Returns whether the store is on a database server, which several machines can share.
    fn is_server(&self) -> bool {
        false
    }

    /// Returns whether the store does not exist yet and a relay would create it.
    fn is_to_be_made(&self) -> bool {
        false
    }

    /// Returns whether the `schema` setting applies to this kind of store.
    fn has_schemas(&self) -> bool {
        false
    }
}

/// Returns the backend for the store's URL.
///
/// # Errors
/// [`Exit::Config`] if the URL is invalid.
pub fn backend(settings: &StoreSettings) -> Result<Box<dyn Backend>, Problem> {
    if settings.url.expose().is_empty() {
        let text = "open the store: several stores are configured. Hint: pass --store NAME";
        return Err(Problem::new(Exit::Usage, text));
    }
    let url = StoreUrl::parse(settings.url.expose()).map_err(|e| Problem::new(Exit::Config, e))?;
    let invalid = |problem: String| Problem::new(Exit::Config, format!("[store]: {problem}"));
    Ok(match url {
        StoreUrl::MySql(url) => mysql::backend(url, settings).map_err(invalid)?,
        StoreUrl::Postgres(url) => {
            Box::new(postgres::Postgres::new(url, settings).map_err(invalid)?)
        }
        StoreUrl::Sqlite(path) => Box::new(sqlite::Sqlite { path }),
    })
}

/// Opens the configured store: see [`Backend::open`].
///
/// # Errors
/// [`Exit::Unreachable`] with the store's error, without the password.
pub async fn open(settings: &StoreSettings, missing: IfMissing) -> Result<OpenStore, Problem> {
    backend(settings)?.open(missing).await
}

/// Opens one of several stores. End it with [`Store::close`].
///
/// # Errors
/// As [`open`].
pub async fn open_unshared(
    settings: &StoreSettings,
    missing: IfMissing,
) -> Result<UnsharedStore, Problem> {
    backend(settings)?.open_unshared(missing).await
}

/// Returns the port for visits to a store. It opens nothing until it is called.
///
/// # Errors
/// [`Exit::Config`] if the URL is invalid.
pub fn visitable(settings: &StoreSettings) -> Result<Arc<dyn Visitable>, Problem> {
    backend(settings)?.visitable()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_told_by_its_scheme() {
        assert_eq!(
            StoreUrl::parse("sqlite:./a.db"),
            Ok(StoreUrl::Sqlite("./a.db".into()))
        );
        assert_eq!(
            StoreUrl::parse("sqlite:///a.db"),
            Ok(StoreUrl::Sqlite("/a.db".into()))
        );
        let url = "postgresql://a@b/c";
        assert_eq!(StoreUrl::parse(url), Ok(StoreUrl::Postgres(url.to_owned())));
    }

    #[test]
    fn an_address_that_cannot_be_read_is_refused_with_the_reason() {
        for wrong in [
            "postgres://foo@",
            "postgres://foo@:5432/x",
            "postgres://h:port/x",
        ] {
            let error = StoreUrl::parse(wrong).expect_err(wrong);
            assert!(error.contains("invalid connection string: "), "{error}");
        }
    }

    #[test]
    fn a_password_of_a_key_is_refused_and_not_repeated() {
        let url = "postgres://a@b/c?sslkey=k&sslpassword=hunter2";
        let error = StoreUrl::parse(url).expect_err("not supported");
        assert!(
            error.contains("sslpassword") && !error.contains("hunter2"),
            "{error}"
        );
    }

    #[test]
    fn no_piece_of_a_password_is_taken_for_something_else() {
        for password in [
            "se@cr/et",
            "12/34",
            "12?34",
            "12#34",
            "s@e?cr",
            "se?cr=et",
            "se@c?r&et",
        ] {
            let url = format!("postgres://app:{password}@db:5432/shop?sslmode=require");
            let error = StoreUrl::parse(&url).expect_err(password);
            assert!(error.contains("%40"), "{error}");
        }
        for right in [
            "postgres://a:s@cret@db/shop",
            "postgres://db:5432/shop?user=a@b&password=c@d",
        ] {
            assert_eq!(
                StoreUrl::parse(right),
                Ok(StoreUrl::Postgres(right.to_owned()))
            );
        }
    }

    #[test]
    fn parameters_are_passed_on_unchanged() {
        let url = "postgres://a:b@c/d?pasword=hush&sslmode=require&channel_binding=require";
        assert_eq!(StoreUrl::parse(url), Ok(StoreUrl::Postgres(url.to_owned())));
    }

    #[test]
    fn an_unknown_store_is_refused_with_the_known_ones() {
        for wrong in [
            "oracle://a@b/c",
            "mysql:x",
            "outbox.db",
            "sqlite:",
            "sqlite::memory:",
            "postgres:x",
        ] {
            let error = StoreUrl::parse(wrong).expect_err(wrong);
            assert!(error.contains("sqlite:"), "{error}");
        }
    }
}
