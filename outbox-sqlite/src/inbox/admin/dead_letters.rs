//! A consumer's dead letters: the records that its handler could not apply.

use chrono::DateTime;
use outbox_core::{DeadLetter, DeadLetterContent, DeadLetterFilter, InboxError};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;
use uuid::Uuid;

use crate::inbox::{SqliteInbox, failed};

const LIST: &str = r#"select id, consumer, message_id, topic, "partition", "offset", attempts, error,
            dead_at
       from outbox_inbox_dead d
      where (?1 is null or consumer = ?1) and id > ?2
        and (?3 or not exists (select 1 from outbox_inbox i
                                where (i.consumer, i.message_id) = (d.consumer, d.message_id)))
      order by id limit ?4"#;

/// `ifnull` is part of the index.
const OF_MESSAGE: &str = r#"select id, consumer, message_id, topic, "partition", "offset", attempts,
    error, dead_at from outbox_inbox_dead where consumer = ? and ifnull(message_id, x'') = ? order by id"#;

const SHOW: &str = r#"select id, consumer, message_id, topic, "partition", "offset", attempts, error,
            dead_at, key, content_type, headers, payload
       from outbox_inbox_dead where id = ?1"#;

const REMOVE: &str = "delete from outbox_inbox_dead where id = ?1";

impl SqliteInbox {
    /// Dead letters, oldest first.
    ///
    /// # Errors
    /// The database's error.
    pub async fn dead_letters(
        &self,
        filter: &DeadLetterFilter,
    ) -> Result<Vec<DeadLetter>, InboxError> {
        let rows = sqlx::query(LIST)
            .bind(filter.consumer.as_deref())
            .bind(filter.after)
            .bind(filter.applied_since)
            .bind(i64::from(filter.limit))
            .fetch_all(self.pool())
            .await
            .map_err(failed)?;
        rows.iter().map(letter).collect()
    }

    /// Returns the dead letters that `consumer` has for one message.
    pub(crate) async fn letters_of(
        &self,
        consumer: &str,
        id: Uuid,
    ) -> Result<Vec<DeadLetter>, InboxError> {
        let query = sqlx::query(OF_MESSAGE).bind(consumer);
        let rows = query.bind(id.as_bytes().to_vec()).fetch_all(self.pool());
        rows.await.map_err(failed)?.iter().map(letter).collect()
    }

    /// Returns a dead letter with its content, or `None` if the id is unknown.
    ///
    /// # Errors
    /// The database's error.
    pub async fn dead_letter_content(
        &self,
        id: i64,
    ) -> Result<Option<DeadLetterContent>, InboxError> {
        let row = sqlx::query(SHOW).bind(id).fetch_optional(self.pool()).await;
        let row = row.map_err(failed)?;
        row.map(|row| {
            Ok(DeadLetterContent {
                letter: letter(&row)?,
                key: row.try_get(9).map_err(failed)?,
                content_type: row.try_get(10).map_err(failed)?,
                headers: row.try_get(11).map_err(failed)?,
                payload: row.try_get(12).map_err(failed)?,
            })
        })
        .transpose()
    }

    /// Deletes a dead letter, after its record was published again. Returns `false` if the id is
    /// unknown.
    ///
    /// # Errors
    /// The database's error.
    pub async fn remove_dead_letter(&self, id: i64) -> Result<bool, InboxError> {
        let removed = sqlx::query(REMOVE).bind(id).execute(self.pool()).await;
        Ok(removed.map_err(failed)?.rows_affected() > 0)
    }
}

fn letter(row: &SqliteRow) -> Result<DeadLetter, InboxError> {
    let read = || {
        let message_id: Option<Vec<u8>> = row.try_get(2)?;
        Ok(DeadLetter {
            id: row.try_get(0)?,
            consumer: row.try_get(1)?,
            message_id: message_id.and_then(|id| Uuid::from_slice(&id).ok()),
            topic: row.try_get(3)?,
            partition: row.try_get(4)?,
            offset: row.try_get(5)?,
            attempts: row.try_get(6)?,
            error: row.try_get(7)?,
            dead_at: DateTime::from_timestamp_millis(row.try_get(8)?).unwrap_or_default(),
        })
    };
    read().map_err(failed)
}
