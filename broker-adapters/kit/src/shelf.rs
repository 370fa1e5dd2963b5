//! Looking at what a broker keeps, without its consumers noticing.
//!
//! Topics are those of the outbox: where their messages lie is told by the destination's [`Naming`]. Each place is read
//! to where it ended when somebody asked for it, one after the other, so that only one is open at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex as StdMutex, MutexGuard, OnceLock, PoisonError};

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{
    Absence, Pending, Record, Source, SourceError, Stretch, TopicPartition, TopicPattern,
};
use tokio::sync::Mutex;

use crate::{ConnectError, Naming};

/// How far the clocks of a store and of a broker may be apart: what was removed may have been enqueued so much later than
/// the broker's own time says.
pub(crate) const CLOCKS_APART: TimeDelta = TimeDelta::seconds(10);

/// A seek aims this long before the window, because it goes by another clock than the store's.
const SEEK_MARGIN: TimeDelta = TimeDelta::minutes(10);

/// Returns the time of storage from which to read the messages that were enqueued from `since` on.
pub fn seek_time(since: DateTime<Utc>) -> DateTime<Utc> {
    since.max(DateTime::UNIX_EPOCH + SEEK_MARGIN) - SEEK_MARGIN
}

/// Returns the latest that `time` can be on another machine's clock.
pub fn with_clock_skew(time: DateTime<Utc>) -> DateTime<Utc> {
    time + CLOCKS_APART
}

/// Returns whether the time or the id of `record` says that it was enqueued at or after `since`. If
/// it was stored before the [`seek_time`], a clock was slow, and a seek cannot be trusted.
pub fn is_enqueued_since(record: &Record, since: DateTime<Utc>) -> bool {
    let made = record.id.and_then(|id| id.get_timestamp());
    record.timestamp >= since
        || made.is_some_and(|made| made.to_unix().0 >= since.timestamp().max(0).unsigned_abs())
}

/// A broker that keeps messages whoever reads them.
#[async_trait]
pub trait Shelf: Send + Sync {
    /// Looks for the place `name`: a topic, a subject, a stream. It is read later, to where it ends now.
    ///
    /// # Errors
    /// Also when there is none: it is asked only for places that should have messages.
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

/// One place while it is being read.
#[async_trait]
pub trait Look: Send {
    /// What comes next: at most about `max_bytes`. Waits a moment where nothing is there yet, and an error says why that
    /// would take too long. Whatever the server keeps for this look is gone with the last page.
    async fn next(&mut self, max_bytes: usize) -> Result<Page, SourceError>;

    /// Like [`outbox_core::Ledger::explain`], after the last page.
    fn explain(&mut self, message: &Pending) -> Absence {
        let _ = message;
        Absence::Undecided
    }
}

/// Messages that follow each other in one place.
#[derive(Debug, Default)]
pub struct Page {
    /// Their offsets say nothing.
    pub records: Vec<Record>,
    /// What was stored before this time may have been on this page or an earlier one, and have been removed since. `None`:
    /// nothing was removed.
    pub whole_since: Option<DateTime<Utc>>,
    /// Whether the place ended here.
    pub ended: bool,
}

/// The [`Source`] of those who only look.
pub struct ShelfSource<S> {
    shelf: S,
    naming: Naming,
    /// Places that have not ended, by name.
    open: Mutex<BTreeMap<String, Box<dyn Look>>>,
    /// Places that have ended, and of which something was removed.
    pruned: StdMutex<BTreeMap<String, Box<dyn Look>>>,
    /// Older messages need not be read.
    since: OnceLock<DateTime<Utc>>,
    /// Since when the places are whole of which something was removed.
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
    /// Each place is a partition, also one that several topics share.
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
            // Not yet: it is another one's turn.
            return Ok(Stretch::new(offset, Vec::new()));
        };
        let page = first.get_mut().next(max_bytes).await?;
        if let Some(since) = page.whole_since {
            let since = since + CLOCKS_APART;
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

    /// There is always something, until everything has ended.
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
