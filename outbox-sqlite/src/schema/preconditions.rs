//! What delivery needs: a safe SQLite, an intact message table, and each destination's rows.
//! `outbox adopt` repairs a rebuilt table and deleted rows.

use outbox_core::StoreError;
use sqlx::{Row, SqliteConnection};

use crate::connect::library;
use crate::error::failed;

const CONTEXT: &str = "check the store";

pub(crate) const REBUILT: &str = "table outbox_message was rebuilt without `seq INTEGER PRIMARY \
     KEY AUTOINCREMENT`, so relays would skip messages";

pub(crate) const ADOPT: &str = "run `outbox adopt`, which restores it. No messages are lost";

const IS_INTACT: &str = "SELECT EXISTS (SELECT 1 FROM sqlite_schema s, pragma_table_info(s.name) c \
     WHERE s.type = 'table' AND s.name = 'outbox_message' AND s.sql LIKE '%autoincrement%' \
       AND c.name = 'seq' AND c.pk)";

const IS_DECLARED: &str = "SELECT EXISTS (SELECT 1 FROM outbox_destination WHERE name = ?)";

/// The first destination, or destination `?1`, that lacks a row, and what that row is.
const DELETED_ROW: &str = "SELECT name, part FROM (SELECT d.name, CASE \
       WHEN NOT EXISTS (SELECT 1 FROM outbox_progress WHERE destination = d.name) THEN 'the cursor' \
       WHEN NOT EXISTS (SELECT 1 FROM outbox_lease WHERE destination = d.name) THEN 'the lease' \
       WHEN EXISTS (SELECT 1 FROM json_each(d.config, '$.patterns') p WHERE p.value NOT IN \
           (SELECT pattern FROM outbox_route WHERE destination = d.name AND to_seq IS NULL)) \
       THEN 'a route' END AS part \
     FROM outbox_destination d WHERE ?1 IS NULL OR d.name = ?1) WHERE part IS NOT NULL LIMIT 1";

/// Returns whether the message table still gives out seqs that are never used again.
pub(crate) async fn is_intact(connection: &mut SqliteConnection) -> Result<bool, StoreError> {
    let is_intact = sqlx::query_scalar(IS_INTACT).fetch_one(connection).await;
    is_intact.map_err(|e| failed(CONTEXT, e))
}

/// Names a deleted row of `destination`, or of any destination.
pub(crate) async fn deleted_row(
    connection: &mut SqliteConnection,
    destination: Option<&str>,
) -> Result<Option<String>, StoreError> {
    let query = sqlx::query_as(DELETED_ROW).bind(destination.map(str::to_owned));
    let found = query.fetch_optional(connection).await;
    let found: Option<(String, String)> = found.map_err(|e| failed(CONTEXT, e))?;
    Ok(found.map(|(name, part)| format!("{part} of destination {name:?} was deleted")))
}

/// Returns whether `destination` has its own row. Without that, nothing shows which other rows it
/// should have.
pub(crate) async fn is_declared(
    connection: &mut SqliteConnection,
    destination: &str,
) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar(IS_DECLARED).bind(destination.to_owned());
    let is_declared = query.fetch_one(connection).await;
    is_declared.map_err(|e| failed(CONTEXT, e))
}

/// Stops `destination` if one of its rows was deleted.
pub(crate) async fn check_rows(
    connection: &mut SqliteConnection,
    destination: &str,
) -> Result<(), StoreError> {
    let deleted = deleted_row(connection, Some(destination)).await?;
    deleted.map_or(Ok(()), |problem| Err(needs_adopt(problem)))
}

pub(crate) fn needs_adopt(problem: String) -> StoreError {
    StoreError::Refused {
        problem,
        cure: ADOPT.to_owned(),
    }
}

/// Rejects a journal mode or an SQLite version that cannot keep the guarantees.
pub(crate) async fn check_engine(tx: &mut SqliteConnection) -> Result<(), StoreError> {
    let row = sqlx::query("PRAGMA journal_mode").fetch_one(&mut *tx).await;
    let mode: String = row
        .and_then(|r| r.try_get(0))
        .map_err(|e| failed("read the journal mode", e))?;
    if mode != "wal" {
        return Err(StoreError::Refused {
            problem: format!("journal_mode is {mode}: readers and writers would block each other"),
            cure: "PRAGMA journal_mode = WAL, on a local file system".to_owned(),
        });
    }
    let version = library::version(tx).await?;
    if !library::has_wal_reset_fix(&version) {
        return Err(StoreError::Refused {
            problem: format!("SQLite {version} can lose committed transactions at a checkpoint"),
            cure: library::UPGRADE_HINT.to_owned(),
        });
    }
    Ok(())
}
