//! Shows, releases and prunes the keys of enqueue once.

use async_trait::async_trait;
use outbox_core::{DedupAdmin, DedupHolder, Maintained, StoreError};
use sqlx::SqliteConnection;

use super::audit::AuditedTransaction;
use crate::enqueue::dedup::{hash, holder};
use crate::error::{failed, is_busy};
use crate::handle::SqliteStore;
use crate::limits::{RETENTION_CHUNK_MESSAGES, RETENTION_CHUNKS_MAX};
use crate::schema::audit::note;
use crate::schema::row::now;

#[async_trait]
#[outbox_macros::outline]
impl DedupAdmin for SqliteStore {
    async fn holder(&self, topic: &str, key: &str) -> Result<Option<DedupHolder>, StoreError> {
        holder(&mut *self.read().await?, &hash(topic, key)).await
    }

    async fn release_key(&self, topic: &str, key: &str) -> Result<bool, StoreError> {
        const DELETE: &str = "DELETE FROM outbox_dedup WHERE hash = ? AND window_end > ?";
        let mut tx = AuditedTransaction::begin(self).await?;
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
