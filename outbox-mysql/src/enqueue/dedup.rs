//! Enqueue once: a row of `outbox_dedup` holds a key until its window ends.

use outbox_core::{Dedup, Message, StoreError};
use sqlx::{Executor, MySqlConnection};
use uuid::Uuid;

use super::payload_limit::payload_max;
use super::timers::{returned_id, seconds};
use super::{Outbox, check_transaction, headers};
use crate::error::failed;
use crate::sql::time_text;

/// Keys that one transaction prunes. A writer that reuses one of them waits for it.
pub(crate) const PRUNE_KEYS: u64 = 500;

impl Outbox {
    /// Enqueues a message unless its topic has this key within a window. Returns the id of the
    /// message that holds the key: the given message's, or an earlier one's.
    ///
    /// It waits for any open transaction that has used the key. A rollback frees the key.
    ///
    /// # Errors
    /// As [`Outbox::enqueue`].
    pub async fn enqueue_once(
        &self,
        tx: &mut MySqlConnection,
        message: Message,
        dedup: &Dedup,
    ) -> Result<Uuid, StoreError> {
        dedup.validate()?;
        message.validate_within(payload_max(tx, message.payload.len()).await?)?;
        let message = self.trace_context.add_to(message)?;
        check_transaction(tx).await?;
        let call = sqlx::query("call outbox_enqueue_once(?, ?, ?, ?, ?, ?, ?, ?, ?, ?)")
            .bind(dedup.key.as_bytes())
            .bind(seconds(dedup.window))
            .bind(message.topic.as_bytes())
            .bind(&message.payload[..])
            .bind(message.content_type.as_bytes())
            .bind(message.key.as_deref().map(str::as_bytes))
            .bind(headers(&message).map(String::into_bytes))
            .bind(message.deliver_after.map(time_text))
            .bind(message.expires_at.map(time_text))
            .bind(&message.id.as_bytes()[..]);
        let rows = tx.fetch_all(call).await;
        returned_id(&rows.map_err(|error| failed("enqueue", error))?)
    }
}
