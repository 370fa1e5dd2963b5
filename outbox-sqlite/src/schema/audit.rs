//! Writes audit records, for operators and for a relay's automatic repairs.

use outbox_core::StoreError;
use sqlx::SqliteConnection;

use super::row::now;
use crate::error::failed;

/// Writes an audit record, in the transaction of the change that it describes.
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
