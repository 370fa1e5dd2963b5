//! Deletes old ids from the inbox while consumers run.

use std::time::Duration;

use outbox_core::{Inbox, InboxError};

use crate::inbox::{SqliteInbox, failed, now};

/// Ids that one statement deletes. It must be short, because consumers may share its connection.
const PRUNE_ROWS: u32 = 10_000;

const HAS_OLD: &str =
    "select exists (select 1 from outbox_inbox where consumer = ?1 and accepted_at < ?2)";

const PRUNE: &str = "delete from outbox_inbox
      where consumer = ?1 and message_id in (
            select message_id from outbox_inbox where consumer = ?1 and accepted_at < ?2 limit ?3)";

impl SqliteInbox {
    /// Deletes the ids that were accepted more than `age` ago, in small transactions, and returns
    /// how many. It also deletes the dead letters of those messages, which have been applied since.
    /// It blocks writers only while it deletes.
    ///
    /// A message that is delivered again after that is applied again. So `age` must exceed the
    /// broker's retention, and the time in which operators may resend.
    ///
    /// # Errors
    /// The database's error. Earlier transactions stay committed.
    pub async fn prune(&self, age: Duration) -> Result<u64, InboxError> {
        let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
        let before = now().saturating_sub(age);
        let mut pruned = 0;
        for consumer in self.consumers().await? {
            while self.has_old(&consumer, before).await? {
                pruned += self.delete_old(&consumer, before).await?;
            }
        }
        Ok(pruned)
    }

    /// Reads outside of a write transaction.
    async fn has_old(&self, consumer: &str, before: i64) -> Result<bool, InboxError> {
        let query = sqlx::query_scalar(HAS_OLD).bind(consumer).bind(before);
        query.fetch_one(self.pool()).await.map_err(failed)
    }

    async fn delete_old(&self, consumer: &str, before: i64) -> Result<u64, InboxError> {
        let mut tx = self.begin().await?;
        let deleted = sqlx::query(PRUNE)
            .bind(consumer)
            .bind(before)
            .bind(PRUNE_ROWS)
            .execute(&mut *tx)
            .await
            .map_err(failed)?;
        tx.commit().await.map_err(failed)?;
        Ok(deleted.rows_affected())
    }
}
