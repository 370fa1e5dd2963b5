//! The store's payload limit.

use outbox_core::StoreError;
use outbox_core::limits::PAYLOAD_BYTES_MAX;
use sqlx::{Executor, MySqlConnection};

use crate::connect::pool::Db;
use crate::error::{failed, is_denied, is_missing};
use crate::sql::row::get;
use crate::sql::sql;

pub(crate) const READ: &str = "read the payload limit";

/// Returns the limit that applies to a writer's payload of `bytes`. Only a large payload reads the
/// store.
pub(crate) async fn payload_max(
    tx: &mut MySqlConnection,
    bytes: usize,
) -> Result<usize, StoreError> {
    if bytes <= PAYLOAD_BYTES_MAX {
        return Ok(PAYLOAD_BYTES_MAX);
    }
    let call = sql!("call outbox_payload_limit()").into_query();
    match tx.fetch_all(call).await {
        Ok(rows) => {
            rows.first().map_or(
                Ok(PAYLOAD_BYTES_MAX),
                |row| Ok(get::<u64>(row, 0)? as usize),
            )
        }
        // The schema or the writer's role is from before the limit.
        Err(error) if is_missing(&error) || is_denied(&error) => Ok(PAYLOAD_BYTES_MAX),
        Err(error) => Err(failed(READ, error)),
    }
}

/// Like [`payload_max`], on one of the store's own connections.
pub(crate) async fn stored_max(db: &mut Db, bytes: usize) -> Result<usize, StoreError> {
    match bytes <= PAYLOAD_BYTES_MAX {
        true => Ok(PAYLOAD_BYTES_MAX),
        false => limit(db).await,
    }
}

pub(crate) async fn limit(db: &mut Db) -> Result<usize, StoreError> {
    let bytes = db.optional::<u64>(sql!("select bytes from outbox_payload_limit"));
    Ok(bytes
        .await?
        .map_or(PAYLOAD_BYTES_MAX, |bytes| bytes as usize))
}
