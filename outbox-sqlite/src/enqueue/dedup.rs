//! Enqueue once: a row of `outbox_dedup` holds a key until its window ends.

use outbox_core::{Dedup, DedupHolder, Message, StoreError};
use sha2::{Digest, Sha256};
use sqlx::SqliteConnection;
use uuid::Uuid;

use super::payload_limit::payload_max;
use super::timers::{micros, write_failed};
use super::{Outbox, insert};
use crate::error::failed;
use crate::schema::row::{from_micros, get, now, uuid};

impl Outbox {
    /// Enqueues a message unless its topic has this key within a window. Returns the id of the
    /// message that holds the key: the given message's, or an earlier one's.
    ///
    /// # Errors
    /// As [`Outbox::enqueue_all`].
    pub async fn enqueue_once(
        &self,
        tx: &mut SqliteConnection,
        message: Message,
        dedup: &Dedup,
    ) -> Result<Uuid, StoreError> {
        const TAKE: &str = "REPLACE INTO outbox_dedup (hash, id, window_end) VALUES (?, ?, ?)";
        dedup.validate()?;
        message.validate_within(payload_max(tx, message.payload.len()).await?)?;
        let message = self.trace_context.add_to(message)?;
        self.check.check(tx).await?;
        let (id, hash) = (message.id, hash(&message.topic, &dedup.key));
        if let Some(holder) = holder(tx, &hash).await? {
            return Ok(holder.id);
        }
        // The key comes last, so that a failure cannot leave it without its message.
        insert(tx, &[message]).await?;
        let take = sqlx::query(TAKE).bind(&hash[..]).bind(&id.as_bytes()[..]);
        let taken = take.bind(now() + micros(dedup.window)).execute(tx).await;
        taken.map(|_| id).map_err(|e| write_failed("enqueue", e))
    }
}

pub(crate) fn hash(topic: &str, key: &str) -> [u8; 32] {
    Sha256::digest(format!("{topic} {key}")).into()
}

pub(crate) async fn holder(
    tx: &mut SqliteConnection,
    hash: &[u8],
) -> Result<Option<DedupHolder>, StoreError> {
    const HOLDER: &str =
        "SELECT id, window_end FROM outbox_dedup WHERE hash = ? AND window_end > ?";
    let row = sqlx::query(HOLDER)
        .bind(hash)
        .bind(now())
        .fetch_optional(tx);
    let row = row.await.map_err(|e| failed("read the dedup key", e))?;
    let holder = |row| {
        Ok(DedupHolder::new(
            uuid(&row, 0)?,
            from_micros(get(&row, 1)?)?,
        ))
    };
    row.map(holder).transpose()
}
