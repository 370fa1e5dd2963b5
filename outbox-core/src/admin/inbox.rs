//! The contract of a consumer's inbox, as the operator sees it.

use std::error::Error as StdError;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use uuid::Uuid;

use crate::admin::{Erased, Erasure, InboxSelection, Sighting, Subjects};
use crate::broker::AppendRecord;
use crate::consumer::consumer_reports::{LetterRow, ProgressRow, RunRow};
use crate::consumer::{
    ConsumerFailures, ConsumerHealth, ConsumerMessage, ConsumerOverview, ConsumerQueue, DeadLetter,
    DeadLetterContent, DeadLetterFilter, InboxQuery, LetterEdit, QueuedLetter,
};
use crate::health::ConsumerStatus;

/// What operator tools do to an [`Inbox`](crate::Inbox). Every method is safe to call while
/// consumers are running.
#[async_trait]
pub trait InboxAdmin: Send + Sync {
    /// Returns the dead letters that match `filter`, by ascending id, without their content.
    async fn dead_letters(
        &self,
        filter: &DeadLetterFilter,
    ) -> Result<Vec<DeadLetter>, InboxAdminError>;

    /// Returns one dead letter with its key, headers and payload, or `None` if the id is unknown.
    async fn dead_letter_content(
        &self,
        id: i64,
    ) -> Result<Option<DeadLetterContent>, InboxAdminError>;

    /// Deletes a dead letter, releases the key that it blocks, and returns whether it existed. Ids
    /// are never reused, so this cannot delete a later failure of the same record.
    async fn remove_dead_letter(&self, id: i64) -> Result<bool, InboxAdminError>;

    /// Moves a dead letter into its consumer's queue, in one transaction. With `dry_run` it only
    /// returns what would happen. By default every letter needs a broker.
    async fn redrive(
        &self,
        id: i64,
        edit: Option<LetterEdit<'_>>,
        dry_run: bool,
    ) -> Result<QueuedLetter, InboxAdminError> {
        let _ = (id, edit, dry_run);
        Ok(QueuedLetter::NeedsBroker)
    }

    /// Returns the queues that have messages or a destination, by name. An inbox without queues,
    /// or a login that may not read their figures, returns none.
    async fn queues(&self) -> Result<Vec<ConsumerQueue>, InboxAdminError> {
        Ok(Vec::new())
    }

