//! What relays remember of each consumer, to notice a restored inbox.

use outbox_core::StoreError;

use crate::handle::MySqlStore;
use crate::sql::sql;

pub(crate) async fn read(store: &MySqlStore) -> Result<Vec<(String, String)>, StoreError> {
    let mut db = store.db("read the consumers' landmarks").await?;
    db.all(sql!(
        "select consumer, state from outbox_landmark limit 10000"
    ))
    .await
}

pub(crate) async fn save(
    store: &MySqlStore,
    consumer: &str,
    state: &str,
) -> Result<(), StoreError> {
    let replace = sql!(
        "replace into outbox_landmark (consumer, state) values ({consumer}, {state})",
        consumer,
        state
    );
    let mut db = store.db("save a consumer's landmark").await?;
    db.run(replace).await.map(drop)
}
