//! Consumers' progress. Each process reports it beside the inbox, and monitoring reads it.

use chrono::{DateTime, Utc};
use outbox_core::{ConsumerReport, ConsumerStatus, Inbox, InboxError};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::{SqliteInbox, failed, now};

/// Milliseconds without a report after which another process of the consumer deletes a process's
/// row.
const REPORT_AGE_MAX: i64 = 86_400_000;

const DELETE_STALE: &str =
    "delete from outbox_inbox_consumer where consumer = ?1 and instance <> ?2 and reported_at < ?3";

const REPORT: &str =
    "insert or replace into outbox_inbox_consumer (consumer, instance, waits_since, waiting,
            applied_per_second, arrived_per_second, reported_at)
     values (?1, ?2, ?3, ?4, ?5, ?6, ?7)";

/// A process that has stopped counts for 30 s beside the others.
const PROGRESS: &str = "select c.consumer, (?1 - max(c.reported_at)) / 1000.0, (?1 - min(c.waits_since)) / 1000.0,
            cast(min(sum(c.waiting * 1.0), 9e18) as integer), sum(c.applied_per_second), sum(c.arrived_per_second)
       from (select *, max(reported_at) over (partition by consumer) as latest from outbox_inbox_consumer) c
      where c.reported_at > c.latest - 30000
      group by c.consumer
      order by min(max(c.reported_at), coalesce(min(c.waits_since), ?1)), c.consumer limit 10000";

/// The same processes count as in [`PROGRESS`].
const ENQUEUE_TIMES: &str = "select distinct c.consumer, c.waits_since
       from (select *, max(reported_at) over (partition by consumer) as latest from outbox_inbox_consumer) c
      where c.reported_at > c.latest - 30000 and c.waits_since is not null";

impl SqliteInbox {
    /// Returns the progress that consumers have reported, for the 10,000 that lag most, worst
    /// first.
    ///
    /// # Errors
    /// The database's error.
    pub async fn standings(&self) -> Result<Vec<ConsumerStatus>, InboxError> {
        let rows = sqlx::query(PROGRESS).bind(now());
        let rows = rows.fetch_all(self.pool()).await.map_err(failed)?;
        let standings = rows.iter().map(status);
        standings.collect::<sqlx::Result<_>>().map_err(failed)
    }

    pub(crate) async fn enqueue_times(&self) -> Result<Vec<(String, DateTime<Utc>)>, InboxError> {
        let rows = sqlx::query_as(ENQUEUE_TIMES).fetch_all(self.pool()).await;
        let rows: Vec<(String, i64)> = rows.map_err(failed)?;
        let time = |(name, millis)| Some((name, DateTime::from_timestamp_millis(millis)?));
        Ok(rows.into_iter().filter_map(time).collect())
    }

    pub(crate) async fn save_report(
        &self,
        consumer: &str,
        instance: &str,
        report: &ConsumerReport,
    ) -> Result<(), InboxError> {
        let mut tx = self.begin().await?;
        let delete = sqlx::query(DELETE_STALE).bind(consumer).bind(instance);
        let delete = delete.bind(now() - REPORT_AGE_MAX).execute(&mut *tx);
        delete.await.map_err(failed)?;
        let insert = sqlx::query(REPORT)
            .bind(consumer)
            .bind(instance)
            .bind(report.waits_since.map(|since| since.timestamp_millis()))
            .bind(
                report
                    .waiting
                    .and_then(|waiting| i64::try_from(waiting).ok()),
            )
            .bind(report.applied_per_second)
            .bind(report.arrived_per_second)
            .bind(now());
        insert.execute(&mut *tx).await.map_err(failed)?;
        tx.commit().await.map_err(failed)
    }
}

fn status(row: &SqliteRow) -> sqlx::Result<ConsumerStatus> {
    let status = ConsumerStatus::new(row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
    Ok(ConsumerStatus {
        waiting: row.try_get::<Option<i64>, _>(3)?.map(i64::unsigned_abs),
        applied_per_second: row.try_get(4)?,
        arrived_per_second: row.try_get(5)?,
        ..status
    })
}
