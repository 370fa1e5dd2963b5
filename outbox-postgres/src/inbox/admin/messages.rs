//! Reads what consumers are doing, and the states of their messages.

use chrono::{DateTime, Utc};
use outbox_core::inbox_rows::{self, RunRow};
use outbox_core::{
    ConsumerMessage, ConsumerOverview, InboxAdminError, InboxError, InboxQuery, MessageState,
    Sighting,
};
use outbox_migrations::in_schema;
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, FromRow, Row};
use uuid::Uuid;

use super::classify;
use super::repair::unusable;
use crate::inbox::{PostgresInbox, code, failed};

const CONSUMERS: &str = "select * from {schema}.inbox_consumers()";

/// Runtimes up to 1.1.0 name no run.
const PROCESSES: &str =
    "select consumer, instance, started_at, seen_at, applied_per_second, report, warnings
       from {schema}.inbox_run where not stopped and crashed_at is null and silent_at > now()
     union all
     select consumer, instance, null, seen_at, null, null, null from {schema}.inbox_process
      where running and seen_at > now() - interval '1 minute'
        and (consumer, instance, seen_at) not in (select consumer, instance, seen_at from {schema}.inbox_run)
      order by 1, 2 limit 10000";

/// A process that keeps crashing does not count as started.
const RUNS: &str = "select consumer,
            not r.stopped and p.restarts < 3 and r.started_at > now() - interval '30 seconds',
            r.source is not distinct from 'inbox'
       from {schema}.inbox_run r join {schema}.inbox_process p using (consumer, instance)
      where (consumer, r.seen_at) in (select consumer, max(seen_at) from {schema}.inbox_process group by consumer)
      limit 10000";

const MESSAGES: &str =
    "select * from {schema}.inbox_messages($1, $2, $3, $4, $5) order by letter, message_id";

const LANDMARK: &str = "select * from {schema}.inbox_landmark($1, $2, $3)";

impl PostgresInbox {
    pub(super) async fn read_overview(&self) -> Result<Vec<ConsumerOverview>, InboxAdminError> {
        let consumers = self.read_if_usable(CONSUMERS).await.map_err(classify)?;
        let processes = self.read_if_usable(PROCESSES).await.map_err(classify)?;
        inbox_rows::overview(self, consumers, processes.unwrap_or_default()).await
    }

    pub(crate) async fn latest_runs(&self) -> Result<Vec<RunRow>, InboxError> {
        Ok(self.read_if_usable(RUNS).await?.unwrap_or_default())
    }

    /// Returns `None` if an inbox of an older version lacks an object, or the login may not use it.
    pub(crate) async fn read_if_usable<T>(&self, sql: &str) -> Result<Option<Vec<T>>, InboxError>
    where
        T: for<'r> FromRow<'r, PgRow> + Send + Unpin,
    {
        let query = sqlx::query_as(AssertSqlSafe(in_schema(sql, self.schema())));
        let mut tx = self.begin_admin().await?;
        match query.persistent(false).fetch_all(&mut *tx).await {
            Err(e) if matches!(code(&e).as_deref(), Some("42883" | "42P01" | "42501")) => Ok(None),
            rows => rows.map(Some).map_err(failed),
        }
    }

    pub(super) async fn read_messages(
        &self,
        consumer: &str,
        query: InboxQuery<'_>,
    ) -> Result<Vec<ConsumerMessage>, InboxAdminError> {
        let (kind, ids, after, limit) = query.arguments();
        let call = self.admin_call(MESSAGES).bind(consumer).bind(kind);
        let call = call.bind(ids).bind(after).bind(limit);
        let mut tx = self.begin_admin().await.map_err(classify)?;
        let rows = call.fetch_all(&mut *tx).await;
        rows.and_then(|rows| rows.iter().map(message).collect())
            .map_err(|error| unusable(error, "outbox_reader"))
    }

    pub(super) async fn read_landmark(
        &self,
        consumer: &str,
        known: Option<&Sighting>,
    ) -> Result<(bool, Option<Sighting>), InboxAdminError> {
        let call = self.admin_call(LANDMARK).bind(consumer);
        let call = call.bind(known.map(|known| known.id));
        let call = call.bind(known.and_then(|known| known.arrived_at));
        let mut tx = self.begin_admin().await.map_err(classify)?;
        let row = call.fetch_one(&mut *tx).await;
        let (is_lost, id, arrived_at): (bool, Option<Uuid>, Option<DateTime<Utc>>) = row
            .and_then(|row| FromRow::from_row(&row))
            .map_err(|error| unusable(error, "outbox_relay"))?;
        let next = id.map(|id| Sighting {
            id,
            arrived_at,
            dead: false,
        });
        Ok((is_lost, next))
    }
}

fn message(row: &PgRow) -> sqlx::Result<ConsumerMessage> {
    let count = |at: usize| row.try_get::<i64, _>(at).map(i64::unsigned_abs);
    let mut one = ConsumerMessage::default();
    one.state = MessageState::parse(row.try_get(1)?).unwrap_or_default();
    (one.id, one.letter) = (row.try_get(0)?, row.try_get(2)?);
    (one.topic, one.event_type) = (row.try_get(3)?, row.try_get(4)?);
    (one.store, one.key) = (row.try_get(5)?, row.try_get(6)?);
    (one.attempts, one.behind) = (count(7)?, count(14)?);
    (one.error, one.trace) = (row.try_get(8)?, row.try_get(9)?);
    (one.enqueued_at, one.failed_at) = (row.try_get(10)?, row.try_get(11)?);
    (one.next_attempt_at, one.applied_at) = (row.try_get(12)?, row.try_get(13)?);
    (one.blocked_by, one.holds_key) = (row.try_get(15)?, row.try_get(16)?);
    Ok(one)
}
