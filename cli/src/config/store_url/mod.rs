//! Parses and validates the URL of a store. It opens no connection.

mod location;
#[cfg_attr(not(feature = "mysql"), path = "no_mysql.rs")]
pub mod mysql;

use std::path::PathBuf;

use outbox_postgres_connect::{ConnectError, Connector, is_connection_string};

use super::{Settings, StoreSettings};
use crate::exit::{Exit, Problem};
use crate::redact::redact_url;
pub use location::{Kind, Location, database_name, server};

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

impl StoreSettings {
    /// Parses its URL.
    ///
    /// # Errors
    /// [`Exit::Config`] if the URL is invalid, and [`Exit::Usage`] if no store is selected.
    pub fn parse_url(&self) -> Result<StoreUrl, Problem> {
        if self.url.expose().is_empty() {
            let text = "open the store: several stores are configured. Hint: pass --store NAME";
            return Err(Problem::new(Exit::Usage, text));
        }
        StoreUrl::parse(self.url.expose()).map_err(|e| Problem::new(Exit::Config, e))
    }

    /// Checks its URL, and the password settings if the store is on a server.
    pub(super) fn validate(&self) -> Result<(), Problem> {
        if let StoreUrl::Sqlite(_) = self.parse_url()? {
            return Ok(());
        }
        let (command, region) = (&self.password_command, &self.rds_iam_region);
        outbox_rds_iam::select(command.as_deref(), self.rds_iam, region.as_deref())
            .map(drop)
            .map_err(|problem| Problem::new(Exit::Config, format!("[store]: {problem}")))
    }
}

/// Checks the store's URL, and the password settings of the store and of every inbox.
///
/// # Errors
/// Names the setting.
pub fn validate(settings: &Settings) -> Result<(), String> {
    settings.store.validate().map_err(|problem| problem.text)?;
    for inbox in &settings.inboxes {
        let (command, region) = (&inbox.password_command, &inbox.rds_iam_region);
        outbox_rds_iam::select(command.as_deref(), inbox.rds_iam, region.as_deref())
            .map_err(|problem| format!("[[inbox]]: {problem}"))?;
    }
    Ok(())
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
