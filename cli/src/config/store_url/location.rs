//! Which server and which database a store's URL names.

use std::path::{Path, PathBuf};

use outbox_postgres_connect::Connector;

use super::{StoreUrl, mysql};
use crate::config::StoreSettings;

/// A kind of store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// PostgreSQL.
    Postgres,
    /// MySQL or MariaDB.
    MySql,
    /// SQLite.
    Sqlite,
}

impl Kind {
    /// Returns the kind of the store at `url`.
    ///
    /// # Errors
    /// If `url` is invalid. The text names no setting.
    pub fn of(url: &str) -> Result<Self, String> {
        Ok(match parse(url)? {
            StoreUrl::Postgres(_) => Self::Postgres,
            StoreUrl::MySql(_) => Self::MySql,
            StoreUrl::Sqlite(_) => Self::Sqlite,
        })
    }
}

fn parse(url: &str) -> Result<StoreUrl, String> {
    StoreUrl::parse(url).map_err(|problem| problem.replace("store.url: ", ""))
}

/// Where a store is, without credentials or options. Equal locations are the same store. Different
/// ones may be too, because a server can have several host names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    kind: Kind,
    /// `host:port`, or `sqlite` for all files.
    pub server: String,
    /// The database's name, or the file's absolute path.
    pub database: String,
    /// Tells two stores in one PostgreSQL database apart.
    pub schema: String,
}

impl Location {
    /// Returns the location of `store`. Opens no connection.
    ///
    /// # Errors
    /// If its URL is invalid.
    pub fn of(store: &StoreSettings) -> Result<Self, String> {
        let (kind, (server, database)) = match parse(store.url.expose())? {
            StoreUrl::Postgres(url) => {
                let connector = Connector::new(&url).map_err(|error| error.to_string())?;
                let (server, database) = connector.place().rsplit_once('/').unwrap_or_default();
                (Kind::Postgres, (server.to_owned(), database.to_owned()))
            }
            StoreUrl::MySql(url) => (Kind::MySql, mysql::server_and_database(&url)?),
            StoreUrl::Sqlite(path) => {
                let path = resolved(&path).display().to_string();
                (Kind::Sqlite, ("sqlite".to_owned(), path))
            }
        };
        Ok(Self {
            kind,
            server,
            database,
            schema: store.schema.clone(),
        })
    }
}

/// Returns the name of the database at `store`'s URL, or the stem of its SQLite file.
///
/// # Errors
/// If the URL is invalid.
pub fn database_name(store: &StoreSettings) -> Result<String, String> {
    match parse(store.url.expose())? {
        StoreUrl::Sqlite(path) => Ok(path.file_stem().unwrap_or_default().display().to_string()),
        _ => Location::of(store).map(|location| location.database),
    }
}

/// Follows links as far as the path exists.
fn resolved(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let existing = path.ancestors().find_map(|ancestor| {
        let rest = path.strip_prefix(ancestor).ok()?;
        let real = ancestor.canonicalize().ok()?;
        Some(real.components().chain(rest.components()).collect())
    });
    existing.unwrap_or(path)
}

/// Names the server of `store`. Stores with the same server share its connection limit.
pub fn server(store: &StoreSettings) -> String {
    Location::of(store).map_or_else(|_| String::new(), |location| location.server)
}
