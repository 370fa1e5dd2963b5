//! The store's payload limit.

use outbox_core::StoreError;
use outbox_core::limits::{PAYLOAD_BYTES_MAX, check_payload_limit};
use sqlx::{Executor, MySqlConnection};

use crate::connect::pool::Db;
use crate::error::{failed, has_state, is_denied, is_missing, refused};
use crate::sql::row::get;
use crate::sql::sql;
use crate::store::MySqlStore;

const READ: &str = "read the payload limit";
const SET: &str = "set the payload limit";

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

async fn limit(db: &mut Db) -> Result<usize, StoreError> {
    let bytes = db.optional::<u64>(sql!("select bytes from outbox_payload_limit"));
    Ok(bytes
        .await?
        .map_or(PAYLOAD_BYTES_MAX, |bytes| bytes as usize))
}

pub(crate) async fn read(store: &MySqlStore) -> Result<usize, StoreError> {
    limit(&mut store.db(READ).await?).await
}

pub(crate) async fn set(store: &MySqlStore, bytes: usize) -> Result<(), StoreError> {
    check_payload_limit(bytes)?;
    let mut db = store.db(SET).await?;
    db.begin().await?;
    let call = sql!("call outbox_set_payload_limit({bytes})", bytes);
    db.try_fetch(call).await.map_err(rejected)?;
    db.commit().await
}

/// The procedure's own errors end with their hint.
fn rejected(error: sqlx::Error) -> StoreError {
    let text = error.as_database_error().map(|cause| cause.message());
    match text.and_then(|text| text.rsplit_once(". Hint: ")) {
        Some((problem, cure)) if has_state(&error, "22023") => refused(problem, cure),
        _ => failed(SET, error),
    }
}
