//! Enqueue once (`migrations/schema/postgres/15_dedup.sql`). `maintain` prunes expired keys.

use outbox_core::{Dedup, Message, StoreError};
use sqlx::PgConnection;
use sqlx::types::Json;
use uuid::Uuid;

use super::{Outbox, headers};
use crate::sql::ENQUEUE_ONCE;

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
