//! What a consumer has applied, as a ledger: first its inbox, by id, then its dead letters,
//! and then the messages whose letters were forgotten. Its queue is asked about the absent ones.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::consumer_reports::LetterRow;
use outbox_core::{
    Absence, ConsumerQueue, InboxAdmin, InboxAdminError, Ledger, LedgerError, Pending, Sighting,
};
use outbox_reconcile::limits::{MARGIN, PAGE_ROWS};
use uuid::Uuid;

use crate::{Error, ErrorKind};

/// SQLite's inbox rounds times down to this.
const RESOLUTION: TimeDelta = TimeDelta::milliseconds(1);

/// One consumer of an inbox, as a [`Ledger`].
pub struct Applied {
    pub(super) inbox: Arc<dyn InboxAdmin>,
    pub(super) consumer: String,
    since: DateTime<Utc>,
    /// The last id that was read; `None` when all were.
    after: Option<Uuid>,
    /// The last dead letter that was read.
    letter: i64,
    /// The last forgotten message that was read.
    forgotten: Uuid,
    /// The earliest apply time among the ids that were read.
    oldest: Option<DateTime<Utc>>,
    /// What is older may have been pruned; known after the last page.
    held_since: Option<DateTime<Utc>>,
    /// A recorded prune may have reached the messages before this time; known after the last page.
    pruning_reaches: Option<DateTime<Utc>>,
    /// Everything that was applied up to this time is pruned; known after the last page.
    pruned_up_to: Option<DateTime<Utc>>,
    /// The consumer has pruned, or has a message from before the window; known after the last page.
    has_history: bool,
    /// The ids that must be read. `None`: all.
    wanted: Option<RangeInclusive<Uuid>>,
    skipped: Vec<RangeInclusive<Uuid>>,
    /// Its queue, if that had messages or a destination before the first page.
    queue: Option<ConsumerQueue>,
    /// The messages that became dead letters after the last page.
    died_since: HashMap<Uuid, Sighting>,
}

/// Returns a ledger for each consumer in `wanted`, or for every consumer if `wanted` is empty.
///
/// # Errors
/// [`Error::NoConsumer`] or [`Error::UnknownConsumer`].
pub async fn consumers(
    inbox: Arc<dyn InboxAdmin>,
    wanted: &[String],
) -> Result<Vec<Applied>, Error> {
    let mut there = inbox.consumers().await?;
    // One that has only a queue so far is compared only if it is named, or if there is no other.
    if there.is_empty() || wanted.iter().any(|name| !there.contains(name)) {
        there.extend(inbox.queues().await?.into_iter().map(|q| q.consumer));
        there.sort_unstable();
        there.dedup();
    }
    let wanted = match (wanted, there.is_empty()) {
        ([], false) => there,
        ([], true) => return Err(Error::NoConsumer),
        // An inbox that was restored from before its first message is empty, and misses everything.
        (wanted, true) => wanted.to_vec(),
        (wanted, false) => {
            // A mistyped name would read as if all was lost.
            if let Some(unknown) = wanted.iter().find(|name| !there.contains(name)) {
                return Err(Error::UnknownConsumer {
                    name: unknown.clone(),
                    known: there,
                });
            }
            wanted.to_vec()
        }
    };
    let consumer = |consumer| Applied::new(inbox.clone(), consumer);
    Ok(wanted.into_iter().map(consumer).collect())
}

impl Applied {
    pub(super) fn new(inbox: Arc<dyn InboxAdmin>, consumer: String) -> Self {
        Self {
            inbox,
            consumer,
            since: DateTime::UNIX_EPOCH,
            after: Some(Uuid::nil()),
            letter: 0,
            forgotten: Uuid::nil(),
            oldest: None,
            held_since: None,
            pruning_reaches: None,
            pruned_up_to: None,
            has_history: false,
            wanted: None,
            skipped: Vec::new(),
            queue: None,
            died_since: HashMap::new(),
        }
    }

    /// Returns its name in the report.
    pub fn name(&self) -> String {
        format!("consumer {}", self.consumer)
    }

    /// Returns its inbox and the consumer's name.
    #[doc(hidden)]
    pub fn source(&self) -> (Arc<dyn InboxAdmin>, String) {
        (self.inbox.clone(), self.consumer.clone())
    }

    /// Limits the read to messages created since then, with a margin for clock skew.
    pub fn since(&mut self, since: DateTime<Utc>) {
        self.since = since - MARGIN;
    }

