//! The status of consumers, which their processes report to the inbox and monitoring reads.

use chrono::{DateTime, Utc};
use outbox_core::inbox_rows::{complete_standings, must_count_blocked_keys, with_oldest};
use outbox_core::{ConsumerHealth, ConsumerQueue, ConsumerReport, ConsumerStatus, InboxError};
use outbox_migrations::in_schema;
use sqlx::AssertSqlSafe;
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::admin::NoPrivilege;
use super::{BEGIN, PostgresInbox, code, failed};
use crate::connect::charset::storable;

/// A process that has not reported for a day is deleted by the next report of its consumer.
pub(crate) const REPORT: &str = "with gone as (
        delete from {schema}.inbox_consumer
         where consumer = $1 and instance <> $2 and reported_at < clock_timestamp() - interval '1 day')
     insert into {schema}.inbox_consumer as c
            (consumer, instance, waits_since, waiting, applied_per_second, arrived_per_second)
     values ($1, $2, $3, $4, $5, $6)
     on conflict on constraint inbox_consumer_pkey do update
        set waits_since = excluded.waits_since, waiting = excluded.waiting,
            applied_per_second = excluded.applied_per_second, arrived_per_second = excluded.arrived_per_second,
            reported_at = clock_timestamp()";

/// Ignores a process whose report is more than 30 s older than its consumer's latest.
const STANDINGS: &str = "select c.consumer, extract(epoch from clock_timestamp() - max(c.reported_at))::float8,
            extract(epoch from clock_timestamp() - min(c.waits_since))::float8, case when count(c.waiting) > 0 then least(sum(c.waiting), 9223372036854775807)::int8 end,
            sum(c.applied_per_second), sum(c.arrived_per_second)
       from (select *, max(reported_at) over (partition by consumer) as latest from {schema}.inbox_consumer) c
      where c.reported_at > c.latest - interval '30 seconds'
      group by c.consumer
      order by least(max(c.reported_at), min(c.waits_since)), c.consumer limit 10000";

/// The same processes count as in [`STANDINGS`]. Here and in [`HEALTH`], `$1` turns on a scan of the
/// queue, where its bounded figures do not suffice.
const ENQUEUE_TIMES: &str = "select c.consumer, c.waits_since
       from (select *, max(reported_at) over (partition by consumer) as latest from {schema}.inbox_consumer) c
      where c.reported_at > c.latest - interval '30 seconds' and c.waits_since is not null
     union
     select consumer, min(created_at) from {schema}.inbox_deferred where $1 group by consumer";

const HEALTH: &str = "select consumer, max(restarts)::int8, least(sum(lost), 1e18)::int8,
            extract(epoch from clock_timestamp() - max(lost_at))::int8, sum(blocked)::int8
       from (select consumer,
                    case when seen_at > clock_timestamp() - interval '15 minutes' then restarts else 0 end,
                    case when lost_at > clock_timestamp() - interval '1 day' then lost else 0 end,
                    lost_at, 0
               from {schema}.inbox_process
             union all
             select consumer, 0, 0, null, count(*) from {schema}.inbox_deferred
              where $1 and blocked group by consumer) h (consumer, restarts, lost, lost_at, blocked)
      group by consumer order by consumer limit 10000";

/// The restarts of [`HEALTH`], without the runs that are not silent yet.
const CONFIRMED_RESTARTS: &str = "select consumer, greatest(0, max(p.restarts - (
            select count(*) from {schema}.inbox_run r
             where (r.consumer, r.instance) = (p.consumer, p.instance)
               and r.crashed_at is not null and r.silent_at > now())))
       from {schema}.inbox_process p where seen_at > now() - interval '15 minutes' and restarts > 0
      group by consumer";

