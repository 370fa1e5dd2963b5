//! Maps the server's errors to those of the store contract.

use outbox_core::StoreError;
use outbox_core::store_rules::NO_DATABASE_HINT;
use sqlx::mysql::MySqlDatabaseError;

pub(crate) const MIGRATE: &str = "run `outbox migrate`";

pub(crate) const ACCESS_DENIED: u16 = 1045;
pub(crate) const DUPLICATE_KEY: u16 = 1062;
pub(crate) const LOCK_WAIT_TIMEOUT: u16 = 1205;
pub(crate) const DEADLOCK: u16 = 1213;
const READ_ONLY_SESSION: u16 = 1792;
/// A procedure or a savepoint does not exist.
pub(crate) const DOES_NOT_EXIST: u16 = 1305;
/// The account that created a procedure or a trigger does not exist.
pub(crate) const NO_DEFINER: u16 = 1449;

/// The SQLSTATEs that the schema's procedures raise.
pub(crate) const LEASE_LOST: &str = "45001";
const WENT_BACK: &str = "45002";
const SERVER_CHANGED: &str = "45003";

pub(crate) fn number(error: &sqlx::Error) -> Option<u16> {
    let error = error.as_database_error()?;
    Some(error.try_downcast_ref::<MySqlDatabaseError>()?.number())
}

pub(crate) fn has_state(error: &sqlx::Error, state: &str) -> bool {
    let code = error.as_database_error().and_then(|error| error.code());
    code.is_some_and(|code| code.starts_with(state))
}

/// Returns whether the same call may succeed later, on another connection or in a new transaction.
pub(crate) fn is_outage(error: &sqlx::Error) -> bool {
    use sqlx::Error::{Io, PoolClosed, PoolTimedOut, Protocol};
    let is_passing = matches!(
        number(error),
        // A conflict with another transaction.
        Some(1020 | LOCK_WAIT_TIMEOUT | DEADLOCK | 3101)
            // A table was truncated or rebuilt after the snapshot began.
            | Some(1412)
            // The server is read-only.
            | Some(1290 | READ_ONLY_SESSION | 1836)
            // A full disk, or too many connections.
            | Some(1021 | 1114 | 1040 | 1203 | 1226)
            // A failed commit, an interrupted statement, or a closed connection.
            | Some(1180 | 3100 | 1317 | 1927 | 4031 | 2002..=2013)
    );
    is_passing
        || matches!(error, Io(_) | PoolClosed | PoolTimedOut | Protocol(_))
        || has_state(error, "08") && number(error) != Some(1153)
        || has_state(error, SERVER_CHANGED)
}

/// A table, a column or a procedure does not exist.
pub(crate) fn is_missing(error: &sqlx::Error) -> bool {
    matches!(number(error), Some(1054 | 1146 | DOES_NOT_EXIST))
}

/// The login lacks a privilege.
pub(crate) fn is_denied(error: &sqlx::Error) -> bool {
    matches!(number(error), Some(1044 | 1142 | 1143 | 1227 | 1370 | 1410))
}

/// Returns the contract's error for `source`. `context` completes "failed to …".
pub(crate) fn failed(context: &str, source: sqlx::Error) -> StoreError {
    let text = source.as_database_error().map(|error| error.message());
    let problem = text.map_or_else(|| source.to_string(), str::to_owned);
    let cure = match number(&source) {
        Some(READ_ONLY_SESSION) => return unwritable("the server is a replica, or read-only"),
        _ if is_outage(&source) => return StoreError::Outage(source.into()),
        _ if has_state(&source, WENT_BACK) => return went_back(),
        _ if is_missing(&source) => {
            let cure = MIGRATE.to_owned();
            return StoreError::Schema { problem, cure };
        }
        Some(1044) => "check the database's name in the URL, and grant this login a role in it",
        Some(1370) => {
            "after a restore, run `outbox migrate` to restore the roles' privileges. Otherwise grant \
             this login the writer role to enqueue, or the operator role, as a default role"
        }
        _ if is_denied(&source) => {
            "grant this login, as a default role, the outbox's reader role to look, or its operator \
             role to run a relay or change something. `outbox init --relay-login` does the latter"
        }
        Some(ACCESS_DENIED | 1130 | 1698) => {
            "check the user, its password, and the hosts that it may connect from"
        }
        Some(1820 | 1862) => "set a new password for this login",
        Some(1049) => return refused(problem, format!("{NO_DATABASE_HINT} in the URL")),
        Some(1153) => "set max_allowed_packet to at least 16M on the server",
        Some(NO_DEFINER) => {
            "procedures and triggers run as the account that created them. Create that account \
             again, or run `outbox migrate`. If that does not help, first drop the procedures named \
             outbox_…"
        }
        Some(3159) => "add ssl-mode=REQUIRED to the URL",
        _ => return other(context, source),
    };
    refused(problem, cure)
}

pub(crate) fn refused(problem: impl Into<String>, cure: impl Into<String>) -> StoreError {
    StoreError::Refused {
        problem: problem.into(),
        cure: cure.into(),
    }
}

pub(crate) fn outage(text: impl Into<String>) -> StoreError {
    StoreError::Outage(text.into().into())
}

/// A failover can make the address lead to a primary, so this counts as an outage.
pub(crate) fn unwritable(problem: &str) -> StoreError {
    outage(format!("{problem}. Hint: connect to the primary"))
}

pub(crate) fn other(
    context: &str,
    source: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> StoreError {
    StoreError::Other {
        context: context.to_owned(),
        source: source.into(),
    }
}

/// Ends a session whose seqs no longer mean the same messages. The next session repairs the store.
pub(crate) fn went_back() -> StoreError {
    let text = "the message sequence moved backwards, because tables were reset or restored";
    other("read the message table", text)
}

/// A value that this program cannot have written.
pub(crate) fn corrupt(what: &str) -> StoreError {
    let text = format!("invalid {what}: a table may have been edited by hand");
    other("read the store", text)
}

/// A row that the migrations insert is missing, as after a schema-only dump.
pub(crate) fn missing_row(table: &str) -> StoreError {
    StoreError::Schema {
        problem: format!("table {table} is empty"),
        cure: MIGRATE.to_owned(),
    }
}
