//! The store's payload limit.

use outbox_core::StoreError;
use outbox_core::limits::PAYLOAD_BYTES_MAX;
use sqlx::SqliteConnection;

use crate::error::failed;

const READ: &str = "read the payload limit";

/// Returns the limit that applies to a payload of `bytes`. Only a large payload reads the store.
pub(crate) async fn payload_max(
    tx: &mut SqliteConnection,
    bytes: usize,
) -> Result<usize, StoreError> {
    // An older schema lacks the table.
    const EXISTS: &str =
        "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'outbox_payload_limit')";
    if bytes <= PAYLOAD_BYTES_MAX {
        return Ok(PAYLOAD_BYTES_MAX);
    }
    let exists = sqlx::query_scalar(EXISTS).fetch_one(&mut *tx).await;
    match exists.map_err(|e| failed(READ, e))? {
        true => limit(tx).await,
        false => Ok(PAYLOAD_BYTES_MAX),
    }
}

pub(crate) async fn limit(tx: &mut SqliteConnection) -> Result<usize, StoreError> {
    let bytes = sqlx::query_scalar::<_, u32>("SELECT bytes FROM outbox_payload_limit");
    let bytes = bytes
        .fetch_optional(tx)
        .await
        .map_err(|e| failed(READ, e))?;
    Ok(bytes.map_or(PAYLOAD_BYTES_MAX, |bytes| bytes as usize))
}