impl PostgresInbox {
    /// Returns the consumers that have problems. An inbox of an older version has none.
    pub(crate) async fn read_health(&self) -> Result<Vec<ConsumerHealth>, InboxError> {
        let queues = self.read_queues().await?;
        let query = sqlx::query_as(AssertSqlSafe(in_schema(HEALTH, self.schema())));
        let query = query.bind(must_count_blocked_keys(&queues));
        let mut tx = self.begin_admin().await?;
        let rows: Vec<(String, i64, i64, Option<i64>, i64)> =
            match query.persistent(false).fetch_all(&mut *tx).await {
                Ok(rows) => rows,
                Err(error) if code(&error).as_deref() == Some("42P01") => Vec::new(),
                Err(error) => {
                    let privileges = "select (consumer, blocked)";
                    let mut denied = self.denied(error, privileges, &["inbox_deferred"]);
                    if let InboxError::Other(cause) = &mut denied
                        && let Some(NoPrivilege(text)) = cause.downcast_mut()
                    {
                        text.push_str(", and grant `select` on inbox_process");
                    }
                    return Err(denied);
                }
            };
        let all = rows
            .into_iter()
            .map(|(name, restarts, lost, age, blocked)| {
                let mut health = ConsumerHealth::new(name);
                (health.restarts, health.lost) = (restarts.unsigned_abs(), lost.unsigned_abs());
                health.lost_seconds = age.filter(|_| lost > 0).map(i64::unsigned_abs);
                health.blocked_keys = blocked.unsigned_abs();
                health
            });
        let mut all: Vec<_> = all.collect();
        // The pool may have only one connection.
        drop(tx);
        if all.iter().any(ConsumerHealth::is_restarting) {
            let confirmed = self.read_if_usable(CONFIRMED_RESTARTS).await?;
            ConsumerHealth::confirm_restarts(&mut all, confirmed.unwrap_or_default());
        }
        ConsumerQueue::add_to_health(queues, &mut all);
        Ok(all)
    }

    /// Returns the status of up to 10,000 consumers that have reported here, the worst first. The
    /// role needs `select` on `inbox_consumer`.
    ///
    /// # Errors
    /// If the database returns an error.
    pub async fn standings(&self) -> Result<Vec<ConsumerStatus>, InboxError> {
        let query = sqlx::query(AssertSqlSafe(in_schema(STANDINGS, self.schema())));
        let mut tx = self.begin_admin().await?;
        let rows = query.persistent(false).fetch_all(&mut *tx).await;
        let rows = rows.map_err(|error| self.denied(error, "select", &["inbox_consumer"]))?;
        // The pool may have only one connection.
        drop(tx);
        let standings = rows.iter().map(consumer_status);
        let mut standings = standings.collect::<sqlx::Result<_>>().map_err(failed)?;
        let (runs, queues) = (self.latest_runs().await?, self.read_queues().await?);
        complete_standings(&mut standings, &runs, &queues);
        Ok(standings)
    }

    pub(crate) async fn enqueue_times(&self) -> Result<Vec<(String, DateTime<Utc>)>, InboxError> {
        let query = sqlx::query_as(AssertSqlSafe(in_schema(ENQUEUE_TIMES, self.schema())));
        let queues = self.read_queues().await?;
        let query = query.bind(queues.is_empty());
        let mut tx = self.begin_admin().await?;
        let rows = query.persistent(false).fetch_all(&mut *tx).await;
        Ok(with_oldest(rows.map_err(failed)?, queues))
    }

    pub(crate) async fn store_report(
        &self,
        consumer: &str,
        instance: &str,
        report: &ConsumerReport,
    ) -> Result<(), InboxError> {
        let mut tx = self.begin_own(BEGIN).await?;
        let instance = storable(&mut tx, instance).await.map_err(failed)?;
        let query = sqlx::query(AssertSqlSafe(in_schema(REPORT, self.schema())));
        let query = query
            .persistent(false)
            .bind(consumer)
            .bind(instance)
            .bind(report.waits_since)
            .bind(
                report
                    .waiting
                    .and_then(|waiting| i64::try_from(waiting).ok()),
            )
            .bind(report.applied_per_second)
            .bind(report.arrived_per_second);
        query.execute(&mut *tx).await.map_err(|error| {
            self.denied(error, "select, insert, update, delete", &["inbox_consumer"])
        })?;
        tx.commit().await.map_err(failed)
    }
}

fn consumer_status(row: &PgRow) -> sqlx::Result<ConsumerStatus> {
    let status = ConsumerStatus::new(row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
    Ok(ConsumerStatus {
        waiting: row.try_get::<Option<i64>, _>(3)?.map(i64::unsigned_abs),
        applied_per_second: row.try_get(4)?,
        arrived_per_second: row.try_get(5)?,
        ..status
    })
}
