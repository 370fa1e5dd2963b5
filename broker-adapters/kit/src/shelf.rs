//! Looking at all that a broker keeps, from the first message on, without its consumers noticing.
//!
//! Topics are those of the outbox: where their messages lie is told by the destination's [`Naming`]. Each place is read
//! to where it ended when somebody asked for it, one after the other, so that only one is open at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex as StdMutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{Record, Source, SourceError, Stretch, TopicPartition, TopicPattern};
use tokio::sync::Mutex;

use crate::{ConnectError, Naming};

/// How far the clocks of a store and of a broker may be apart: what was removed may have been enqueued so much later than
/// the broker's own time says.
const CLOCKS_APART: TimeDelta = TimeDelta::seconds(10);

/// A broker that keeps messages whoever reads them.
#[async_trait]
pub trait Shelf: Send + Sync {
    /// Looks for the place `name`: a topic, a subject, a stream. It is read later, to where it ends now.
    ///
    /// # Errors
    /// Also when there is none: it is asked only for places that should have messages.
    async fn look(&self, name: &str) -> Result<Box<dyn Look>, SourceError>;
}

/// One place while it is being read.
#[async_trait]
pub trait Look: Send {
    /// What comes next: at most about `max_bytes`. Waits a moment where nothing is there yet, and an error says why that
    /// would take too long. Whatever the server keeps for this look is gone with the last page.
    async fn next(&mut self, max_bytes: usize) -> Result<Page, SourceError>;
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
            whole_since: StdMutex::default(),
        })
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
            open.insert(name.clone(), self.shelf.look(name).await?);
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
            first.remove();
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
}
