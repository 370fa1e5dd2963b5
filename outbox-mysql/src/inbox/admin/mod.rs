//! The operator's port to an inbox, over a consumer's pool or a store's.

mod connections;
mod consumers;
mod erase;
mod messages;
mod queue;
mod repair;

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::consumer_reports::{ProgressRow, RunRow};
use outbox_core::inbox_rows::QueueCache;
use outbox_core::{
    AppendRecord, ConsumerFailures, ConsumerHealth, ConsumerMessage, ConsumerOverview,
    ConsumerQueue, ConsumerStatus, DeadLetter, DeadLetterContent, DeadLetterFilter, Erasure,
    InboxAdmin, InboxAdminError, InboxQuery, InboxSelection, LetterEdit, QueuedLetter, Sighting,
    StoreError, Subjects,
};
use sqlx::mysql::MySqlRow;
use uuid::Uuid;

use super::MySqlInbox;
use crate::sql::row::{Columns, get};
use crate::sql::{Sql, sql};

pub use connections::Connections;

const LETTER: Sql = Sql::fixed(
    "d.id, d.consumer, nullif(d.message_id, ''), d.topic, d.record_partition, d.record_offset, \
     d.attempts, d.error, d.dead_at",
);

/// Ids that one call of `outbox_prune_inbox` deletes.
const PRUNE_ROWS: u64 = 10_000;

impl<P: Connections> MySqlInbox<P> {
    async fn map<T>(
        &self,
        sql: Sql,
        read: fn(&MySqlRow) -> Result<T, StoreError>,
    ) -> Result<Vec<T>, InboxAdminError> {
        let rows = self.pool.rows(sql).await?;
        let all: Result<Vec<T>, _> = rows.iter().map(read).collect();
        all.map_err(|error| InboxAdminError::Other(error.into()))
    }

    async fn optional<T: Columns>(&self, sql: Sql) -> Result<Option<T>, InboxAdminError> {
        Ok(self.map(sql, T::read).await?.pop())
    }
}

#[async_trait]
#[outbox_macros::outline]
impl<P: Connections> InboxAdmin for MySqlInbox<P> {
    async fn dead_letters(
        &self,
        filter: &DeadLetterFilter,
    ) -> Result<Vec<DeadLetter>, InboxAdminError> {
        let query = sql!(
            "select {LETTER} from outbox_inbox_dead d \
              where ({consumer} is null or d.consumer = {consumer}) and d.id > {after} \
                and ({applied} or (select count(*) from outbox_inbox i \
                      where i.consumer = d.consumer and i.message_id = d.message_id) = 0) \
              order by d.id limit {limit}",
            LETTER,
            consumer = filter.consumer,
            after = filter.after,
            applied = filter.applied_since,
            limit = filter.limit
        );
        self.map(query, letter).await
    }

    async fn dead_letters_of(
        &self,
        consumer: &str,
        id: Uuid,
    ) -> Result<Vec<DeadLetter>, InboxAdminError> {
        let query = sql!(
            "select {LETTER} from outbox_inbox_dead d \
              where d.consumer = {consumer} and d.message_id = {id} order by d.id",
            LETTER,
            consumer,
            id
        );
        self.map(query, letter).await
    }

    async fn dead_letter_content(
        &self,
        id: i64,
    ) -> Result<Option<DeadLetterContent>, InboxAdminError> {
        let query = sql!(
            "select {LETTER}, d.record_key, d.content_type, d.headers, d.payload \
               from outbox_inbox_dead d where d.id = {id}",
            LETTER,
            id
        );
        let found = self.map(query, |row| {
            Ok(DeadLetterContent {
                letter: letter(row)?,
                key: get(row, 9)?,
                content_type: get(row, 10)?,
                headers: get(row, 11)?,
                payload: get(row, 12)?,
            })
        });
        Ok(found.await?.pop())
    }

    async fn remove_dead_letter(&self, id: i64) -> Result<bool, InboxAdminError> {
        let owner = sql!(
            "select consumer, nullif(message_id, '') from outbox_inbox_dead where id = {id}",
            id
        );
        let owner: Option<(String, Option<Uuid>)> = self.optional(owner).await?;
        let delete = sql!(
            "delete from outbox_inbox_dead where id = {id}; select row_count() > 0",
            id
        );
        let is_removed = self.optional(delete).await?.unwrap_or(false);
        if let Some((consumer, Some(message))) = owner {
            self.release_key(&consumer, message).await?;
        }
        Ok(is_removed)
    }

