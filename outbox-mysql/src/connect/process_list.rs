//! The sessions that a login can see: its own, or all with `PROCESS`.
//!
//! `information_schema.processlist` is unusable on MySQL 9. Reading it fails with error 3854 while
//! any of those sessions runs a statement with an emoji or a binary value.

use outbox_core::StoreError;
use sqlx::mysql::MySqlRow;

use crate::sql::Sql;
use crate::sql::row::{Columns, get};

/// Returns a [`Session`] for each, with the first 100 characters of its statement.
pub(crate) const SESSIONS: Sql = Sql::fixed("show processlist");

/// The same with whole statements.
pub(crate) const SESSIONS_IN_FULL: Sql = Sql::fixed("show full processlist");

pub(crate) struct Session {
    pub(crate) id: u64,
    pub(crate) user: String,
    pub(crate) database: String,
    pub(crate) command: String,
    /// The time in its present state.
    pub(crate) seconds: f64,
    pub(crate) state: String,
    pub(crate) statement: String,
}

impl Columns for Session {
    fn read(row: &MySqlRow) -> Result<Self, StoreError> {
        let text = |at| get(row, at).map(Option::<String>::unwrap_or_default);
        Ok(Self {
            id: get(row, 0)?,
            user: text(1)?,
            database: text(3)?,
            command: text(4)?,
            seconds: get::<Option<f64>>(row, 5)?.unwrap_or_default(),
            state: text(6)?,
            statement: text(7)?,
        })
    }
}

impl Session {
    pub(crate) fn is_idle(&self) -> bool {
        self.command == "Sleep"
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.state.starts_with("Waiting for ")
    }

    /// A wait for a row has no state of its own.
    pub(crate) fn waits_for_table(&self) -> bool {
        self.is_waiting() && (self.state.ends_with("lock") || self.state.ends_with("table flush"))
    }

    /// Returns whether it applies another server's changes.
    pub(crate) fn is_replication_applier(&self) -> bool {
        self.user == "system user" && self.command != "Daemon"
    }

    /// Returns whether it sends the binary log to a replica or another client.
    pub(crate) fn is_binary_log_reader(&self) -> bool {
        self.command.starts_with("Binlog Dump")
    }
}
