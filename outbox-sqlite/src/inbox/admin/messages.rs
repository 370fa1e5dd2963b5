//! Reads what consumers are doing. This inbox has no queue, so a message is either dead or done.

use chrono::DateTime;
use outbox_core::consumer_reports::{ProgressRow, RunRow};
use outbox_core::inbox_rows::{ConsumerRow, ProcessRow};
use outbox_core::{ConsumerMessage, InboxError, InboxQuery, MessageState};
use sqlx::sqlite::SqliteRow;
use sqlx::{AssertSqlSafe, Row};
use uuid::Uuid;

use crate::error::is_missing_table;
use crate::inbox::{SqliteInbox, failed, now};

const CONSUMERS: &str = "with recursive lettered (name) as (
        select min(consumer) from outbox_inbox_dead
        union all
        select (select min(consumer) from outbox_inbox_dead where consumer > name)
          from lettered where name is not null)
     select c.name, (select count(*) from (
                select 1 from outbox_inbox_dead d
                 where d.consumer = c.name and not exists (select 1 from outbox_inbox i
                       where (i.consumer, i.message_id) = (d.consumer, d.message_id))
                 limit 10000))
       from (select name from lettered where name is not null
             union select consumer from outbox_inbox_consumer limit 10000) c";

const PROCESSES: &str = "select consumer, instance, reported_at, applied_per_second
       from outbox_inbox_consumer where reported_at > ?1 - 30000 order by 1, 2 limit 10000";

const PROGRESS: &str = "select instance, (?2 - reported_at) / 1000.0, waits_since, waiting
       from outbox_inbox_consumer where consumer = ?1 order by reported_at";

/// A process counts as running for as long as in [`PROCESSES`].
const RUNNING_SECONDS: f64 = 30.0;

const DEAD: &str = r#"select message_id, id, topic, key, attempts, error, dead_at,
            iif(json_valid(headers), cast(json_extract(headers, '$.ce_type') as text), null),
            iif(json_valid(headers), cast(json_extract(headers, '$."outbox-store"') as text), null)
       from outbox_inbox_dead d
      where not exists (select 1 from outbox_inbox i
                         where (i.consumer, i.message_id) = (d.consumer, d.message_id))"#;

impl SqliteInbox {
    pub(super) async fn read_consumers(&self) -> Result<Vec<ConsumerRow>, InboxError> {
        let rows = sqlx::query_as(CONSUMERS).fetch_all(self.pool()).await;
        let rows = rows.map_err(failed)?.into_iter();
        Ok(rows.map(|(name, dead)| (name, dead, None, None)).collect())
    }

    pub(super) async fn read_processes(&self) -> Result<Vec<ProcessRow>, InboxError> {
        let rows = sqlx::query_as(PROCESSES).bind(now()).fetch_all(self.pool());
        let process = |(name, instance, seen, rate)| {
            let seen = DateTime::from_timestamp_millis(seen).unwrap_or_default();
            (name, instance, None, seen, rate, None, None)
        };
        let rows = rows.await.map_err(failed)?;
        Ok(rows.into_iter().map(process).collect())
    }

    /// This inbox records no runs, so each report stands for one.
    pub(super) async fn read_runs(&self, consumer: &str) -> Result<Vec<RunRow>, InboxError> {
        let run = |(instance, age, ..): ProgressRow| {
            (instance, age, age, age < RUNNING_SECONDS, true, None)
        };
        Ok(Vec::from_iter(
            self.read_progress(consumer).await?.into_iter().map(run),
        ))
    }

    pub(super) async fn read_progress(
        &self,
        consumer: &str,
    ) -> Result<Vec<ProgressRow>, InboxError> {
        let rows = sqlx::query_as(PROGRESS).bind(consumer).bind(now());
        let rows = match rows.fetch_all(self.pool()).await {
            Err(sqlx::Error::Database(error)) if is_missing_table(error.message()) => Vec::new(),
            rows => rows.map_err(failed)?,
        };
        let progress = |(instance, age, since, waiting): (_, _, Option<i64>, _)| {
            let since = since.and_then(DateTime::from_timestamp_millis);
            (instance, age, since, waiting)
        };
        Ok(rows.into_iter().map(progress).collect())
    }

    pub(super) async fn read_messages(
        &self,
        consumer: &str,
        query: InboxQuery<'_>,
    ) -> Result<Vec<ConsumerMessage>, InboxError> {
        let condition = match query {
            InboxQuery::Failing { limit } => format!("consumer = ? limit {limit}"),
            // With the consumer's index, each page would sort all of its letters.
            InboxQuery::Dead { after, limit } => {
                format!("+consumer = ? and id > {after} order by id limit {limit}")
            }
            InboxQuery::Ids(ids) => return self.find_messages(consumer, ids).await,
            _ => return Ok(Vec::new()),
        };
        self.read_dead(consumer, &condition).await
    }

    async fn find_messages(
        &self,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<Vec<ConsumerMessage>, InboxError> {
        let list: Vec<_> = ids.iter().map(|id| format!("x'{}'", id.simple())).collect();
        let condition = format!(
            "consumer = ? and ifnull(message_id, x'') in ({}) order by message_id, id desc",
            list.join(", ")
        );
        let mut found = self.read_dead(consumer, &condition).await?;
        found.dedup_by_key(|message| message.id);
        for applied in self.find_applied(consumer, ids).await? {
            let mut one = ConsumerMessage::default();
            (one.id, one.state) = (Some(applied.id), MessageState::Done);
            one.applied_at = applied.arrived_at;
            found.push(one);
        }
        Ok(found)
    }

    async fn read_dead(
        &self,
        consumer: &str,
        condition: &str,
    ) -> Result<Vec<ConsumerMessage>, InboxError> {
        let query = sqlx::query(AssertSqlSafe(format!("{DEAD} and {condition}")));
        let query = query.persistent(false).bind(consumer);
        let rows = query.fetch_all(self.pool()).await;
        rows.and_then(|rows| rows.iter().map(dead).collect())
            .map_err(failed)
    }
}

fn dead(row: &SqliteRow) -> sqlx::Result<ConsumerMessage> {
    let (id, own_type): (Option<Vec<u8>>, Option<String>) = (row.try_get(0)?, row.try_get(7)?);
    let mut one = ConsumerMessage::default();
    one.id = id.and_then(|id| Uuid::from_slice(&id).ok());
    (one.state, one.letter) = (MessageState::Dead, row.try_get(1)?);
    (one.topic, one.key) = (row.try_get(2)?, row.try_get(3)?);
    one.attempts = row.try_get::<i64, _>(4)?.unsigned_abs();
    (one.error, one.store) = (row.try_get(5)?, row.try_get(8)?);
    one.failed_at = DateTime::from_timestamp_millis(row.try_get(6)?);
    let own_type = own_type.filter(|name| !name.is_empty());
    one.event_type = own_type.or_else(|| one.topic.clone());
    Ok(one)
}
