//! The large lists of a checkpoint.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::recovery::state::CommitRecord;
use crate::tables::offsets::Group;
use crate::tables::producer::{Evicted, EvictedRecord};
use crate::tables::sharded_map::ShardedMap;
use crate::tables::transaction::{TransactionRecord, TransactionsSnapshot};

/// Either records that were loaded, or a snapshot that yields them one at a time, so that they are
/// never all in memory.
#[derive(Debug)]
pub(crate) enum Records<R, P> {
    Read(Vec<R>),
    Now(P),
}

/// A snapshot that yields checkpoint records.
pub(crate) trait Recorded<R> {
    fn records(&self) -> impl Iterator<Item = R>;
}

impl<R, P> Default for Records<R, P> {
    fn default() -> Self {
        Self::Read(Vec::new())
    }
}

impl<R: Clone, P: Recorded<R>> Records<R, P> {
    pub fn each(&self) -> Box<dyn Iterator<Item = Cow<'_, R>> + '_> {
        match self {
            Self::Read(records) => Box::new(records.iter().map(Cow::Borrowed)),
            Self::Now(snapshot) => Box::new(snapshot.records().map(Cow::Owned)),
        }
    }
}

impl<R: Clone + Serialize, P: Recorded<R>> Serialize for Records<R, P> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.each())
    }
}

impl<'de, R: Deserialize<'de>, P> Deserialize<'de> for Records<R, P> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Vec::deserialize(from).map(Self::Read)
    }
}

impl Recorded<CommitRecord> for ShardedMap<Group> {
    fn records(&self) -> impl Iterator<Item = CommitRecord> {
        self.iter().flat_map(|(name, group)| {
            let offsets = group.offsets.iter();
            offsets.map(|((topic, partition), offset)| CommitRecord {
                group: name.clone(),
                topic: topic.clone(),
                partition: *partition,
                offset: offset.clone(),
            })
        })
    }
}

/// Group and user.
impl Recorded<(Arc<str>, Arc<str>)> for ShardedMap<Group> {
    fn records(&self) -> impl Iterator<Item = (Arc<str>, Arc<str>)> {
        let owned = |(name, group): (&Arc<str>, &Group)| Some((name.clone(), group.owner.clone()?));
        self.iter().filter_map(owned)
    }
}

impl Recorded<TransactionRecord> for TransactionsSnapshot {
    fn records(&self) -> impl Iterator<Item = TransactionRecord> {
        self.iter()
            .map(|(id, transaction)| TransactionRecord::of(id, transaction))
    }
}

impl Recorded<EvictedRecord> for Arc<Evicted> {
    fn records(&self) -> impl Iterator<Item = EvictedRecord> {
        Evicted::records(self)
    }
}
