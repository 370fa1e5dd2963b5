//! Deduplicates a publisher's records against those that it stored recently.
//!
//! A seq alone does not identify a record, because a restored or copied store reuses its seqs. So
//! each record also has an id, and a duplicate must match in every field. The same seq with another
//! id means that two histories publish under one name. That append is rejected, and an operator
//! must intervene.

mod memory;
mod ranges;
mod runs;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::limits;
use memory::Memory;
use ranges::Ranges;
pub(crate) use ranges::StoredRanges;
pub(crate) use runs::{put_runs, take_runs};

/// The publisher of an append, and the seqs of its records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Publication {
    /// The publisher: an opaque name, at most [`limits::PUBLISHER_BYTES_MAX`] bytes.
    pub publisher: Arc<str>,
    /// A newer epoch fences older ones.
    pub epoch: i64,
    /// One for each record of the append, in any order; at most
    /// [`limits::PUBLISHER_RECORDS`].
    pub sequences: Vec<Sequence>,
    /// The last seq that the publisher has assigned, if its seqs only increase. A value below a
    /// stored seq reveals a restore from backup, and is rejected.
    pub last_seq: Option<i64>,
}

/// The identity of a record at its publisher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sequence {
    /// Its number.
    pub seq: i64,
    /// How often it was resent on request. A higher number is not a duplicate.
    pub redelivery: u32,
    /// A stable hash of the record's own id. It distinguishes records that were given the same seq.
    pub id: u64,
}

impl Sequence {
    /// Returns the [`Sequence::id`] of a record whose own id is a UUID. Logs store the result, so
    /// this function must never change.
    ///
    /// A service can count its ids up in either half, so both halves are mixed with the finalizer
    /// of SplitMix64.
    pub fn id_of(id: Uuid) -> u64 {
        let mix = |mut n: u64| {
            n = (n ^ (n >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            n = (n ^ (n >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            n ^ (n >> 31)
        };
        let (high, low) = id.as_u64_pair();
        mix(mix(high).wrapping_add(low))
    }

    fn place(&self) -> (i64, u32) {
        (self.seq, self.redelivery)
    }
}

/// What one append adds to its publisher's deduplication state, as written to the WAL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PublisherUpdate {
    pub epoch: i64,
    /// Sorted by number and redelivery.
    pub stored: Vec<Sequence>,
    /// Set instead of `stored` in an entry of log format 1. It is read and never written.
    pub ranges: Option<StoredRanges>,
}

/// What the log knows of one publisher.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Publisher {
    epoch: i64,
    /// The highest number that was ever stored.
    highest: i64,
    /// The WAL position of its last append, which orders publishers by idle time.
    used_at: u64,
    memory: Memory,
    /// What it stored before the log was upgraded from format 1. Dropped when `memory` is full,
    /// because no batch from before the upgrade can be unsettled then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ranges: Option<Ranges>,
}

/// The form of a [`Publisher`] in a checkpoint.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PublisherRecord {
    pub id: Arc<str>,
    #[serde(flatten)]
    publisher: StoredPublisher,
}

/// A publisher in either log format.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "a publisher has missing or invalid fields")]
enum StoredPublisher {
    V2(Publisher),
    V1 {
        epoch: i64,
        #[serde(flatten)]
        ranges: StoredRanges,
    },
}

/// The result of comparing a publication with the stored records.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Judgement {
    New,
    /// The indexes of the records that are already stored.
    Duplicates(Vec<usize>),
    /// This seq is stored for a different record.
    Forked(i64),
}

impl Default for Publisher {
    fn default() -> Self {
        Self {
            epoch: 0,
            highest: i64::MIN,
            used_at: 0,
            memory: Memory::default(),
            ranges: None,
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

    /// Compares a publication with the remembered records. Any other record counts as new, because
    /// a duplicate is better than a loss.
    pub fn judge(&self, publication: &Publication) -> Judgement {
        if publication.last_seq.is_some_and(|last| last < self.highest) {
            return Judgement::Forked(self.highest);
        }
        let mut duplicates = Vec::new();
        let memory = self.memory.near(&publication.sequences);
        let ranges = self.ranges.as_ref();
        if memory.is_empty() && ranges.is_none() {
            return Judgement::New;
        }
        for (index, sequence) in publication.sequences.iter().enumerate() {
            match memory.id_of(sequence) {
                None if ranges.is_some_and(|r| r.contains(sequence)) => duplicates.push(index),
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
        if let Some(stored) = &update.ranges {
            self.highest = self.highest.max(stored.highest().unwrap_or(i64::MIN));
            self.ranges.get_or_insert_default().add(stored);
        }
        if self.memory.len() >= limits::PUBLISHER_RECORDS {
            self.ranges = None;
        }
    }

    pub fn to_record(&self, id: Arc<str>) -> PublisherRecord {
        PublisherRecord {
            id,
            publisher: StoredPublisher::V2(self.clone()),
        }
    }

    pub fn from_record(record: &PublisherRecord) -> Self {
        match &record.publisher {
            StoredPublisher::V2(publisher) => publisher.clone(),
            StoredPublisher::V1 { epoch, ranges } => Self {
                epoch: *epoch,
                highest: ranges.highest().unwrap_or(i64::MIN),
                ranges: Some(ranges.clone().into()),
                ..Self::default()
            },
        }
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
            ranges: None,
        }
    }
}

/// Evicts remembered records until all publishers have at most `limit`. The user with the most goes
/// first, so one user cannot evict another's records. Among that user's publishers the longest idle
/// goes first, unless it has under half of an even share, which would free too little. The records
/// of the frame at `position` stay, because they are resent if the response is lost. Epochs and
/// highest seqs stay too.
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
    // Records and publishers per user. Publishers without an owner count as one user.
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
