//! Enqueue once (`migrations/schema/postgres/15_dedup.sql`). `maintain` prunes expired keys.

use async_trait::async_trait;
use outbox_core::{Dedup, DedupAdmin, DedupHolder, InvalidMessage, Message, StoreError};
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row};
use uuid::Uuid;

use super::{Outbox, headers};
use crate::error::OrStoreError;
use crate::schema::role::{OPERATOR, READER, Takes};
use crate::sql::{ADMIN_DEDUP, ADMIN_DEDUP_RELEASE, ENQUEUE_ONCE, Statement};
use crate::store::PostgresStore;

impl Outbox {
    /// Enqueues `message` unless another message of its topic holds the dedup key, and returns the
    /// id of the one that holds it. If an open transaction holds the key, this waits for its end.
    ///
    /// # Errors
    /// As [`Outbox::enqueue`]. Above `READ COMMITTED`, a key that was taken after the transaction
    /// began fails it with SQLSTATE 40001.
    pub async fn enqueue_once(
        &self,
        tx: &mut PgConnection,
        message: Message,
        dedup: &Dedup,
    ) -> Result<Uuid, StoreError> {
        dedup.validate()?;
        message.validate_within(self.payload_max(tx, message.payload.len()).await?)?;
        let message = self.trace_context.add_to(message)?;
        let query = || {
            self.statements
                .query(ENQUEUE_ONCE)
                .bind(&dedup.key)
                .bind(dedup.window.as_secs_f64())
                .bind(&message.topic)
                .bind(&message.payload[..])
                .bind(&message.content_type)
                .bind(&message.key)
                .bind(headers(&message).map(Json))
                .bind(message.deliver_after)
                .bind(message.expires_at)
                .bind(message.id)
        };
        self.call(tx, "enqueue once", query).await
    }
}

#[async_trait]
#[outbox_macros::outline]
impl DedupAdmin for PostgresStore {
    async fn holder(&self, topic: &str, key: &str) -> Result<Option<DedupHolder>, StoreError> {
        const DOING: &str = "read the dedup key";
        let rows = for_key(self, ADMIN_DEDUP, topic, key, DOING).await;
        let rows = rows.takes(READER, self.pool())?;
        let holder = |row: &PgRow| Ok(DedupHolder::new(row.try_get(0)?, row.try_get(1)?));
        rows.first().map(holder).transpose().or_store(DOING)
    }

    async fn release_key(&self, topic: &str, key: &str) -> Result<bool, StoreError> {
        const DOING: &str = "release the dedup key";
        let rows = for_key(self, ADMIN_DEDUP_RELEASE, topic, key, DOING).await;
        rows.takes(OPERATOR, self.pool())?[0]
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
    let desk = store.desk();
    desk.fetch(desk.query(statement).bind(topic).bind(key), doing)
        .await
}