    /// Returns a handle that reads [`Self::queues`] only once, or `None` if that saves nothing.
    /// Most reads of a consumer's status need those figures, which are slow while many keys fail.
    #[doc(hidden)]
    fn for_one_observation(&self) -> Option<Box<dyn InboxAdmin + '_>> {
        None
    }

    /// Returns the messages among `ids` that wait in the queue of `consumer`, in any order.
    async fn queued_among(
        &self,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<Vec<Uuid>, InboxAdminError> {
        let _ = (consumer, ids);
        Ok(Vec::new())
    }

    /// Deletes the message ids that were accepted more than `age` ago, and the dead letters of
    /// those messages. Returns the number of ids. A pruned message is applied again if it is
    /// redelivered.
    async fn prune(&self, age: Duration) -> Result<u64, InboxAdminError>;

    /// Returns the progress that each consumer last reported, with the backlog in its queue:
    /// largest lag first, at most about 10,000.
    async fn standings(&self) -> Result<Vec<ConsumerStatus>, InboxAdminError>;

    /// Returns, with the consumer's name, when the oldest unapplied message of each process was
    /// enqueued, and the oldest deferred one. [`InboxAdmin::standings`] has the age of the earliest.
    async fn unapplied_enqueue_times(
        &self,
    ) -> Result<Vec<(String, DateTime<Utc>)>, InboxAdminError> {
        Ok(Vec::new())
    }

    /// Returns the consumers that have [problems](ConsumerHealth::problems), by name. An inbox that
    /// does not record them returns none.
    async fn consumer_health(&self) -> Result<Vec<ConsumerHealth>, InboxAdminError> {
        Ok(Vec::new())
    }

    /// Returns the consumers that have dead letters or deferred messages, by name. The default
    /// counts the first 10,000 dead letters.
    async fn failures(&self) -> Result<Vec<ConsumerFailures>, InboxAdminError> {
        let filter = DeadLetterFilter {
            limit: 10_000,
            ..DeadLetterFilter::default()
        };
        let letters = self.dead_letters(&filter).await?;
        Ok(ConsumerFailures::of_letters(letters))
    }

    /// Returns up to `limit` ids greater than `after`, ascending, of messages whose dead letters an
    /// operator deleted and that `consumer` has not applied since.
    async fn forgotten(
        &self,
        consumer: &str,
        after: Uuid,
        limit: u32,
    ) -> Result<Vec<Uuid>, InboxAdminError> {
        let _ = (consumer, after, limit);
        Ok(Vec::new())
    }

    /// Like [`Admin::blockers`](crate::Admin::blockers), in this database.
    async fn blockers(&self) -> Vec<crate::health::Blocker> {
        Vec::new()
    }

    /// Returns the names of the consumers that have applied or dead-lettered a message, sorted.
    async fn consumers(&self) -> Result<Vec<String>, InboxAdminError>;

    /// Returns up to `limit` messages that `consumer` applied at or after `since` and whose ids
    /// are greater than `after`, by ascending id.
    async fn applied(
        &self,
        consumer: &str,
        since: DateTime<Utc>,
        after: Uuid,
        limit: u32,
    ) -> Result<Vec<Sighting>, InboxAdminError>;

    /// Returns the messages among `ids` that `consumer` has applied, in any order. The default
    /// looks them up one by one.
    async fn applied_among(
        &self,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<Vec<Sighting>, InboxAdminError> {
        let mut found = Vec::new();
        for &id in ids {
            let before = Uuid::from_u128(id.as_u128().saturating_sub(1));
            let next = self.applied(consumer, DateTime::UNIX_EPOCH, before, 1);
            found.extend(next.await?.into_iter().filter(|next| next.id == id));
        }
        Ok(found)
    }

    /// Returns whether the inbox still holds an id that `consumer` applied before `time`.
    async fn reaches_back(
        &self,
        consumer: &str,
        time: DateTime<Utc>,
    ) -> Result<bool, InboxAdminError>;

    /// Returns the time up to which ids of `consumer` were pruned, or `None` if no prune is
    /// recorded.
    async fn pruned_up_to(&self, consumer: &str) -> Result<Option<DateTime<Utc>>, InboxAdminError>;

    /// Returns the dead letters that `consumer` has for the message `id`, by ascending id. The
    /// default reads all of the consumer's letters.
    async fn dead_letters_of(
        &self,
        consumer: &str,
        id: Uuid,
    ) -> Result<Vec<DeadLetter>, InboxAdminError> {
        let filter = DeadLetterFilter {
            consumer: Some(consumer.to_owned()),
            applied_since: true,
            after: 0,
            limit: u32::MAX,
        };
        let mut letters = self.dead_letters(&filter).await?;
        letters.retain(|letter| letter.message_id == Some(id));
        Ok(letters)
    }

    /// Returns whether `consumer` has applied the message `id` and the id is not yet pruned.
    async fn has_applied(&self, consumer: &str, id: Uuid) -> Result<bool, InboxAdminError> {
        let before = Uuid::from_u128(id.as_u128().saturating_sub(1));
        let next = self.applied(consumer, DateTime::UNIX_EPOCH, before, 1);
        Ok(next.await?.first().is_some_and(|next| next.id == id))
    }

    /// Deletes the dead letters and deferred messages of `subjects`, and returns their number. With
    /// `dry_run` it only counts them. The default fails.
    async fn erase(&self, subjects: &Subjects, dry_run: bool) -> Result<u64, InboxAdminError> {
        let _ = (subjects, dry_run);
        Err(InboxAdminError::Other(
            "this kind of inbox cannot erase".into(),
        ))
    }

    /// Deletes the rows that `selection` takes, and returns what was found. With `dry_run` it only
    /// counts. The default calls [`InboxAdmin::erase`], and reports every subject as matched.
    async fn erase_selected(
        &self,
        selection: &InboxSelection<'_>,
        dry_run: bool,
    ) -> Result<Erasure, InboxAdminError> {
        let erased = Erased {
            dead_letters: self.erase(selection.subjects(), dry_run).await?,
            ..Erased::default()
        };
        Ok(Erasure::counted(erased, selection.subjects()))
    }

    /// Returns every consumer that has a process, a destination, a pause or an unapplied message,
    /// by name. It counts up to a bound for each.
    async fn overview(&self) -> Result<Vec<ConsumerOverview>, InboxAdminError> {
        Ok(Vec::new())
    }

    /// Returns the runs of `consumer` that are still recorded, oldest first. An inbox that records
    /// none, or a login that may not read them, returns none.
    #[doc(hidden)]
    async fn runs(&self, consumer: &str) -> Result<Vec<RunRow>, InboxAdminError> {
        let _ = consumer;
        Ok(Vec::new())
    }

    /// Returns the last progress that each instance of `consumer` has reported, or none as
    /// [`Self::runs`] does.
    #[doc(hidden)]
    async fn progress(&self, consumer: &str) -> Result<Vec<ProgressRow>, InboxAdminError> {
        let _ = consumer;
        Ok(Vec::new())
    }

    /// Like [`Self::dead_letters`], for a login that may not read their errors.
    #[doc(hidden)]
    async fn letter_ids(
        &self,
        consumer: &str,
        after: i64,
        limit: u32,
    ) -> Result<Vec<LetterRow>, InboxAdminError> {
        let filter = DeadLetterFilter {
            consumer: Some(consumer.to_owned()),
            applied_since: false,
            after,
            limit,
        };
        let letters = self.dead_letters(&filter).await?.into_iter();
        Ok(letters.map(|l| (l.id, l.message_id, l.dead_at)).collect())
    }

    /// Returns the messages of `consumer` that `query` selects, without their payloads. The default
    /// fails.
    async fn messages(
        &self,
        consumer: &str,
        query: InboxQuery<'_>,
    ) -> Result<Vec<ConsumerMessage>, InboxAdminError> {
        let _ = (consumer, query);
        Err(no_queue("list a consumer's messages"))
    }

    /// Returns whether the inbox has lost `known`, which `consumer` had applied, and the message to
    /// pass next time. Pruning and repairs lose none.
    async fn landmark(
        &self,
        consumer: &str,
        known: Option<&Sighting>,
    ) -> Result<(bool, Option<Sighting>), InboxAdminError> {
        let _ = (consumer, known);
        Ok((false, None))
    }

    /// Makes the retrying and postponed messages among `ids` due now, and returns their ids. It
    /// skips a message that a handler's transaction holds. The default fails.
    async fn retry_now(&self, consumer: &str, ids: &[Uuid]) -> Result<Vec<Uuid>, InboxAdminError> {
        let _ = (consumer, ids);
        Err(no_queue("end a backoff"))
    }

    /// Deletes the queued messages among `ids`, lets their keys continue, and returns their ids.
    /// They then count as [forgotten](Self::forgotten). It skips dead messages, and one that a
    /// handler's transaction holds. The default fails.
    async fn discard_queued(
        &self,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<Vec<Uuid>, InboxAdminError> {
        let _ = (consumer, ids);
        Err(no_queue("discard a message that is not dead"))
    }

    /// Pauses or resumes a consumer, and returns whether that changed anything. The default fails.
    async fn set_paused(&self, consumer: &str, paused: bool) -> Result<bool, InboxAdminError> {
        let _ = (consumer, paused);
        Err(no_queue("pause or resume a consumer"))
    }

    /// Gives a consumer's applied ids, queue, dead letters and reports to the name `new`, atomically,
    /// and returns the number of those ids. It fails while either name runs, or if `new` has queued
    /// or dead messages. A dry run only checks and counts. The default fails.
    #[doc(hidden)]
    async fn rename(&self, old: &str, new: &str, dry_run: bool) -> Result<u64, InboxAdminError> {
        let _ = (old, new, dry_run);
        Err(no_queue("rename a consumer"))
    }

    /// Queues again those of `records` that `consumer` has applied, in order, and returns their ids.
    /// Each leaves the inbox and joins the queue atomically, and does not expire. The default fails.
    async fn rerun(
        &self,
        consumer: &str,
        records: &[AppendRecord],
    ) -> Result<Vec<Uuid>, InboxAdminError> {
        let _ = (consumer, records);
        Err(no_queue("run a message again"))
    }
}

fn no_queue(action: &str) -> InboxAdminError {
    let text = format!(
        "this kind of inbox has no queue, so it cannot {action}. Hint: keep the consumer's inbox \
         in PostgreSQL or MySQL"
    );
    InboxAdminError::Other(text.into())
}

/// Why an [`InboxAdmin`] operation failed. The text completes "failed to …".
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InboxAdminError {
    /// The database is unavailable. The same call may succeed later.
    #[error("reach the inbox: {0}")]
    Outage(#[source] Box<dyn StdError + Send + Sync>),
    /// The inbox's schema, or one of its tables or columns, does not exist.
    #[error("use the inbox: {0}")]
    Missing(#[source] Box<dyn StdError + Send + Sync>),
    /// The login lacks a privilege.
    #[error("use the inbox: {0}")]
    Denied(#[source] Box<dyn StdError + Send + Sync>),
    /// Any other error from the database.
    #[error("use the inbox: {0}")]
    Other(#[source] Box<dyn StdError + Send + Sync>),
}
