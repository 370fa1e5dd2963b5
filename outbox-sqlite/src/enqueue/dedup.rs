//! Enqueue once: a row of `outbox_dedup` holds a key until its window ends.

use async_trait::async_trait;
use outbox_core::{Dedup, DedupAdmin, DedupHolder, Maintained, Message, StoreError};
use sha2::{Digest, Sha256};
use sqlx::SqliteConnection;
use uuid::Uuid;

use super::payload_limit::payload_max;
use super::timers::{micros, write_failed};
use super::{Outbox, insert};
use crate::admin::audit::{Deciding, note};
use crate::error::{failed, is_busy};
use crate::limits::{RETENTION_CHUNK_MESSAGES, RETENTION_CHUNKS_MAX};
use crate::schema::row::{from_micros, get, now, uuid};
use crate::store::SqliteStore;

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

fn hash(topic: &str, key: &str) -> [u8; 32] {
    Sha256::digest(format!("{topic} {key}")).into()
}

async fn holder(tx: &mut SqliteConnection, hash: &[u8]) -> Result<Option<DedupHolder>, StoreError> {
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

/// Deletes keys whose window has ended, in small transactions.
pub(crate) async fn prune(
    connection: &mut SqliteConnection,
    done: &mut Maintained,
) -> Result<(), StoreError> {
    const DELETE: &str = "DELETE FROM outbox_dedup \
         WHERE hash IN (SELECT hash FROM outbox_dedup WHERE window_end <= ? LIMIT ?)";
    for _ in 0..RETENTION_CHUNKS_MAX {
        let delete = sqlx::query(DELETE).bind(now());
        let delete = delete.bind(RETENTION_CHUNK_MESSAGES);
        match delete.execute(&mut *connection).await {
            Ok(deleted) if deleted.rows_affected().cast_signed() == RETENTION_CHUNK_MESSAGES => {}
            Ok(_) => return Ok(()),
            Err(e) if is_busy(&e) => {
                done.put_off += 1;
                return Ok(());
            }
            Err(e) => return Err(failed("delete old dedup keys", e)),
        }
    }
    done.more = true;
    Ok(())
}

#[async_trait]
#[outbox_macros::outline]
impl DedupAdmin for SqliteStore {
    async fn holder(&self, topic: &str, key: &str) -> Result<Option<DedupHolder>, StoreError> {
        holder(&mut *self.read().await?, &hash(topic, key)).await
    }

    async fn release_key(&self, topic: &str, key: &str) -> Result<bool, StoreError> {
        const DELETE: &str = "DELETE FROM outbox_dedup WHERE hash = ? AND window_end > ?";
        let mut tx = Deciding::begin(self).await?;
        let delete = sqlx::query(DELETE).bind(hash(topic, key).to_vec());
        let deleted = delete.bind(now()).execute(&mut *tx).await;
        let deleted = deleted.map_err(|e| failed("release the dedup key", e))?;
        if deleted.rows_affected() == 0 {
            return Ok(false);
        }
        note(&mut tx, "release_dedup", topic, 1).await?;
        tx.commit().await.map(|()| true)
    }
}
