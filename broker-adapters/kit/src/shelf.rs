//! Reads a broker's retained messages without affecting its consumers.
//!
//! The destination's [`Naming`] maps the outbox's topics to targets. Each target is read up to the
//! end that it had when it was requested. Only one is read at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex as StdMutex, MutexGuard, OnceLock, PoisonError};

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{
    Absence, Pending, Record, Source, SourceError, Stretch, TopicPartition, TopicPattern,
};
use tokio::sync::Mutex;

use crate::{ConnectError, Naming};

/// The allowed clock skew between store and broker. A removed message may have been enqueued this
/// much later than the broker's timestamp.
pub(crate) const CLOCK_SKEW: TimeDelta = TimeDelta::seconds(10);

/// A seek aims this long before the window, because it goes by another clock than the store's.
const SEEK_MARGIN: TimeDelta = TimeDelta::minutes(10);

/// Returns the time of storage from which to read the messages that were enqueued from `since` on.
pub fn seek_time(since: DateTime<Utc>) -> DateTime<Utc> {
    since.max(DateTime::UNIX_EPOCH + SEEK_MARGIN) - SEEK_MARGIN
}

/// Returns the latest that `time` can be on another machine's clock.
pub fn with_clock_skew(time: DateTime<Utc>) -> DateTime<Utc> {
    time + CLOCK_SKEW
}

/// Returns whether the time or the id of `record` says that it was enqueued at or after `since`. If
/// it was stored before the [`seek_time`], a clock was slow, and a seek cannot be trusted.
pub fn is_enqueued_since(record: &Record, since: DateTime<Utc>) -> bool {
    let made = record.id.and_then(|id| id.get_timestamp());
    record.timestamp >= since
        || made.is_some_and(|made| made.to_unix().0 >= since.timestamp().max(0).unsigned_abs())
}

/// A broker that retains messages after they are read.
#[async_trait]
pub trait Shelf: Send + Sync {
    /// Finds the topic, subject or stream `name`. It is read later, up to its current end.
    ///
    /// # Errors
    /// Also if it does not exist, because only targets that should have messages are requested.
    async fn look(&self, name: &str) -> Result<Box<dyn Look>, SourceError>;

    /// Like [`Shelf::look`], but may leave out the messages that were enqueued before `since`.
    ///
    /// # Errors
    /// As [`Shelf::look`].
    async fn look_since(
        &self,
        name: &str,
        since: DateTime<Utc>,
    ) -> Result<Box<dyn Look>, SourceError> {
        let _ = since;
        self.look(name).await
    }
}

/// A scan of one target.
#[async_trait]
pub trait Look: Send {
    /// Returns the next page, of at most about `max_bytes`. Waits briefly for data, and fails if
    /// that would take too long. The last page releases the scan's state on the server.
    async fn next(&mut self, max_bytes: usize) -> Result<Page, SourceError>;

    /// Like [`outbox_core::Ledger::explain`], after the last page.
    fn explain(&mut self, message: &Pending) -> Absence {
        let _ = message;
        Absence::Undecided
    }
}

/// Consecutive messages of one target.
#[derive(Debug, Default)]
pub struct Page {
    /// The messages. Their offsets have no meaning.
    pub records: Vec<Record>,
    /// What was stored before this time may have been on this page or an earlier one, and have been
    /// removed since. `None`: nothing was removed.
    pub whole_since: Option<DateTime<Utc>>,
    /// Whether this is the last page.
    pub ended: bool,
}

/// A read-only [`Source`] over a [`Shelf`].
pub struct ShelfSource<S> {
    shelf: S,
    naming: Naming,
    /// The unfinished scans, by target.
    open: Mutex<BTreeMap<String, Box<dyn Look>>>,
    /// The finished scans of targets that have pruned messages.
    pruned: StdMutex<BTreeMap<String, Box<dyn Look>>>,
    /// Older messages need not be read.
    since: OnceLock<DateTime<Utc>>,
    /// For each pruned target, the time from which it is complete.
    whole_since: StdMutex<BTreeMap<String, DateTime<Utc>>>,
}

