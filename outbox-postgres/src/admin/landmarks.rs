//! What relays remember of each consumer, to notice a restored inbox.

use outbox_core::StoreError;
use outbox_migrations::in_schema;
use sqlx::AssertSqlSafe;

use crate::error::OrStoreError;
use crate::schema::admin_db::AdminDb;

const READ: &str = "select consumer, state from {schema}.landmark limit 10000";
const SAVE: &str = "insert into {schema}.landmark (consumer, state) values ($1, $2)
    on conflict (consumer) do update set state = excluded.state";

pub(crate) async fn read(db: &AdminDb<'_>) -> Result<Vec<(String, String)>, StoreError> {
    let mut tx = db.begin().await?;
    let query = sqlx::query_as(AssertSqlSafe(in_schema(READ, db.schema)));
    let rows = query.persistent(false).fetch_all(&mut *tx).await;
    rows.or_store("read the consumers' landmarks")
}

pub(crate) async fn save(db: &AdminDb<'_>, consumer: &str, state: &str) -> Result<(), StoreError> {
    let query = sqlx::query(AssertSqlSafe(in_schema(SAVE, db.schema)));
    let query = query.persistent(false).bind(consumer).bind(state);
    db.fetch(query, "save a consumer's landmark")
        .await
        .map(drop)
}
