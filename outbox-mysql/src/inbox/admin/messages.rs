//! Reads what consumers are doing, and the states of their messages.

use outbox_core::consumer_reports::{self, ProgressRow};
use outbox_core::inbox_rows::{self, ConsumerRow, RunRow};
use outbox_core::{
    ConsumerMessage, ConsumerOverview, InboxAdminError, InboxQuery, MessageState, Sighting,
    StoreError,
};
use sqlx::mysql::MySqlRow;
use uuid::Uuid;

use super::Connections;
use super::queue::if_usable;
use super::repair::{digits, unusable};
use crate::inbox::MySqlInbox;
use crate::sql::row::{Columns, get};
use crate::sql::{Sql, sql};

/// Runtimes up to 1.1.0 name no run.
const PROCESSES: Sql = Sql::fixed(
    "select consumer, instance, started_at, seen_at, applied_per_second, report, warnings \
       from outbox_inbox_run \
      where not stopped and crashed_at is null and silent_at > utc_timestamp(6) \
     union all \
     select consumer, instance, null, seen_at, null, null, null from outbox_inbox_process \
      where running and seen_at > utc_timestamp(6) - interval 1 minute \
        and (consumer, instance, seen_at) not in \
            (select consumer, instance, seen_at from outbox_inbox_run) \
      order by 1, 2 limit 10000",
);

/// A process that keeps crashing does not count as started.
const RUNS: Sql = Sql::fixed(
    "select consumer, not r.stopped and p.restarts < 3 \
                      and r.started_at > utc_timestamp(6) - interval 30 second, \
            r.source <=> 'inbox' \
       from outbox_inbox_run r join outbox_inbox_process p using (consumer, instance) \
      where (consumer, r.seen_at) in \
            (select consumer, max(seen_at) from outbox_inbox_process group by consumer) \
      limit 10000",
);

impl<P: Connections> MySqlInbox<P> {
    pub(super) async fn read_overview(&self) -> Result<Vec<ConsumerOverview>, InboxAdminError> {
        let consumers = self.read_consumers().await?;
        let processes = if_usable(self.map(PROCESSES, Columns::read).await)?;
        inbox_rows::overview(self, consumers, processes.unwrap_or_default()).await
    }

    pub(super) async fn read_runs(
        &self,
        consumer: &str,
    ) -> Result<Vec<consumer_reports::RunRow>, InboxAdminError> {
        let query = sql!(
            "select * from ( \
                 select instance, timestampdiff(microsecond, started_at, utc_timestamp(6)) / 1e6 as age, \
                        timestampdiff(microsecond, seen_at, utc_timestamp(6)) / 1e6 as silence, \
                        not stopped and crashed_at is null and silent_at > utc_timestamp(6) as runs, \
                        stopped, report \
                   from outbox_inbox_run where consumer = {consumer} \
                  order by seen_at desc limit 1000) latest \
              order by age desc",
            consumer
        );
        Ok(if_usable(self.map(query, Columns::read).await)?.unwrap_or_default())
    }

    pub(super) async fn read_progress(
        &self,
        consumer: &str,
    ) -> Result<Vec<ProgressRow>, InboxAdminError> {
        let query = sql!(
            "select instance, timestampdiff(microsecond, reported_at, utc_timestamp(6)) / 1e6, \
                    waits_since, waiting \
               from outbox_inbox_consumer where consumer = {consumer}",
            consumer
        );
        Ok(if_usable(self.map(query, Columns::read).await)?.unwrap_or_default())
    }

    async fn read_consumers(&self) -> Result<Option<Vec<ConsumerRow>>, InboxAdminError> {
        let call = sql!("call outbox_inbox_consumers()");
        if_usable(self.map(call, Columns::read).await)
    }

    pub(super) async fn latest_runs(&self) -> Result<Vec<RunRow>, InboxAdminError> {
        Ok(if_usable(self.map(RUNS, Columns::read).await)?.unwrap_or_default())
    }

    pub(super) async fn read_messages(
        &self,
        consumer: &str,
        query: InboxQuery<'_>,
    ) -> Result<Vec<ConsumerMessage>, InboxAdminError> {
        let (kind, ids, after, limit) = query.arguments();
        let call = sql!(
            "call outbox_inbox_messages({consumer}, {kind}, {ids}, {after}, {limit})",
            consumer,
            kind,
            ids = digits(ids),
            after,
            limit
        );
        let messages = self.map(call, message).await;
        messages.map_err(|error| unusable(error, "reader"))
    }

    pub(super) async fn read_landmark(
        &self,
        consumer: &str,
        known: Option<&Sighting>,
    ) -> Result<(bool, Option<Sighting>), InboxAdminError> {
        let call = sql!(
            "call outbox_inbox_landmark({consumer}, {id}, {time})",
            consumer,
            id = known.map(|known| known.id),
            time = known.and_then(|known| known.arrived_at)
        );
        let row = self.optional::<(bool, Option<Uuid>, _)>(call).await;
        let (is_lost, id, arrived_at) = row.map_err(|e| unusable(e, "relay"))?.unwrap_or_default();
        let next = id.map(|id| Sighting {
            id,
            arrived_at,
            dead: false,
        });
        Ok((is_lost, next))
    }
}

fn message(row: &MySqlRow) -> Result<ConsumerMessage, StoreError> {
    let mut one = ConsumerMessage::default();
    one.state = MessageState::parse(&get::<String>(row, 1)?).unwrap_or_default();
    (one.id, one.letter) = (get(row, 0)?, get(row, 2)?);
    (one.topic, one.event_type) = (get(row, 3)?, get(row, 4)?);
    (one.store, one.key) = (get(row, 5)?, get(row, 6)?);
    (one.attempts, one.behind) = (get::<i64>(row, 7)?.unsigned_abs(), get(row, 14)?);
    (one.error, one.trace) = (get(row, 8)?, get(row, 9)?);
    (one.enqueued_at, one.failed_at) = (get(row, 10)?, get(row, 11)?);
    (one.next_attempt_at, one.applied_at) = (get(row, 12)?, get(row, 13)?);
    (one.blocked_by, one.holds_key) = (get(row, 15)?, get(row, 16)?);
    Ok(one)
}
