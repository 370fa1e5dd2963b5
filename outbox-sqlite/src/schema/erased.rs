//! Recognizes erased messages, whose emptied rows stay in the message table.

use std::collections::HashSet;

use outbox_core::{Seq, StoreError};
use sqlx::{AssertSqlSafe, SqliteConnection};

use crate::error::failed;

/// The condition that the message `m` is erased.
pub(crate) const IS_ERASED: &str =
    "(m.content_type = 'application/x-outbox-erased' AND m.expires_at = 0)";

/// Returns those of `seqs` whose messages are erased.
pub(crate) async fn erased_among(
    tx: &mut SqliteConnection,
    seqs: &[Seq],
) -> Result<HashSet<Seq>, StoreError> {
    if seqs.is_empty() {
        return Ok(HashSet::new());
    }
    let sql = format!(
        "SELECT m.seq FROM json_each(?) j CROSS JOIN outbox_message m ON m.seq = j.value \
         WHERE {IS_ERASED}"
    );
    let query = sqlx::query_scalar(AssertSqlSafe(sql)).bind(serde_json::json!(seqs).to_string());
    let erased: Result<Vec<Seq>, _> = query.fetch_all(tx).await;
    let erased = erased.map_err(|e| failed("find erased messages", e))?;
    Ok(HashSet::from_iter(erased))
}
