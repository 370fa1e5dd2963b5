//! Lets operators inspect and release dedup keys.

use async_trait::async_trait;
use outbox_core::{DedupAdmin, DedupHolder, InvalidMessage, Message, StoreError};
use sqlx::Row;
use sqlx::postgres::PgRow;

use crate::error::OrStoreError;
use crate::handle::PostgresStore;
use crate::schema::role::{NeedsRole, OPERATOR, READER};
use crate::sql::{ADMIN_DEDUP, ADMIN_DEDUP_RELEASE, Statement};

#[async_trait]
#[outbox_macros::outline]
impl DedupAdmin for PostgresStore {
    async fn holder(&self, topic: &str, key: &str) -> Result<Option<DedupHolder>, StoreError> {
        const DOING: &str = "read the dedup key";
        let rows = for_key(self, ADMIN_DEDUP, topic, key, DOING).await;
        let rows = rows.needs_role(READER, self.pool())?;
        let holder = |row: &PgRow| Ok(DedupHolder::new(row.try_get(0)?, row.try_get(1)?));
        rows.first().map(holder).transpose().or_store(DOING)
    }

    async fn release_key(&self, topic: &str, key: &str) -> Result<bool, StoreError> {
        const DOING: &str = "release the dedup key";
        let rows = for_key(self, ADMIN_DEDUP_RELEASE, topic, key, DOING).await;
        rows.needs_role(OPERATOR, self.pool())?[0]
            .try_get(0)
            .or_store(DOING)
    }
}

async fn for_key(
    store: &PostgresStore,
    statement: Statement,
    topic: &str,
    key: &str,
    doing: &str,
) -> Result<Vec<PgRow>, StoreError> {
    // A topic with a space could have the hash of another topic's key.
    Message::bytes(topic, "").validate()?;
    if key.contains('\0') {
        return Err(InvalidMessage::Nul { field: "dedup_key" }.into());
    }
    let db = store.admin_db();
    db.fetch(db.query(statement).bind(topic).bind(key), doing)
        .await
}
