//! What operators have decided.

use outbox_core::{AuditFilter, Decision, StoreError};
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use crate::error::failed;
use crate::row::{from_micros, get, now, to_micros};

/// Notes a decision, in its own transaction.
pub(crate) async fn note(
    tx: &mut SqliteConnection,
    action: &'static str,
    subject: &str,
    messages: u64,
) -> Result<(), StoreError> {
    const NOTE: &str =
        "INSERT INTO outbox_audit (at, action, subject, messages) VALUES (?, ?, ?, ?)";
    let note = sqlx::query(NOTE).bind(now()).bind(action);
    let note = note.bind(subject.to_owned()).bind(messages.cast_signed());
    let noted = note.execute(tx).await;
    noted
        .map(drop)
        .map_err(|e| failed("write an audit record", e))
}

/// Records that a destination was paused or resumed.
pub(crate) async fn note_pause(
    tx: &mut SqliteConnection,
    destination: &str,
    paused: bool,
) -> Result<(), StoreError> {
    let action = if paused { "pause" } else { "resume" };
    note(tx, action, destination, 0).await
}

/// The newest decisions that match.
pub(crate) async fn read(
    tx: &mut SqliteConnection,
    filter: &AuditFilter,
) -> Result<Vec<Decision>, StoreError> {
    const READ: &str = "SELECT id, at, action, subject, messages FROM outbox_audit \
         WHERE at >= ?1 AND id < ?2 ORDER BY id DESC LIMIT ?3";
    let since = filter.since.map_or(0, to_micros);
    let read = sqlx::query(READ).bind(since);
    let read = read
        .bind(filter.before.unwrap_or(i64::MAX))
        .bind(filter.limit);
    let rows = read.fetch_all(tx).await;
    let rows = rows.map_err(|e| failed("read the audit log", e))?;
    rows.iter().map(decision).collect()
}

fn decision(row: &SqliteRow) -> Result<Decision, StoreError> {
    Ok(Decision {
        id: get(row, 0)?,
        at: from_micros(get(row, 1)?)?,
        login: None,
        address: None,
        action: get(row, 2)?,
        subject: get(row, 3)?,
        messages: get(row, 4)?,
    })
}
