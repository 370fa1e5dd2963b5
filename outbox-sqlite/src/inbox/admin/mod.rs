//! The operator's port to the inbox: the methods of [`SqliteInbox`], with classified errors.

mod applied;
mod dead_letters;
pub(crate) mod erase;
mod messages;
mod prune;

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::consumer_reports::{ProgressRow, RunRow};
use outbox_core::{
    ConsumerMessage, ConsumerOverview, ConsumerStatus, DeadLetter, DeadLetterContent,
    DeadLetterFilter, Erasure, InboxAdmin, InboxAdminError, InboxError, InboxQuery, InboxSelection,
    Sighting, Subjects, inbox_rows,
};
use uuid::Uuid;

use super::SqliteInbox;
use crate::error::is_missing_table;
use erase::in_inbox;

#[async_trait]
#[outbox_macros::outline]
impl InboxAdmin for SqliteInbox {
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

    async fn runs(&self, consumer: &str) -> Result<Vec<RunRow>, InboxAdminError> {
        self.read_runs(consumer).await.map_err(classify)
    }

    async fn progress(&self, consumer: &str) -> Result<Vec<ProgressRow>, InboxAdminError> {
        self.read_progress(consumer).await.map_err(classify)
    }

    async fn overview(&self) -> Result<Vec<ConsumerOverview>, InboxAdminError> {
        let consumers = self.read_consumers().await.map_err(classify)?;
        let processes = self.read_processes().await.map_err(classify)?;
        inbox_rows::overview(self, Some(consumers), processes).await
    }

    async fn messages(
        &self,
        consumer: &str,
        query: InboxQuery<'_>,
    ) -> Result<Vec<ConsumerMessage>, InboxAdminError> {
        self.read_messages(consumer, query).await.map_err(classify)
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
        in_inbox(self, selection, dry_run).await.map_err(classify)
    }
}

/// SQLite has no privileges, so no error is [`InboxAdminError::Denied`].
fn classify(error: InboxError) -> InboxAdminError {
    let cause = match error {
        InboxError::Outage(cause) => return InboxAdminError::Outage(cause),
        InboxError::Other(cause) => cause,
    };
    match cause.downcast_ref() {
        Some(sqlx::Error::Database(error)) if is_missing_table(error.message()) => {
            InboxAdminError::Missing(cause)
        }
        _ => InboxAdminError::Other(cause),
    }
}
