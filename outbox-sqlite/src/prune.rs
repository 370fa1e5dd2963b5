//! Forgetting what was accepted long ago, while consumers go on.

use std::time::Duration;

use outbox_core::{Inbox, InboxError};

use crate::inbox::{SqliteInbox, failed, now};

/// Ids that one statement deletes: it must keep nobody waiting, also where there is one connection for all.
const PRUNE_ROWS: u32 = 10_000;

const HAS_OLD: &str =
    "select exists (select 1 from outbox_inbox where consumer = ?1 and accepted_at < ?2)";

const PRUNE: &str = "delete from outbox_inbox
      where consumer = ?1 and message_id in (
            select message_id from outbox_inbox where consumer = ?1 and accepted_at < ?2 limit ?3)";

impl SqliteInbox {
    /// Forgets ids that were accepted longer ago than `age`, in small steps, and the dead letters of these messages, which
    /// were applied since; answers how many ids.
    /// It keeps writers waiting only while it deletes.
    ///
    /// A message that is delivered again after that is applied again, so `age` must be longer
    /// than whatever can deliver again: the broker's retention, and resends by operators.
    ///
    /// # Errors
    /// What the database says; what was removed before stays removed.
    pub async fn prune(&self, age: Duration) -> Result<u64, InboxError> {
        let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
        let before = now().saturating_sub(age);
        let mut pruned = 0;
        for consumer in self.consumers().await? {
            while self.has_old(&consumer, before).await? {
                pruned += self.forget(&consumer, before).await?;
            }
        }
        Ok(pruned)
    }

    /// Reads outside of a write transaction.
    async fn has_old(&self, consumer: &str, before: i64) -> Result<bool, InboxError> {
        let query = sqlx::query_scalar(HAS_OLD).bind(consumer).bind(before);
        query.fetch_one(self.pool()).await.map_err(failed)
    }

    async fn forget(&self, consumer: &str, before: i64) -> Result<u64, InboxError> {
        let mut tx = self.begin().await?;
        let forgotten = sqlx::query(PRUNE)
            .bind(consumer)
            .bind(before)
            .bind(PRUNE_ROWS)
            .execute(&mut *tx)
            .await
            .map_err(failed)?;
        tx.commit().await.map_err(failed)?;
        Ok(forgotten.rows_affected())
    }
}
