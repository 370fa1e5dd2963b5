//! What operators read from the consumers' queues, and move into them.

use chrono::{DateTime, Utc};
use outbox_core::{ConsumerFailures, ConsumerQueue, InboxAdminError, LetterEdit, QueuedLetter};
use uuid::Uuid;

use super::Connections;
use crate::inbox::MySqlInbox;
use crate::sql::row::get;
use crate::sql::sql;

/// The largest queue that is counted row by row, and how many of them. Each reading pays for both.
const RECOUNTED_ROWS: u64 = 1_000;
const RECOUNTED_QUEUES: usize = 10;

/// Returns `None` if an inbox of an older version lacks the routine, or the login may not use it.
pub(super) fn if_usable<T>(
    result: Result<T, InboxAdminError>,
) -> Result<Option<T>, InboxAdminError> {
    match result {
        Err(InboxAdminError::Missing(_) | InboxAdminError::Denied(_)) => Ok(None),
        result => result.map(Some),
    }
}

/// Adds the messages that wait because of a failure. The others in a queue are only on their way.
pub(super) fn with_failures(
    mut all: Vec<ConsumerFailures>,
    queues: Vec<ConsumerQueue>,
) -> Vec<ConsumerFailures> {
    for queue in queues {
        if queue.waiting <= queue.runnable {
            continue;
        }
        let at = all.binary_search_by(|one| one.consumer.cmp(&queue.consumer));
        let at = at.unwrap_or_else(|at| {
            all.insert(at, ConsumerFailures::new(queue.consumer));
            at
        });
        all[at].deferred = queue.waiting - queue.runnable;
        all[at].deferred_seconds = queue.oldest_seconds;
    }
    all
}

impl<P: Connections> MySqlInbox<P> {
    pub(super) async fn read_queues(&self) -> Result<Vec<ConsumerQueue>, InboxAdminError> {
        self.queues.get_or(Box::pin(self.query_queues())).await
    }

    async fn query_queues(&self) -> Result<Vec<ConsumerQueue>, InboxAdminError> {
        let rows = self
            .pool
            .rows(sql!("call outbox_inbox_queues(); select utc_timestamp(6)"));
        let rows = if_usable(rows.await)?.unwrap_or_default();
        let Some((clock, rows)) = rows.split_last() else {
            return Ok(Vec::new());
        };
        let read = |row| {
            let now: DateTime<Utc> = get(clock, 0)?;
            let age = |column| {
                let time = get::<Option<DateTime<Utc>>>(row, column);
                time.map(|time| time.map(|time| outbox_core::age(time, now).as_secs()))
            };
            let mut queue = ConsumerQueue::new(get(row, 0)?);
            (queue.waiting, queue.oldest_seconds) = (get(row, 1)?, age(3)?);
            (queue.near_exhaustion, queue.failing_seconds) = (get(row, 6)?, age(15)?);
            (queue.unavailable, queue.unavailable_seconds) = (get(row, 8)?, age(9)?);
            queue.unavailable_reason = get(row, 10)?;
            (queue.has_destination, queue.has_reported) = (get(row, 12)?, age(14)?.is_some());
            (queue.runnable, queue.oldest_at) = (get(row, 2)?, get(row, 3)?);
            (queue.retrying, queue.postponed) = (get(row, 5)?, get(row, 7)?);
            queue.blocked_keys = get(row, 11)?;
            Ok(queue)
        };
        let all: Result<_, outbox_core::StoreError> = rows.iter().map(read).collect();
        let mut all: Vec<_> = all.map_err(|error| InboxAdminError::Other(error.into()))?;
        let is_small = |queue: &&mut ConsumerQueue| (2..=RECOUNTED_ROWS).contains(&queue.waiting);
        let small: Vec<_> = all.iter_mut().filter(is_small).collect();
        for queue in small.into_iter().take(RECOUNTED_QUEUES) {
            if_usable(self.recount(queue).await)?;
        }
        Ok(all)
    }

    /// The procedure subtracts positions, so it also counts what was discarded from within a key.
    async fn recount(&self, queue: &mut ConsumerQueue) -> Result<(), InboxAdminError> {
        let query = sql!(
            "select coalesce(sum(l.holes), 0), \
                    coalesce(sum(if(h.blocked or h.due_at is not null, 0, l.holes)), 0) \
               from (select consumer, lane, min(position) as head, \
                            max(position) - min(position) + 1 - count(lane) as holes \
                       from outbox_inbox_deferred where consumer = {consumer} \
                      group by consumer, lane having holes > 0) l \
                    straight_join outbox_inbox_deferred h \
                 on h.consumer = l.consumer and h.lane = l.lane and h.position = l.head",
            consumer = queue.consumer.as_str()
        );
        let (all, runnable): (u64, u64) = self.optional(query).await?.unwrap_or_default();
        queue.waiting = queue.waiting.saturating_sub(all);
        queue.runnable = queue.runnable.saturating_sub(runnable).min(queue.waiting);
        Ok(())
    }

    pub(super) async fn queue_letter(
        &self,
        id: i64,
        edit: Option<LetterEdit<'_>>,
    ) -> Result<QueuedLetter, InboxAdminError> {
        let call = sql!(
            "call outbox_inbox_redrive({id}, {payload}, {headers})",
            id,
            payload = edit.map(|edit| edit.payload),
            headers = edit.map(|edit| edit.headers)
        );
        let outcome: Option<(i64, String)> = self.optional(call).await?;
        Ok(outcome.map_or(QueuedLetter::Gone, |(_, word)| {
            QueuedLetter::of_outcome(&word)
        }))
    }

    /// The procedure commits by itself, so a dry run cannot call it.
    pub(super) async fn would_queue_letter(
        &self,
        id: i64,
    ) -> Result<QueuedLetter, InboxAdminError> {
        let query = sql!(
            "select (select count(*) from outbox_inbox_queue q where q.consumer = d.consumer) \
               from outbox_inbox_dead d where d.id = {id}",
            id
        );
        Ok(match self.optional(query).await? {
            Some(true) => QueuedLetter::Queued,
            Some(false) => QueuedLetter::NeedsBroker,
            None => QueuedLetter::Gone,
        })
    }

    /// Lets the key of a deleted letter continue now. Otherwise the consumer finds that out later.
    pub(super) async fn release_key(
        &self,
        consumer: &str,
        id: Uuid,
    ) -> Result<(), InboxAdminError> {
        let call = sql!(
            "call outbox_inbox_release({consumer}, {id}, null)",
            consumer,
            id = id.simple().to_string()
        );
        if_usable(self.pool.rows(call).await).map(drop)
    }
}