impl<S: Shelf> ShelfSource<S> {
    /// # Errors
    /// When `naming` does not say where all messages of a topic are.
    pub fn new(shelf: S, naming: &Naming) -> Result<Self, ConnectError> {
        if naming.parts_keys() {
            let problem = "cannot locate all messages of a topic, because this destination's name \
                           template contains {key}. Hint: compare with the consumers' inbox \
                           instead (--inbox)";
            return Err(ConnectError::Local(problem.into()));
        }
        if naming.parts_stores() {
            let problem = "cannot locate the messages of a topic, because this destination's name \
                           template contains {store}. Hint: select a store with --store NAME";
            return Err(ConnectError::Local(problem.into()));
        }
        Ok(Self {
            shelf,
            naming: naming.clone(),
            open: Mutex::default(),
            pruned: StdMutex::default(),
            since: OnceLock::new(),
            whole_since: StdMutex::default(),
        })
    }

    fn pruned(&self) -> MutexGuard<'_, BTreeMap<String, Box<dyn Look>>> {
        self.pruned.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn whole(&self) -> MutexGuard<'_, BTreeMap<String, DateTime<Utc>>> {
        self.whole_since
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl<S: Shelf> Source for ShelfSource<S> {
    /// Each target is one partition, even if several topics share it.
    async fn partitions(
        &self,
        topics: &[TopicPattern],
    ) -> Result<Vec<TopicPartition>, SourceError> {
        if let Some(pattern) = topics.iter().find(|topic| topic.as_str().contains('*')) {
            let text = format!(
                "expected a topic name, not the pattern {:?}",
                pattern.as_str()
            );
            return Err(SourceError::Permanent(text));
        }
        let names = topics
            .iter()
            .map(|topic| self.naming.name_of(topic.as_str()));
        let names: BTreeSet<String> = names.collect();
        let mut open = self.open.lock().await;
        open.clear();
        for name in &names {
            let look = match self.since.get() {
                Some(since) => self.shelf.look_since(name, *since).await?,
                None => self.shelf.look(name).await?,
            };
            open.insert(name.clone(), look);
        }
        let partition = |name: String| TopicPartition {
            topic: name.into(),
            partition: 0,
        };
        Ok(names.into_iter().map(partition).collect())
    }

    async fn committed(&self, _group: &str, _of: &TopicPartition) -> Result<i64, SourceError> {
        Ok(0)
    }

    async fn fetch(
        &self,
        from: &TopicPartition,
        offset: i64,
        max_bytes: usize,
    ) -> Result<Stretch, SourceError> {
        let mut open = self.open.lock().await;
        let Some(mut first) = open
            .first_entry()
            .filter(|first| **first.key() == *from.topic)
        else {
            // Another target is being read.
            return Ok(Stretch::new(offset, Vec::new()));
        };
        let page = first.get_mut().next(max_bytes).await?;
        if let Some(since) = page.whole_since {
            let since = since + CLOCK_SKEW;
            let mut whole = self.whole();
            let known = whole.entry(first.key().clone()).or_insert(since);
            *known = since.max(*known);
        }
        if page.ended {
            let (name, look) = first.remove_entry();
            if self.whole().contains_key(&name) {
                self.pruned().insert(name, look);
            }
        }
        let number = |(offset, record): (i64, Record)| Record {
            partition: from.clone(),
            offset,
            ..record
        };
        let records = (offset..).zip(page.records).map(number).collect();
        let mut stretch = Stretch::new(offset, records);
        stretch.ended = page.ended;
        Ok(stretch)
    }

    /// Data is always available until all scans have ended.
    async fn changed(&self) {}

    async fn commit(
        &self,
        _group: &str,
        _next: &[(TopicPartition, i64)],
    ) -> Result<(), SourceError> {
        Err(SourceError::Permanent(
            "a read-only source cannot commit offsets".to_owned(),
        ))
    }

    fn whole_since(&self, topic: &str) -> Option<DateTime<Utc>> {
        let whole = self.whole().get(&self.naming.name_of(topic)).copied();
        Some(whole.unwrap_or(DateTime::<Utc>::MIN_UTC))
    }

    fn skip_before(&self, since: DateTime<Utc>) {
        self.since.get_or_init(|| since);
    }

    fn explain(&self, message: &Pending) -> Absence {
        let mut pruned = self.pruned();
        let look = pruned.get_mut(&self.naming.name_of(&message.topic));
        look.map_or(Absence::Undecided, |look| look.explain(message))
    }
}
