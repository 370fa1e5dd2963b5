//! The status of consumers. The queue is scanned only where its bounded figures do not suffice.

use outbox_core::inbox_rows::{complete_standings, must_count_blocked_keys, with_oldest};
use outbox_core::{
    ConsumerFailures, ConsumerHealth, ConsumerQueue, ConsumerStatus, InboxAdminError,
};

use super::{Connections, queue};
use crate::inbox::MySqlInbox;
use crate::sql::row::{Columns, get};
use crate::sql::{Sql, sql};

/// Each consumer's restarts, without the runs that are not silent yet.
const CONFIRMED_RESTARTS: Sql = Sql::fixed(
    "select consumer, greatest(0, max(p.restarts - ( \
            select count(*) from outbox_inbox_run r \
             where r.consumer = p.consumer and r.instance = p.instance \
               and r.crashed_at is not null and r.silent_at > utc_timestamp(6)))) \
       from outbox_inbox_process p \
      where seen_at > utc_timestamp(6) - interval 15 minute and restarts > 0 group by consumer",
);

impl<P: Connections> MySqlInbox<P> {
    /// A process that has stopped counts for 30 s beside the others.
    pub(super) async fn read_standings(&self) -> Result<Vec<ConsumerStatus>, InboxAdminError> {
        let query = sql!(
            "select consumer, timestampdiff(microsecond, max(reported_at), utc_timestamp(6)) / 1e6, \
                    timestampdiff(microsecond, min(waits_since), utc_timestamp(6)) / 1e6, \
                    least(sum(waiting), 9000000000000000000), sum(applied_per_second), \
                    sum(arrived_per_second) \
               from (select c.*, max(reported_at) over (partition by consumer) as latest \
                       from outbox_inbox_consumer c) reports \
              where reported_at > latest - interval 30 second \
              group by consumer \
              order by least(max(reported_at), coalesce(min(waits_since), utc_timestamp(6))), consumer \
              limit 10000"
        );
        let standings = self.map(query, |row| {
            Ok(ConsumerStatus {
                waiting: get(row, 3)?,
                applied_per_second: get(row, 4)?,
                arrived_per_second: get(row, 5)?,
                ..ConsumerStatus::new(get(row, 0)?, get(row, 1)?, get(row, 2)?)
            })
        });
        let mut standings = standings.await?;
        let (runs, queues) = (self.latest_runs().await?, self.read_queues().await?);
        complete_standings(&mut standings, &runs, &queues);
        Ok(standings)
    }

    pub(super) async fn enqueue_times(
        &self,
    ) -> Result<Vec<(String, chrono::DateTime<chrono::Utc>)>, InboxAdminError> {
        let queues = self.read_queues().await?;
        let query = sql!(
            "select consumer, waits_since \
               from (select c.*, max(reported_at) over (partition by consumer) as latest \
                       from outbox_inbox_consumer c) reports \
              where reported_at > latest - interval 30 second and waits_since is not null \
             union \
             select consumer, min(created_at) from outbox_inbox_deferred \
              where {scans} group by consumer",
            scans = queues.is_empty()
        );
        Ok(with_oldest(self.map(query, Columns::read).await?, queues))
    }

    pub(super) async fn read_health(&self) -> Result<Vec<ConsumerHealth>, InboxAdminError> {
        let queues = self.read_queues().await?;
        let query = sql!(
            "select consumer, max(restarts), least(sum(lost), 1000000000000000000), \
                    greatest(0, timestampdiff(second, max(lost_at), utc_timestamp(6))), sum(blocked) \
               from (select consumer, \
                            if(seen_at > utc_timestamp(6) - interval 15 minute, restarts, 0) as restarts, \
                            if(lost_at > utc_timestamp(6) - interval 1 day, lost, 0) as lost, \
                            lost_at, 0 as blocked \
                       from outbox_inbox_process \
                     union all \
                     select consumer, 0, 0, null, count(blocked) from outbox_inbox_deferred \
                      where {scans} and blocked group by consumer) health \
              group by consumer order by consumer limit 10000",
            scans = must_count_blocked_keys(&queues)
        );
        let all = self.map(query, |row| {
            let mut health = ConsumerHealth::new(get(row, 0)?);
            (health.restarts, health.lost) = (get(row, 1)?, get(row, 2)?);
            health.lost_seconds = get::<Option<u64>>(row, 3)?.filter(|_| health.lost > 0);
            health.blocked_keys = get(row, 4)?;
            Ok(health)
        });
        let mut all = match all.await {
            // An inbox of an older version records none.
            Err(InboxAdminError::Missing(_)) => Vec::new(),
            all => all?,
        };
        if all.iter().any(ConsumerHealth::is_restarting) {
            let confirmed = queue::if_usable(self.map(CONFIRMED_RESTARTS, Columns::read).await)?;
            ConsumerHealth::confirm_restarts(&mut all, confirmed.unwrap_or_default());
        }
        ConsumerQueue::add_to_health(queues, &mut all);
        Ok(all)
    }

    pub(super) async fn count_failures(&self) -> Result<Vec<ConsumerFailures>, InboxAdminError> {
        let of = |deferred: &'static str| {
            let query = sql!(
                "select consumer, sum(dead), sum(deferred), \
                        greatest(0, timestampdiff(second, min(since), utc_timestamp(6))) \
                   from (select d.consumer, count(d.id) as dead, 0 as deferred, \
                                cast(null as datetime(6)) as since \
                           from outbox_inbox_dead d \
                                left join outbox_inbox i force index (primary) \
                             on i.consumer = d.consumer and i.message_id = d.message_id \
                          where i.message_id is null \
                          group by d.consumer {deferred}) failures \
                  group by consumer order by consumer limit 10000",
                deferred = Sql::fixed(deferred)
            );
            self.map(query, |row| {
                let mut one = ConsumerFailures::new(get(row, 0)?);
                (one.dead_letters, one.deferred) = (get(row, 1)?, get(row, 2)?);
                one.deferred_seconds = get(row, 3)?;
                Ok(one)
            })
        };
        let queues = self.read_queues().await?;
        if queues.iter().any(|queue| queue.has_destination) {
            return Ok(queue::with_failures(of("").await?, queues));
        }
        let deferred = "union all select consumer, 0, count(blocked), min(created_at) \
             from outbox_inbox_deferred where not blocked group by consumer";
        match of(deferred).await {
            // An inbox of an older version defers nothing.
            Err(InboxAdminError::Missing(_)) => of("").await,
            all => all,
        }
    }
}
