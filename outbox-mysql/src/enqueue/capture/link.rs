//! A connection outside the pool. Dropping it releases its table lock and rolls its work back.

use std::time::Duration;

use outbox_core::capture::{Error, invalid, rejected};
use outbox_migrations::MYSQL_SETUP;
use sqlx::mysql::MySqlRow;
use sqlx::{AssertSqlSafe, Executor, MySqlConnection};
use tokio::time::{Instant, sleep};

use crate::error::{self, LOCK_WAIT_TIMEOUT, is_denied, number};
use crate::handle::MySqlStore;
use crate::sql::Sql;
use crate::sql::row::Columns;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_mysql::capture::link";

pub(super) const CAPTURING: &str = "capture the table";

/// How long the table lock is retried.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(60);

/// Writers queue behind a request for the table lock. One second is the shortest timeout.
pub(super) const SHORT_WAIT: &str = "set session lock_wait_timeout = 1";

const PAUSE: Duration = Duration::from_secs(1);

const SETTINGS: &str = "set session transaction isolation level read committed; \
     set session autocommit = 1, completion_type = 0, foreign_key_checks = 1, unique_checks = 1, \
     sql_safe_updates = 0, sql_big_selects = 1, sql_select_limit = 18446744073709551615, \
     wait_timeout = 3600, lock_wait_timeout = 60, time_zone = '+00:00'";

pub(super) struct Link(MySqlConnection);

impl Link {
    pub(super) async fn open(store: &MySqlStore) -> Result<Self, Error> {
        let mut link = Self(store.connection().await?);
        // A trigger keeps the character set and the `sql_mode` of the session that created it.
        let [names, mode, _] = MYSQL_SETUP;
        link.fetch(&format!("{names}; {mode}; {SETTINGS}")).await?;
        Ok(link)
    }

    pub(super) async fn try_fetch(&mut self, sql: &str) -> sqlx::Result<Vec<MySqlRow>> {
        let query = Sql::trusted(sql.to_owned()).into_query();
        self.0.fetch_all(query).await
    }

    pub(super) async fn fetch(&mut self, sql: &str) -> Result<Vec<MySqlRow>, Error> {
        self.try_fetch(sql).await.map_err(failed)
    }

    pub(super) async fn all<T: Columns>(&mut self, sql: &str) -> Result<Vec<T>, Error> {
        let rows = self.fetch(sql).await?;
        Ok(rows.iter().map(T::read).collect::<Result<_, _>>()?)
    }

    pub(super) async fn one<T: Columns>(&mut self, sql: &str) -> Result<T, Error> {
        let row = self.all(sql).await?.into_iter().next();
        Ok(row.ok_or_else(|| error::other(CAPTURING, "a query returned no row"))?)
    }

    /// Has the server check one query that contains a user's SQL. `what` names that part.
    pub(super) async fn check(&mut self, what: &str, query: String) -> Result<(), Error> {
        // A prepared statement is only one statement.
        let query = sqlx::query(AssertSqlSafe(query + " limit 0")).persistent(false);
        let Err(error) = self.0.execute(query).await else {
            return Ok(());
        };
        Err(match error.as_database_error() {
            Some(cause) if !is_denied(&error) && !error::is_outage(&error) => invalid(
                format!("{what}: {}", cause.message()),
                "check it against the table's columns",
            ),
            _ => failed(error),
        })
    }

    /// Makes one attempt at a statement that needs the table lock. Returns false, after a pause in
    /// which writers run, if another attempt should follow.
    pub(super) async fn attempt(&mut self, sql: &str, began: Instant) -> Result<bool, Error> {
        let done = self.try_fetch(&format!("{SHORT_WAIT}; {sql}")).await;
        self.fetch("set session lock_wait_timeout = 60").await?;
        match done {
            Err(e) if number(&e) == Some(LOCK_WAIT_TIMEOUT) && began.elapsed() < LOCK_WAIT_MAX => {
                tracing::warn!(target: LOGGER, "an open transaction holds the table: retrying");
                sleep(PAUSE).await;
                Ok(false)
            }
            done => done.map(|_| true).map_err(failed),
        }
    }
}

pub(super) fn failed(error: sqlx::Error) -> Error {
    let hint = match number(&error) {
        Some(LOCK_WAIT_TIMEOUT) => {
            "end the long-running transactions that use the table, and try again"
        }
        Some(1100) => "a backfill's conditions can read no other table",
        Some(1419) => "connect as a login with SUPER, or set log_bin_trust_function_creators = 1",
        _ if is_denied(&error) => {
            "connect as the login that ran `outbox migrate`. It needs SELECT, TRIGGER and LOCK \
             TABLES in the table's database"
        }
        _ => return error::failed(CAPTURING, error).into(),
    };
    let cause = error.as_database_error().map(|cause| cause.message());
    rejected(cause.unwrap_or_default(), hint)
}
