//! Duplicate-proof publish: what a publisher has stored lately.
//!
//! A sequence number alone does not name a record: a store that was set back, or copied, gives its
//! numbers a second time, to other records. So each record also has its own id, and only one that
//! is the same in everything is a duplicate. The same number with another id means that two histories
//! publish under one name: nothing of them is stored, and somebody has to look.

mod memory;
mod runs;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::limits;
use memory::Memory;
pub(crate) use runs::{put_runs, take_runs};

/// Who appends, and which of its sequence numbers the records stand for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Publication {
    /// The publisher: an opaque name, at most [`limits::PUBLISHER_BYTES_MAX`] bytes.
    pub publisher: Arc<str>,
    /// A newer epoch shuts out older ones.
    pub epoch: i64,
    /// One for each record of the append, in any order; at most
    /// [`limits::PUBLISHER_RECORDS`].
    pub sequences: Vec<Sequence>,
    /// The last number that the publisher has given to a record, where it counts up and never back.
    /// One below a number that is stored was set back, and is refused.
    pub last_seq: Option<i64>,
}

/// The identity of a record at its publisher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sequence {
    /// Its number.
    pub seq: i64,
    /// How often it was asked for again: a raised number passes.
    pub redelivery: u32,
    /// What tells it from another record that was given the same number: a hash of the record's own
    /// id, the same whenever it is sent.
    pub id: u64,
}

impl Sequence {
    fn place(&self) -> (i64, u32) {
        (self.seq, self.redelivery)
    }
}

/// What one append adds to its publisher's memory: the very thing that goes into the WAL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PublisherUpdate {
    pub epoch: i64,
    /// Sorted by number and redelivery.
    pub stored: Vec<Sequence>,
}

/// What the log knows of one publisher.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Publisher {
    epoch: i64,
    /// The highest number that was ever stored.
    highest: i64,
    /// Where the WAL stood when it last appended: tells who has been idle for longest.
    used_at: u64,
    memory: Memory,
}

/// The form of a [`Publisher`] in a checkpoint.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PublisherRecord {
    pub id: Arc<str>,
    #[serde(flatten)]
    publisher: Publisher,
}

/// What a publication is, beside what is stored already.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Judgement {
    New,
    /// These, by their index, are stored.
    Duplicates(Vec<usize>),
    /// This number is stored, for a record that is not the publisher's.
    Forked(i64),
}

impl Default for Publisher {
    fn default() -> Self {
        Self {
            epoch: 0,
            highest: i64::MIN,
            used_at: 0,
            memory: Memory::default(),
        }
    }
}

impl Publisher {
    /// The newest epoch seen.
    pub fn epoch(&self) -> i64 {
        self.epoch
    }

    /// Lifts the fence: any epoch may publish next.
    pub fn release(&mut self) {
        self.epoch = 0;
    }

    /// Holds a publication against what is remembered. What is not remembered counts as new: a
    /// duplicate is better than a loss.
    pub fn judge(&self, publication: &Publication) -> Judgement {
        if publication.last_seq.is_some_and(|last| last < self.highest) {
            return Judgement::Forked(self.highest);
        }
        let mut duplicates = Vec::new();
        let memory = self.memory.near(&publication.sequences);
        if memory.is_empty() {
            return Judgement::New;
        }
        for (index, sequence) in publication.sequences.iter().enumerate() {
            match memory.id_of(sequence) {
                None => {}
                Some(id) if id == sequence.id => duplicates.push(index),
                Some(_) => return Judgement::Forked(sequence.seq),
            }
        }
        match duplicates.is_empty() {
            true => Judgement::New,
            false => Judgement::Duplicates(duplicates),
        }
    }

    /// Remembers what was stored by the frame at `position`.
    pub fn apply(&mut self, update: &PublisherUpdate, position: u64) {
        self.epoch = self.epoch.max(update.epoch);
        self.used_at = position;
        if let Some(last) = update.stored.last() {
            self.highest = self.highest.max(last.seq);
            self.memory.add(&update.stored);
        }
    }

    pub fn to_record(&self, id: Arc<str>) -> PublisherRecord {
        PublisherRecord {
            id,
            publisher: self.clone(),
        }
    }

    pub fn from_record(record: &PublisherRecord) -> Self {
        record.publisher.clone()
    }
}

impl PublisherUpdate {
    /// The update that a publication makes once it is stored.
    pub fn of(publication: &Publication) -> Self {
        let mut stored = publication.sequences.clone();
        stored.sort_unstable_by_key(Sequence::place);
        Self {
            epoch: publication.epoch,
            stored,
        }
    }
}

/// Keeps what is remembered of all publishers together within `limit` records. The user who has most forgets first, so that
/// nobody costs another user his memory; and of his publishers the one that has been idle for longest, unless it has less than
/// half of an even part, which would make no room. What the frame at `position` has stored stays, for it comes again when its
/// answer is lost. Epochs and highest numbers stay.
pub(crate) fn bound_memories(
    publishers: &mut BTreeMap<Arc<str>, Publisher>,
    owners: &BTreeMap<Arc<str>, Arc<str>>,
    position: u64,
    limit: usize,
) {
    let mut records: usize = publishers.values().map(|p| p.memory.len()).sum();
    while records > limit {
        let Some(next) = next_to_forget(publishers, owners, position) else {
            return;
        };
        records -= next.memory.forget_oldest();
    }
}

fn next_to_forget<'a>(
    publishers: &'a mut BTreeMap<Arc<str>, Publisher>,
    owners: &BTreeMap<Arc<str>, Arc<str>>,
    position: u64,
) -> Option<&'a mut Publisher> {
    // Records and publishers of each user; those of nobody belong together.
    let mut users: HashMap<Option<&Arc<str>>, (usize, usize)> = HashMap::new();
    for (id, publisher) in publishers.iter().filter(|(_, p)| p.memory.len() > 0) {
        let user = users.entry(owners.get(id)).or_default();
        *user = (user.0 + publisher.memory.len(), user.1 + 1);
    }
    let candidates = publishers.iter_mut().filter_map(|(id, publisher)| {
        let (records, publishers) = *users.get(&owners.get(id))?;
        let has_many = 2 * publisher.memory.len() * publishers >= records;
        let is_old = publisher.used_at < position || publisher.memory.blocks() > 1;
        (has_many && is_old).then_some(((records, Reverse(publisher.used_at)), publisher))
    });
    let next = candidates.max_by_key(|(rank, _)| *rank);
    next.map(|(_, publisher)| publisher)
}

const _: () = assert!(
    2 * limits::PUBLISHER_RECORDS <= limits::PUBLISHERS_RECORDS_MAX,
    "one publisher alone must never be made to forget"
);

#[cfg(test)]
mod tests;