    async fn redrive(
        &self,
        id: i64,
        edit: Option<LetterEdit<'_>>,
        dry_run: bool,
    ) -> Result<QueuedLetter, InboxAdminError> {
        let outcome = match dry_run {
            true => self.would_queue_letter(id).await,
            false => self.queue_letter(id, edit).await,
        };
        Ok(queue::if_usable(outcome)?.unwrap_or(QueuedLetter::NeedsBroker))
    }

    async fn queues(&self) -> Result<Vec<ConsumerQueue>, InboxAdminError> {
        self.read_queues().await
    }

    fn for_one_observation(&self) -> Option<Box<dyn InboxAdmin + '_>> {
        let mut inbox = self.clone();
        inbox.queues = QueueCache::enabled();
        Some(Box::new(inbox))
    }

    async fn queued_among(
        &self,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<Vec<Uuid>, InboxAdminError> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let query = sql!(
            "select message_id from outbox_inbox_deferred \
              where consumer = {consumer} and message_id in ({ids}) and not blocked",
            consumer,
            ids = Sql::list(ids)
        );
        self.map(query, |row| get(row, 0)).await
    }

    async fn blockers(&self) -> Vec<outbox_core::Blocker> {
        self.pool.blockers().await
    }

    async fn runs(&self, consumer: &str) -> Result<Vec<RunRow>, InboxAdminError> {
        self.read_runs(consumer).await
    }

    async fn progress(&self, consumer: &str) -> Result<Vec<ProgressRow>, InboxAdminError> {
        self.read_progress(consumer).await
    }

    async fn overview(&self) -> Result<Vec<ConsumerOverview>, InboxAdminError> {
        self.read_overview().await
    }

    async fn messages(
        &self,
        consumer: &str,
        query: InboxQuery<'_>,
    ) -> Result<Vec<ConsumerMessage>, InboxAdminError> {
        self.read_messages(consumer, query).await
    }

    async fn landmark(
        &self,
        consumer: &str,
        known: Option<&Sighting>,
    ) -> Result<(bool, Option<Sighting>), InboxAdminError> {
        self.read_landmark(consumer, known).await
    }

    async fn rerun(
        &self,
        consumer: &str,
        records: &[AppendRecord],
    ) -> Result<Vec<Uuid>, InboxAdminError> {
        self.queue_again(consumer, records).await
    }

    async fn retry_now(&self, consumer: &str, ids: &[Uuid]) -> Result<Vec<Uuid>, InboxAdminError> {
        let call = sql!(
            "call outbox_inbox_retry_now({consumer}, {ids})",
            consumer,
            ids = repair::digits(ids)
        );
        self.repair(call).await
    }

    async fn discard_queued(
        &self,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<Vec<Uuid>, InboxAdminError> {
        let call = sql!(
            "call outbox_inbox_discard({consumer}, {ids})",
            consumer,
            ids = repair::digits(ids)
        );
        self.repair(call).await
    }

    async fn set_paused(&self, consumer: &str, paused: bool) -> Result<bool, InboxAdminError> {
        let call = sql!(
            "call outbox_inbox_set_paused({consumer}, {paused})",
            consumer,
            paused
        );
        Ok(self.repair(call).await?.contains(&true))
    }

    async fn rename(&self, old: &str, new: &str, dry_run: bool) -> Result<u64, InboxAdminError> {
        let call = sql!(
            "call outbox_inbox_rename({old}, {new}, {dry_run})",
            old,
            new,
            dry_run
        );
        Ok(self.repair::<u64>(call).await?.into_iter().sum())
    }

    async fn prune(&self, age: Duration) -> Result<u64, InboxAdminError> {
        let seconds = age.max(Duration::from_micros(1)).as_secs_f64();
        let mut pruned = 0;
        for consumer in self.consumers().await? {
            let call = sql!(
                "call outbox_prune_inbox({consumer}, {seconds}, {PRUNE_ROWS})",
                consumer,
                seconds,
                PRUNE_ROWS
            );
            loop {
                let deleted: u64 = self.optional(call.clone()).await?.unwrap_or(0);
                pruned += deleted;
                if deleted < PRUNE_ROWS {
                    break;
                }
            }
        }
        Ok(pruned)
    }

    async fn standings(&self) -> Result<Vec<ConsumerStatus>, InboxAdminError> {
        self.read_standings().await
    }

    async fn unapplied_enqueue_times(
        &self,
    ) -> Result<Vec<(String, DateTime<Utc>)>, InboxAdminError> {
        self.enqueue_times().await
    }

    async fn consumer_health(&self) -> Result<Vec<ConsumerHealth>, InboxAdminError> {
        self.read_health().await
    }

    async fn failures(&self) -> Result<Vec<ConsumerFailures>, InboxAdminError> {
        self.count_failures().await
    }

    async fn forgotten(
        &self,
        consumer: &str,
        after: Uuid,
        limit: u32,
    ) -> Result<Vec<Uuid>, InboxAdminError> {
        let query = sql!(
            "select distinct f.message_id from outbox_inbox_final f \
              where f.consumer = {consumer} and f.message_id > {after} \
                and (select count(*) from outbox_inbox i \
                      where i.consumer = f.consumer and i.message_id = f.message_id) = 0 \
                and (select count(d.id) from outbox_inbox_dead d \
                      where d.consumer = f.consumer and d.message_id = f.message_id) = 0 \
              order by f.message_id limit {limit}",
            consumer,
            after,
            limit
        );
        self.map(query, |row| get(row, 0)).await
    }

    /// Steps from one consumer to the next, because the inbox has a row for each message.
    async fn consumers(&self) -> Result<Vec<String>, InboxAdminError> {
        let mut names = self
            .map(
                sql!("select distinct consumer from outbox_inbox_dead"),
                String::read,
            )
            .await?;
        let mut last = Vec::new();
        loop {
            let next = sql!(
                "select consumer from outbox_inbox where consumer > {last} order by consumer limit 1",
                last = last[..]
            );
            let Some(name) = self.optional::<Vec<u8>>(next).await? else {
                break;
            };
            names.push(String::from_utf8_lossy(&name).into_owned());
            last = name;
        }
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    async fn applied(
        &self,
        consumer: &str,
        since: DateTime<Utc>,
        after: Uuid,
        limit: u32,
    ) -> Result<Vec<Sighting>, InboxAdminError> {
        let query = sql!(
            "select message_id, accepted_at from outbox_inbox \
              where consumer = {consumer} and message_id > {after} and accepted_at >= {since} \
              order by message_id limit {limit}",
            consumer,
            after,
            since,
            limit
        );
        self.map(query, sighting).await
    }

    async fn applied_among(
        &self,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<Vec<Sighting>, InboxAdminError> {
        let query = sql!(
            "select message_id, accepted_at from outbox_inbox \
              where consumer = {consumer} and message_id in ({ids})",
            consumer,
            ids = crate::sql::Sql::list(ids)
        );
        self.map(query, sighting).await
    }

    async fn reaches_back(
        &self,
        consumer: &str,
        time: DateTime<Utc>,
    ) -> Result<bool, InboxAdminError> {
        let query = sql!(
            "select true from outbox_inbox where consumer = {consumer} and accepted_at < {time} limit 1",
            consumer,
            time
        );
        Ok(self.optional(query).await?.unwrap_or(false))
    }

    async fn pruned_up_to(&self, consumer: &str) -> Result<Option<DateTime<Utc>>, InboxAdminError> {
        self.optional(sql!(
            "select up_to from outbox_inbox_pruned where consumer = {consumer}",
            consumer
        ))
        .await
    }

    async fn erase(&self, subjects: &Subjects, dry_run: bool) -> Result<u64, InboxAdminError> {
        let selection = InboxSelection::new(subjects);
        let selection = selection.map_err(|error| InboxAdminError::Other(error.into()))?;
        let found = self.erase_selected(&selection, dry_run).await?;
        Ok(found.erased.dead_letters)
    }

    async fn erase_selected(
        &self,
        selection: &InboxSelection<'_>,
        dry_run: bool,
    ) -> Result<Erasure, InboxAdminError> {
        crate::inbox::admin::erase::erase(&self.pool, selection, dry_run).await
    }
}

fn sighting(row: &MySqlRow) -> Result<Sighting, StoreError> {
    Ok(Sighting {
        id: get(row, 0)?,
        arrived_at: get(row, 1)?,
        dead: false,
    })
}

fn letter(row: &MySqlRow) -> Result<DeadLetter, StoreError> {
    Ok(DeadLetter {
        id: get(row, 0)?,
        consumer: get(row, 1)?,
        message_id: get(row, 2)?,
        topic: get(row, 3)?,
        partition: get(row, 4)?,
        offset: get(row, 5)?,
        attempts: get(row, 6)?,
        error: get(row, 7)?,
        dead_at: get(row, 8)?,
    })
}
