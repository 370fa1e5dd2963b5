//! The operator's port to the inbox: the methods of [`PostgresInbox`], with classified errors.

mod applied;
mod dead_letters;
mod erase;
mod messages;
mod queue;
mod repair;
mod reports;

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::consumer_reports::{LetterRow, ProgressRow, RunRow};
use outbox_core::inbox_rows::QueueCache;
use outbox_core::{
    AppendRecord, ConsumerFailures, ConsumerHealth, ConsumerMessage, ConsumerOverview,
    ConsumerQueue, ConsumerStatus, DeadLetter, DeadLetterContent, DeadLetterFilter, Erasure,
    InboxAdmin, InboxAdminError, InboxError, InboxQuery, InboxSelection, LetterEdit, QueuedLetter,
    Sighting, Subjects,
};
use uuid::Uuid;

use super::{PostgresInbox, code};

#[async_trait]
#[outbox_macros::outline]
impl InboxAdmin for PostgresInbox {
    async fn dead_letters(
        &self,
        filter: &DeadLetterFilter,
    ) -> Result<Vec<DeadLetter>, InboxAdminError> {
        Self::dead_letters(self, filter).await.map_err(classify)
    }

    async fn dead_letters_of(
        &self,
        consumer: &str,
        id: Uuid,
    ) -> Result<Vec<DeadLetter>, InboxAdminError> {
        self.letters_of(consumer, id).await.map_err(classify)
    }

    async fn dead_letter_content(
        &self,
        id: i64,
    ) -> Result<Option<DeadLetterContent>, InboxAdminError> {
        Self::dead_letter_content(self, id).await.map_err(classify)
    }

    async fn remove_dead_letter(&self, id: i64) -> Result<bool, InboxAdminError> {
        Self::remove_dead_letter(self, id).await.map_err(classify)
    }

    async fn redrive(
        &self,
        id: i64,
        edit: Option<LetterEdit<'_>>,
        dry_run: bool,
    ) -> Result<QueuedLetter, InboxAdminError> {
        self.queue_letter(id, edit, dry_run).await.map_err(classify)
    }

    async fn queues(&self) -> Result<Vec<ConsumerQueue>, InboxAdminError> {
        self.read_queues().await.map_err(classify)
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
        self.find_queued(consumer, ids).await.map_err(classify)
    }

    async fn blockers(&self) -> Vec<outbox_core::Blocker> {
        match &self.store {
            Some(pool) => pool.blockers(self.schema()).await,
            None => Vec::new(),
        }
    }

    async fn overview(&self) -> Result<Vec<ConsumerOverview>, InboxAdminError> {
        self.read_overview().await
    }

    async fn runs(&self, consumer: &str) -> Result<Vec<RunRow>, InboxAdminError> {
        self.read_runs(consumer).await.map_err(classify)
    }

    async fn progress(&self, consumer: &str) -> Result<Vec<ProgressRow>, InboxAdminError> {
        self.read_progress(consumer).await.map_err(classify)
    }

    async fn letter_ids(
        &self,
        consumer: &str,
        after: i64,
        limit: u32,
    ) -> Result<Vec<LetterRow>, InboxAdminError> {
        let letters = self.read_letter_ids(consumer, after, limit);
        letters.await.map_err(classify)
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
        let call = self.admin_call(repair::RETRY_NOW).bind(consumer);
        self.repair(call.bind(ids)).await
    }

    async fn discard_queued(
        &self,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<Vec<Uuid>, InboxAdminError> {
        let call = self.admin_call(repair::DISCARD).bind(consumer);
        self.repair(call.bind(ids)).await
    }

    async fn set_paused(&self, consumer: &str, paused: bool) -> Result<bool, InboxAdminError> {
        let call = self.admin_call(repair::SET_PAUSED).bind(consumer);
        Ok(self.repair(call.bind(paused)).await?.contains(&true))
    }

    async fn rename(&self, old: &str, new: &str, dry_run: bool) -> Result<u64, InboxAdminError> {
        let call = self.admin_call(repair::RENAME).bind(old).bind(new);
        let applied = self.repair::<i64>(call.bind(dry_run)).await?;
        Ok(applied.into_iter().map(i64::unsigned_abs).sum())
    }

    async fn prune(&self, age: Duration) -> Result<u64, InboxAdminError> {
        Self::prune(self, age).await.map_err(classify)
    }

    async fn unapplied_enqueue_times(
        &self,
    ) -> Result<Vec<(String, chrono::DateTime<chrono::Utc>)>, InboxAdminError> {
        self.enqueue_times().await.map_err(classify)
    }

    async fn standings(&self) -> Result<Vec<ConsumerStatus>, InboxAdminError> {
        Self::standings(self).await.map_err(classify)
    }

    async fn consumer_health(&self) -> Result<Vec<ConsumerHealth>, InboxAdminError> {
        self.read_health().await.map_err(classify)
    }

    async fn failures(&self) -> Result<Vec<ConsumerFailures>, InboxAdminError> {
        self.count_failures().await.map_err(classify)
    }

    async fn forgotten(
        &self,
        consumer: &str,
        after: Uuid,
        limit: u32,
    ) -> Result<Vec<Uuid>, InboxAdminError> {
        let ids = self.forgotten_ids(consumer, after, limit).await;
        ids.map_err(classify)
    }

    async fn consumers(&self) -> Result<Vec<String>, InboxAdminError> {
        Self::consumers(self).await.map_err(classify)
    }

    async fn applied(
        &self,
        consumer: &str,
        since: DateTime<Utc>,
        after: Uuid,
        limit: u32,
    ) -> Result<Vec<Sighting>, InboxAdminError> {
        Self::applied(self, consumer, since, after, limit)
            .await
            .map_err(classify)
    }

    async fn applied_among(
        &self,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<Vec<Sighting>, InboxAdminError> {
        self.find_applied(consumer, ids).await.map_err(classify)
    }

    async fn reaches_back(
        &self,
        consumer: &str,
        time: DateTime<Utc>,
    ) -> Result<bool, InboxAdminError> {
        Self::reaches_back(self, consumer, time)
            .await
            .map_err(classify)
    }

    async fn pruned_up_to(&self, consumer: &str) -> Result<Option<DateTime<Utc>>, InboxAdminError> {
        Self::pruned_up_to(self, consumer).await.map_err(classify)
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
        erase::erase(self, selection, dry_run)
            .await
            .map_err(classify)
    }
}

/// The inbox's schema does not exist. Carried inside [`InboxError::Other`].
#[derive(Debug, thiserror::Error)]
#[error("schema {0:?} does not exist")]
pub(crate) struct NoSchema(pub String);

/// A missing privilege, with the SQL that grants it. Carried inside [`InboxError::Other`].
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoPrivilege(pub String);

/// Classifies by SQLSTATE, because the server's messages depend on `lc_messages`.
fn classify(error: InboxError) -> InboxAdminError {
    let cause = match error {
        InboxError::Outage(cause) => return InboxAdminError::Outage(cause),
        InboxError::Other(cause) => cause,
    };
    match cause.downcast_ref().and_then(code).as_deref() {
        // invalid_schema_name, undefined_table, undefined_column
        Some("3F000" | "42P01" | "42703") => InboxAdminError::Missing(cause),
        // insufficient_privilege
        Some("42501") => InboxAdminError::Denied(cause),
        _ if cause.is::<NoSchema>() => InboxAdminError::Missing(cause),
        _ if cause.is::<NoPrivilege>() => InboxAdminError::Denied(cause),
        _ => InboxAdminError::Other(cause),
    }
}
