//! The sequence of the message table.

use outbox_core::{Seq, StoreError};
use sqlx::SqliteConnection;

use super::row::get;
use crate::error::failed;

/// Returns the last committed seq. A rollback also rolls the sequence back.
pub(crate) async fn last_seq(connection: &mut SqliteConnection) -> Result<i64, StoreError> {
    const LAST: &str = "SELECT coalesce(CAST(seq AS integer), 0) FROM sqlite_sequence WHERE name = 'outbox_message'";
    let row = sqlx::query(LAST).fetch_optional(connection).await;
    let row = row.map_err(|e| failed("read the last seq", e))?;
    row.map_or(Ok(0), |row| get(&row, 0))
}

/// The statements that set the sequence to `seq`, whether its row is there or not.
pub(crate) fn set_sequence(seq: Seq) -> String {
    format!(
        "DELETE FROM sqlite_sequence WHERE name = 'outbox_message'; \
         INSERT INTO sqlite_sequence (name, seq) VALUES ('outbox_message', {seq})"
    )
}