    /// Reads only about one page beside the UUIDv7 ids of this window. An inbox has no index on
    /// time, so its other ids are then [looked up](Ledger::find).
    pub(super) fn seek(&mut self, (since, until): (DateTime<Utc>, DateTime<Utc>)) {
        let first_at = |time: DateTime<Utc>| {
            Uuid::from_u128(u128::from(time.timestamp_millis().max(0).unsigned_abs()) << 80)
        };
        self.wanted = Some(first_at(since - MARGIN)..=first_at(until + MARGIN));
    }

    async fn applied(&mut self, after: Uuid) -> Result<Vec<Sighting>, Error> {
        // With a condition on time, one page could scan the whole inbox.
        let since = self
            .wanted
            .as_ref()
            .map_or(self.since, |_| DateTime::UNIX_EPOCH);
        let page = self.inbox.applied(&self.consumer, since, after, PAGE_ROWS);
        let page = page.await?;
        self.after = page.last().map(|last| last.id);
        if let Some((wanted, last)) = self.wanted.as_ref().zip(self.after) {
            let next = Uuid::from_u128(last.as_u128().saturating_add(1));
            if page.len() < PAGE_ROWS as usize {
                self.after = None;
            } else if last < *wanted.start() {
                self.skipped.push(next..=*wanted.start());
                self.after = Some(*wanted.start());
            } else if last > *wanted.end() {
                self.skipped.push(next..=Uuid::max());
                self.after = None;
            }
        }
        self.saw(&page);
        Ok(page)
    }

    fn saw(&mut self, page: &[Sighting]) {
        let times = page.iter().filter_map(|sighting| sighting.arrived_at);
        self.oldest = times.chain(self.oldest).min();
        // A new consumer that reads a backlog applies messages from before the window.
        let window = (self.since + MARGIN).timestamp().max(0).unsigned_abs();
        let mut enqueued = page.iter().filter_map(|seen| seen.id.get_timestamp());
        self.has_history |= enqueued.any(|at| at.to_unix().0 < window);
    }

    /// Finds out what was pruned. Called after ids are read, or what was pruned meanwhile would count
    /// as missing.
    async fn read_prune_state(&mut self) -> Result<(), Error> {
        let reaches_back = self.inbox.reaches_back(&self.consumer, self.since).await?;
        let first = (!reaches_back).then(|| self.oldest.unwrap_or_else(Utc::now));
        let pruned = self.inbox.pruned_up_to(&self.consumer).await?;
        self.has_history |= reaches_back || pruned.is_some();
        let pruned = pruned.filter(|up_to| *up_to >= self.since);
        // Clocks differ.
        self.pruning_reaches = pruned.map(|up_to| up_to + MARGIN);
        self.held_since = first.max(self.pruning_reaches);
        // Every deletion raises the cutoff, but only a complete prune leaves nothing older.
        if let Some(up_to) = pruned.filter(|_| pruned != self.pruned_up_to)
            && !reaches_back
            && !self.inbox.reaches_back(&self.consumer, up_to).await?
        {
            self.pruned_up_to = pruned;
        }
        Ok(())
    }

    async fn dead(&mut self) -> Result<Vec<Sighting>, Error> {
        let letters = self.letters().await?;
        match letters.is_empty() {
            true => self.forgotten().await,
            false => Ok(letters),
        }
    }

    /// Returns the next dead letters that have a message id.
    async fn letters(&mut self) -> Result<Vec<Sighting>, Error> {
        loop {
            let letters = self
                .inbox
                .letter_ids(&self.consumer, self.letter, PAGE_ROWS);
            let letters = letters.await?;
            let Some((last, ..)) = letters.last() else {
                return Ok(Vec::new());
            };
            self.letter = *last;
            let sighting = |(_, id, at): LetterRow| {
                Some(Sighting {
                    id: id?,
                    arrived_at: Some(at),
                    dead: true,
                })
            };
            let page: Vec<_> = letters.into_iter().filter_map(sighting).collect();
            if !page.is_empty() {
                return Ok(page);
            }
        }
    }

