//! Deduplication state of log format 1: seq ranges without record ids.
//!
//! An upgraded log keeps these ranges beside the ids, so that a relay can repeat the batches that
//! were unsettled at the upgrade.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Sequence;
use crate::base::interval::IntervalSet;
use crate::limits::REDELIVERY_INTERVALS_MAX;

/// Ranges as a checkpoint or a WAL entry stores them. Both ends are included.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredRanges {
    /// The publisher sends no lower seq again with redelivery 0.
    pub low_water: i64,
    /// Seqs with redelivery 0.
    pub done: Vec<(i64, i64)>,
    /// Redelivery, first seq and last seq.
    pub redelivered: Vec<(u32, i64, i64)>,
}

/// The seqs that a publisher stored in format 1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredRanges", into = "StoredRanges")]
pub(super) struct Ranges {
    low_water: i64,
    by_redelivery: BTreeMap<u32, IntervalSet>,
}

impl StoredRanges {
    /// The highest seq in any range.
    pub fn highest(&self) -> Option<i64> {
        let redelivered = self.redelivered.iter().map(|&(_, _, hi)| hi);
        self.done.iter().map(|&(_, hi)| hi).chain(redelivered).max()
    }
}

impl Ranges {
    /// Adds ranges, and prunes by the rules of format 1.
    pub fn add(&mut self, stored: &StoredRanges) {
        self.low_water = self.low_water.max(stored.low_water);
        let done = self.by_redelivery.entry(0).or_default();
        stored.done.iter().for_each(|&(lo, hi)| done.insert(lo, hi));
        done.forget_below(self.low_water);
        for &(redelivery, lo, hi) in &stored.redelivered {
            let set = self.by_redelivery.entry(redelivery).or_default();
            set.insert(lo, hi);
            set.forget_lowest(REDELIVERY_INTERVALS_MAX);
        }
    }

    /// Returns whether a record with this seq and redelivery is stored.
    pub fn contains(&self, sequence: &Sequence) -> bool {
        let set = self.by_redelivery.get(&sequence.redelivery);
        set.is_some_and(|set| set.contains(sequence.seq))
    }
}

impl From<StoredRanges> for Ranges {
    fn from(stored: StoredRanges) -> Self {
        let mut ranges = Self::default();
        ranges.add(&stored);
        ranges
    }
}

impl From<Ranges> for StoredRanges {
    fn from(mut ranges: Ranges) -> Self {
        let done = ranges.by_redelivery.remove(&0).unwrap_or_default();
        let redelivered = ranges.by_redelivery.iter();
        Self {
            low_water: ranges.low_water,
            done: done.ranges().collect(),
            redelivered: redelivered
                .flat_map(|(&n, set)| set.ranges().map(move |(lo, hi)| (n, lo, hi)))
                .collect(),
        }
    }
}
