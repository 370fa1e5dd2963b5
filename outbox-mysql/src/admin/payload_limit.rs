//! Shows and changes the store's payload limit.

use outbox_core::StoreError;
use outbox_core::limits::check_payload_limit;

use crate::enqueue::payload_limit::{READ, limit};
use crate::error::{failed, has_state, refused};
use crate::handle::MySqlStore;
use crate::sql::sql;

const SET: &str = "set the payload limit";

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
