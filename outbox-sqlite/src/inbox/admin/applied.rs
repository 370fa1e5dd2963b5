//! What consumers have applied, as a reconciliation reads it.

use chrono::{DateTime, Utc};
use outbox_core::{InboxError, Sighting};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;
use uuid::Uuid;

use crate::inbox::{SqliteInbox, failed};

/// Steps from one consumer to the next by the index, because the inbox has a row for each message.
const CONSUMERS: &str = "with recursive next (consumer) as (
        select min(consumer) from outbox_inbox
        union all
        select (select min(i.consumer) from outbox_inbox i where i.consumer > n.consumer)
          from next n where n.consumer is not null)
    select consumer from next where consumer is not null
    union select consumer from outbox_inbox_dead order by consumer";

const OLDER: &str =
    "select exists (select 1 from outbox_inbox where consumer = ? and accepted_at < ?)";

const PRUNED: &str = "select up_to from outbox_inbox_pruned where consumer = ?";

const NOTES_PRUNED: &str = "select 1 from sqlite_schema where name = 'outbox_inbox_pruned'";

const APPLIED: &str = "select message_id, accepted_at from outbox_inbox
     where consumer = ?1 and accepted_at >= ?2 and message_id > ?3 order by message_id limit ?4";

const AMONG: &str = "select message_id, accepted_at from outbox_inbox
     where consumer = ?1 and message_id in (select unhex(value, '-') from json_each(?2))";

impl SqliteInbox {
    /// Returns the sorted names of the consumers that have applied or dead-lettered a message.
    ///
    /// # Errors
    /// The database's error.
    pub async fn consumers(&self) -> Result<Vec<String>, InboxError> {
        let rows = sqlx::query(CONSUMERS).fetch_all(self.pool()).await;
        let rows = rows.map_err(failed)?;
        let names = rows.iter().map(|row| row.try_get(0));
        names.collect::<sqlx::Result<_>>().map_err(failed)
    }

    /// Whether `consumer` has applied something before `time` that was not pruned.
    ///
    /// # Errors
    /// The database's error.
    pub async fn reaches_back(
        &self,
        consumer: &str,
        time: DateTime<Utc>,
    ) -> Result<bool, InboxError> {
        let older = sqlx::query(OLDER).bind(consumer.to_owned());
        let older = older.bind(time.timestamp_millis());
        let older = older.fetch_one(self.pool()).await.map_err(failed)?;
        older.try_get(0).map_err(failed)
    }

    /// Returns the time up to which the ids of `consumer` were pruned, or `None` if none was. Call
    /// it after reading the ids, so that it also covers a concurrent prune. An inbox of an older
    /// version does not record it.
    ///
    /// # Errors
    /// The database's error.
    pub async fn pruned_up_to(&self, consumer: &str) -> Result<Option<DateTime<Utc>>, InboxError> {
        let there = sqlx::query(NOTES_PRUNED).fetch_optional(self.pool()).await;
        if there.map_err(failed)?.is_none() {
            return Ok(None);
        }
        let row = sqlx::query(PRUNED).bind(consumer.to_owned());
        let row = row.fetch_optional(self.pool()).await.map_err(failed)?;
        let up_to = row.map(|row| row.try_get(0)).transpose();
        Ok(up_to
            .map_err(failed)?
            .and_then(DateTime::from_timestamp_millis))
    }

    /// What `consumer` has applied since `since`: at most `limit` messages whose ids come after
    /// `after`, by id.
    ///
    /// # Errors
    /// The database's error.
    pub async fn applied(
        &self,
        consumer: &str,
        since: DateTime<Utc>,
        after: Uuid,
        limit: u32,
    ) -> Result<Vec<Sighting>, InboxError> {
        let rows = sqlx::query(APPLIED)
            .bind(consumer.to_owned())
            .bind(since.timestamp_millis())
            .bind(after.as_bytes().to_vec())
            .bind(limit)
            .fetch_all(self.pool())
            .await
            .map_err(failed)?;
        let applied = rows.iter().map(sighting);
        applied.collect::<sqlx::Result<_>>().map_err(failed)
    }

    pub(crate) async fn find_applied(
        &self,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<Vec<Sighting>, InboxError> {
        let ids: serde_json::Value = ids.iter().map(Uuid::to_string).collect();
        let among = sqlx::query(AMONG).bind(consumer.to_owned());
        let rows = among.bind(ids.to_string()).fetch_all(self.pool()).await;
        let rows = rows.map_err(failed)?;
        let applied = rows.iter().map(sighting);
        applied.collect::<sqlx::Result<_>>().map_err(failed)
    }
}

fn sighting(row: &SqliteRow) -> sqlx::Result<Sighting> {
    let id = Uuid::from_slice(row.try_get(0)?).map_err(|e| sqlx::Error::Decode(e.into()))?;
    Ok(Sighting {
        id,
        arrived_at: DateTime::from_timestamp_millis(row.try_get(1)?),
        dead: false,
    })
}
