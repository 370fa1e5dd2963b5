//! What a consumer has applied, as a ledger: first its inbox, by id, then its dead letters,
//! and then the messages whose letters were forgotten.

use std::ops::RangeInclusive;
use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{
    Absence, DeadLetterFilter, InboxAdmin, InboxAdminError, Ledger, LedgerError, Pending, Sighting,
};
use outbox_reconcile::limits::{MARGIN, PAGE_ROWS};
use uuid::Uuid;

use crate::{Error, ErrorKind};

/// SQLite's inbox rounds times down to this.
const RESOLUTION: TimeDelta = TimeDelta::milliseconds(1);

/// One consumer of an inbox, as a [`Ledger`].
pub struct Applied {
    inbox: Arc<dyn InboxAdmin>,
    consumer: String,
    since: DateTime<Utc>,
    /// The last id that was read; `None` when all were.
    after: Option<Uuid>,
    /// The last dead letter that was read.
    letter: i64,
    /// The last forgotten message that was read.
    forgotten: Uuid,
    /// The first that was applied of what was read.
    oldest: Option<DateTime<Utc>>,
    /// What is older may have been pruned; known behind the last page.
    held_since: Option<DateTime<Utc>>,
    /// Everything that was applied up to this time is pruned; known behind the last page.
    pruned_up_to: Option<DateTime<Utc>>,
    /// The ids that must be read. `None`: all.
    wanted: Option<RangeInclusive<Uuid>>,
    skipped: Vec<RangeInclusive<Uuid>>,
}

/// Returns a ledger for each consumer in `wanted`, or for every consumer if `wanted` is empty.
///
/// # Errors
/// [`Error::NoConsumer`] or [`Error::UnknownConsumer`].
pub async fn consumers(
    inbox: Arc<dyn InboxAdmin>,
    wanted: &[String],
) -> Result<Vec<Applied>, Error> {
    let there = inbox.consumers().await?;
    let wanted = match (wanted, there.is_empty()) {
        ([], false) => there,
        ([], true) => return Err(Error::NoConsumer),
        // One that was restored from before its first message has nothing, and misses everything.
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
    let consumer = |consumer| Applied {
        inbox: inbox.clone(),
        consumer,
        since: DateTime::UNIX_EPOCH,
        after: Some(Uuid::nil()),
        letter: 0,
        forgotten: Uuid::nil(),
        oldest: None,
        held_since: None,
        pruned_up_to: None,
        wanted: None,
        skipped: Vec::new(),
    };
    Ok(wanted.into_iter().map(consumer).collect())
}

impl Applied {
    /// What the report calls it.
    pub fn name(&self) -> String {
        format!("consumer {}", self.consumer)
    }

    /// Only what may belong to messages created since then: clocks differ.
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
    }

    /// Finds out what was pruned. Called after ids are read, or what was pruned meanwhile would count
    /// as missing.
    async fn look_back(&mut self) -> Result<(), Error> {
        let reaches_back = self.inbox.reaches_back(&self.consumer, self.since).await?;
        let first = (!reaches_back).then(|| self.oldest.unwrap_or_else(Utc::now));
        let pruned = self.inbox.pruned_up_to(&self.consumer).await?;
        let pruned = pruned.filter(|up_to| *up_to >= self.since);
        // Clocks differ.
        self.held_since = first.max(pruned.map(|up_to| up_to + MARGIN));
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
        loop {
            let filter = DeadLetterFilter {
                consumer: Some(self.consumer.clone()),
                applied_since: false,
                after: self.letter,
                limit: PAGE_ROWS,
            };
            let letters = self.inbox.dead_letters(&filter).await?;
            let Some(last) = letters.last() else {
                return self.forgotten().await;
            };
            self.letter = last.id;
            let page: Vec<_> = letters.iter().filter_map(Sighting::of_letter).collect();
            if !page.is_empty() {
                return Ok(page);
            }
        }
    }

    /// They count as dead. As missing messages they would be resent, and then applied.
    async fn forgotten(&mut self) -> Result<Vec<Sighting>, Error> {
        let ids = self
            .inbox
            .forgotten(&self.consumer, self.forgotten, PAGE_ROWS);
        let ids = match ids.await {
            // An older inbox does not record them, and an older grant does not show them.
            Err(InboxAdminError::Missing(_) | InboxAdminError::Denied(_)) => Vec::new(),
            ids => ids?,
        };
        self.forgotten = ids.last().copied().unwrap_or(self.forgotten);
        let dead = |id| Sighting {
            id,
            arrived_at: None,
            dead: true,
        };
        Ok(ids.into_iter().map(dead).collect())
    }
}

#[async_trait]
impl Ledger for Applied {
    async fn page(&mut self) -> Result<Vec<Sighting>, LedgerError> {
        if let Some(after) = self.after {
            let page = self.applied(after).await.map_err(failed)?;
            if !page.is_empty() {
                return Ok(page);
            }
        }
        let letters = self.dead().await.map_err(failed)?;
        if letters.is_empty() {
            self.look_back().await.map_err(failed)?;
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
            _ => Absence::Undecided,
        }
    }

    fn skipped(&self) -> Vec<RangeInclusive<Uuid>> {
        self.skipped.clone()
    }

    async fn find(&mut self, ids: &[Uuid]) -> Result<Vec<Sighting>, LedgerError> {
        let found = self.inbox.applied_among(&self.consumer, ids).await;
        let found = found.map_err(|error| failed(error.into()))?;
        self.saw(&found);
        if found.len() < ids.len() {
            self.look_back().await.map_err(failed)?;
        }
        Ok(found)
    }
}

fn failed(error: Error) -> LedgerError {
    let text = error.to_string();
    match error.kind() {
        ErrorKind::Unavailable => LedgerError::Outage(text),
        ErrorKind::Rejected | ErrorKind::Schema => LedgerError::Refused(text),
        _ => LedgerError::Unreadable(text),
    }
}