    /// They count as dead. As missing messages they would be resent, and then applied.
    async fn forgotten(&mut self) -> Result<Vec<Sighting>, Error> {
        loop {
            let ids = self
                .inbox
                .forgotten(&self.consumer, self.forgotten, PAGE_ROWS);
            let mut ids = match ids.await {
                // An older inbox does not record them, and an older grant does not show them.
                Err(InboxAdminError::Missing(_) | InboxAdminError::Denied(_)) => Vec::new(),
                ids => ids?,
            };
            let Some(last) = ids.last() else {
                return Ok(Vec::new());
            };
            self.forgotten = *last;
            // A redriven message has no letter either.
            let mut redriven = self.in_queue(&ids).await?;
            redriven.sort_unstable();
            ids.retain(|id| redriven.binary_search(id).is_err());
            let dead = |id| Sighting {
                id,
                arrived_at: None,
                dead: true,
            };
            if !ids.is_empty() {
                return Ok(ids.into_iter().map(dead).collect());
            }
        }
    }

    fn has_destination(&self) -> bool {
        self.queue.as_ref().is_some_and(|q| q.has_destination)
    }

    async fn in_queue(&self, ids: &[Uuid]) -> Result<Vec<Uuid>, Error> {
        let Some(queue) = &self.queue else {
            return Ok(Vec::new());
        };
        match self.inbox.queued_among(&self.consumer, ids).await {
            // An older grant does not show the messages that a broker's consumer has deferred.
            Err(InboxAdminError::Denied(_)) if !queue.has_destination => Ok(Vec::new()),
            queued => Ok(queued?),
        }
    }

    /// Returns the messages among `ids` that became dead letters after the last page.
    async fn died_among(&mut self, ids: &[Uuid]) -> Result<Vec<Sighting>, Error> {
        loop {
            let letters = self.letters().await?;
            if letters.is_empty() {
                let died = ids.iter().filter_map(|id| self.died_since.get(id));
                return Ok(died.cloned().collect());
            }
            let letters = letters.into_iter();
            self.died_since.extend(letters.map(|seen| (seen.id, seen)));
        }
    }
}

#[async_trait]
impl Ledger for Applied {
    async fn page(&mut self) -> Result<Vec<Sighting>, LedgerError> {
        if let Some(after) = self.after {
            if after.is_nil() {
                let queues = self.inbox.queues().await;
                let mut queues = queues.map_err(|error| failed(error.into()))?.into_iter();
                self.queue = queues.find(|queue| queue.consumer == self.consumer);
            }
            let page = self.applied(after).await.map_err(failed)?;
            if !page.is_empty() {
                return Ok(page);
            }
        }
        let letters = self.dead().await.map_err(failed)?;
        if letters.is_empty() {
            self.read_prune_state().await.map_err(failed)?;
        }
        Ok(letters)
    }

    fn held_since(&self, _topic: &str) -> Option<DateTime<Utc>> {
        self.held_since
    }

    fn explain(&self, message: &Pending) -> Absence {
        match self.pruned_up_to {
            Some(sent_by) if message.created_at < sent_by + RESOLUTION => {
                Absence::Pruned { sent_by }
            }
            _ if Some(message.created_at) < self.pruning_reaches => Absence::Undecided,
            _ if self.has_history => Absence::Missing,
            _ => Absence::BeforeFirst,
        }
    }

    fn skipped(&self) -> Vec<RangeInclusive<Uuid>> {
        self.skipped.clone()
    }

    async fn find(&mut self, ids: &[Uuid]) -> Result<Vec<Sighting>, LedgerError> {
        let mut found = self.died_among(ids).await.map_err(failed)?;
        let applied = self.inbox.applied_among(&self.consumer, ids).await;
        let applied = applied.map_err(|error| failed(error.into()))?;
        self.saw(&applied);
        if applied.len() < ids.len() {
            self.read_prune_state().await.map_err(failed)?;
        }
        found.retain(|dead| applied.iter().all(|seen| seen.id != dead.id));
        found.extend(applied);
        Ok(found)
    }

    fn has_queue(&self) -> bool {
        self.queue.is_some()
    }

    fn drops_expired(&self) -> bool {
        self.has_destination()
    }

    async fn queued(&mut self, ids: &[Uuid]) -> Result<Vec<Uuid>, LedgerError> {
        self.in_queue(ids).await.map_err(failed)
    }
}

pub(super) fn failed(error: Error) -> LedgerError {
    let text = error.to_string();
    match error.kind() {
        ErrorKind::Unavailable => LedgerError::Outage(text),
        ErrorKind::Rejected | ErrorKind::Schema => LedgerError::Refused(text),
        _ => LedgerError::Unreadable(text),
    }
}
