//! Opens the configured store, whichever it is.
//!
//! [`backend`] is the only place where the CLI chooses a kind of store. A new kind needs a scheme
//! in [`StoreUrl`], an arm in [`backend`] and a file beside `postgres.rs` and `sqlite.rs`.

mod inbox;
mod postgres;
mod sqlite;

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use outbox_core::{Admin, Finding, InboxAdmin, PreparedStore, Store};
use sqlx::postgres::PgConnectOptions;

use crate::config::StoreSettings;
use crate::exit::{Exit, Problem};
pub use inbox::InboxAddress;

/// A store's address, told apart by its scheme.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreUrl {
    /// `postgres://…` or `postgresql://…`
    Postgres(String),
    /// `sqlite:path` or `sqlite://path`
    Sqlite(PathBuf),
}

impl StoreUrl {
    /// Reads an address.
    ///
    /// # Errors
    /// Names the scheme that was found and those that are known.
    pub fn parse(url: &str) -> Result<Self, String> {
        let known = "known are postgres://user@host/database and sqlite:path";
        match url.split_once(':') {
            Some(("postgres" | "postgresql", rest)) if rest.starts_with("//") => {
                if rest.contains("sslpassword=") {
                    return Err(
                        "store.url: sslpassword is not supported: give sslkey a key without a \
                                password"
                            .to_owned(),
                    );
                }
                if has_split_password(rest) {
                    return Err(
                        "store.url: a user name or password with @, /, ? or # in it ends where it should not: write \
                         these as %40, %2F, %3F and %23"
                            .to_owned(),
                    );
                }
                let url = without_unknown_parameters(url);
                match url.parse::<PgConnectOptions>() {
                    Ok(_) => Ok(Self::Postgres(url)),
                    Err(error) => Err(format!("store.url: it is no address: {error}: {known}")),
                }
            }
            Some(("sqlite", rest)) => match rest.strip_prefix("//").unwrap_or(rest) {
                "" | ":memory:" => Err("store.url: sqlite: needs the path of a file, such as \
                         sqlite:./outbox-data/outbox.db"
                    .to_owned()),
                path => Ok(Self::Sqlite(PathBuf::from(path))),
            },
            Some((scheme, _)) => Err(format!("store.url: no store is called {scheme:?}: {known}")),
            None => Err(format!("store.url: {url:?} has no scheme: {known}")),
        }
    }
}

/// Whether `//user:password@host/database?…` has a part of its password where another part should be. That would be looked up
/// as a host, and shown.
fn has_split_password(rest: &str) -> bool {
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    let database = place.trim_start_matches('/').split_once('/');
    let may_hold_at = |pair: &str| {
        let name = pair.split_once('=').map_or("", |(name, _)| name);
        ["host", "dbname", "user", "password"].contains(&name)
    };
    rest.contains('#')
        || database.is_some_and(|(_, name)| name.contains('@'))
        || query
            .split('&')
            .any(|pair| pair.contains('@') && !may_hold_at(pair))
}

/// Providers' URLs have parameters for other clients, which sqlx passes over as well. But it writes them to the log, and one may
/// be a mistyped password.
fn without_unknown_parameters(url: &str) -> String {
    const KNOWN: [&str; 17] = [
        "sslmode",
        "ssl-mode",
        "sslrootcert",
        "ssl-root-cert",
        "ssl-ca",
        "sslcert",
        "ssl-cert",
        "sslkey",
        "ssl-key",
        "statement-cache-capacity",
        "host",
        "hostaddr",
        "port",
        "dbname",
        "user",
        "password",
        "application_name",
    ];
    let Some((place, query)) = url.rsplit_once('?') else {
        return url.to_owned();
    };
    let is_known = |(place, pair): &(usize, &str)| {
        let name = pair.split_once('=').map_or(*pair, |(name, _)| name);
        let known = KNOWN.contains(&name) || name.starts_with("options");
        if !known {
            // Not its name, which may be a piece of a password that has a `&` in it.
            tracing::warn!(
                parameter = place + 1,
                "store.url: a parameter that is not known here has no effect"
            );
        }
        known
    };
    let pairs = query.split('&').enumerate().filter(is_known);
    let known: Vec<&str> = pairs.map(|(_, pair)| pair).collect();
    match known.is_empty() {
        true => place.to_owned(),
        false => format!("{place}?{}", known.join("&")),
    }
}

/// An open store, as both the relay and the operator see it.
#[derive(Clone)]
pub struct OpenStore {
    /// For the relay.
    pub store: Arc<dyn Store>,
    /// For everybody else.
    pub admin: Arc<dyn Admin>,
}

/// What to do about an embedded store that is not there yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfMissing {
    /// Make it: nobody else would, for it belongs to this machine's processes alone.
    Create,
    /// Say so: an operator's question must not leave an empty store behind.
    Fail,
}

/// The ports of one kind of store, at one address. Nothing is opened until a method asks for it.
#[async_trait]
pub trait Backend: Send + Sync {
    /// Opens the store. An embedded one is also brought to this program's schema when it may be
    /// created; a Postgres one is migrated by `outbox migrate` only.
    async fn open(&self, missing: IfMissing) -> Result<OpenStore, Problem>;

    /// Opens the inbox in this database, which need not hold an outbox.
    async fn inbox(&self) -> Result<Arc<dyn InboxAdmin>, Problem>;

    /// Where prepared messages are kept: over connections of their own, so that those who prepare
    /// many delay nobody.
    async fn prepared(&self) -> Result<Arc<dyn PreparedStore>, Problem>;

    /// Creates or upgrades the schema. Returns its version, and the steps that this login lacked
    /// the privileges for.
    async fn migrate(&self, trust_owner: Option<&str>) -> Result<(u32, Vec<Finding>), Problem>;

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
    let url = StoreUrl::parse(settings.url.expose()).map_err(|e| Problem::new(Exit::Config, e))?;
    Ok(match url {
        StoreUrl::Postgres(url) => Box::new(postgres::Postgres::new(url, settings)),
        StoreUrl::Sqlite(path) => Box::new(sqlite::Sqlite { path }),
    })
}

/// Opens the configured store: see [`Backend::open`].
///
/// # Errors
/// [`Exit::Unreachable`] and what the store said, without the password.
pub async fn open(settings: &StoreSettings, missing: IfMissing) -> Result<OpenStore, Problem> {
    backend(settings)?.open(missing).await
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
            assert!(error.contains("is no address: "), "{error}");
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
    fn parameters_for_other_clients_are_passed_over_and_not_logged() {
        let url = "postgres://a:b@c/d?pasword=hush&sslmode=require&channel_binding=require";
        let known = "postgres://a:b@c/d?sslmode=require";
        assert_eq!(
            StoreUrl::parse(url),
            Ok(StoreUrl::Postgres(known.to_owned()))
        );
        let url = "postgres://a:b@c/d?channel_binding=require";
        assert_eq!(
            StoreUrl::parse(url),
            Ok(StoreUrl::Postgres("postgres://a:b@c/d".to_owned()))
        );
    }

    #[test]
    fn an_unknown_store_is_refused_with_the_known_ones() {
        for wrong in [
            "mysql://a@b/c",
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
