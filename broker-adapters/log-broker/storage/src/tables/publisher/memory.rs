//! The last records of a publisher.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Sequence;
use super::runs::Packed;
use crate::limits::{PUBLISHER_BLOCK, PUBLISHER_RECORDS};

/// At least the last [`PUBLISHER_RECORDS`] that were stored, less than twice as many.
///
/// They are kept in sorted blocks, oldest first. Blocks are evicted whole, and a checkpoint shares
/// them, so appends never wait for a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Packed>", into = "Vec<Packed>")]
pub(super) struct Memory {
    blocks: VecDeque<Arc<Vec<Sequence>>>,
    records: usize,
}

/// The blocks that may hold any of some records.
pub(super) struct Near<'a>(Vec<&'a [Sequence]>);

impl Memory {
    /// Records remembered.
    pub fn len(&self) -> usize {
        self.records
    }

    /// The number of blocks, which are the unit of eviction.
    pub fn blocks(&self) -> usize {
        self.blocks.len()
    }

    /// Adds what was stored: sorted, and not empty.
    pub fn add(&mut self, stored: &[Sequence]) {
        self.records += stored.len();
        match self.blocks.back_mut() {
            Some(newest) if newest.len() + stored.len() <= PUBLISHER_BLOCK => {
                let newest = Arc::make_mut(newest);
                let grows = newest.last().map(Sequence::place) < Some(stored[0].place());
                newest.extend_from_slice(stored);
                if !grows {
                    newest.sort_by_key(Sequence::place);
                }
            }
            _ => self.blocks.push_back(Arc::new(stored.to_vec())),
        }
        while let Some(oldest) = self.blocks.front()
            && self.records - oldest.len() >= PUBLISHER_RECORDS
        {
            self.forget_oldest();
        }
    }

    /// Evicts some of the oldest records, and returns how many.
    pub fn forget_oldest(&mut self) -> usize {
        let forgotten = self.blocks.pop_front().map_or(0, |block| block.len());
        self.records -= forgotten;
        forgotten
    }

    /// The blocks to search for `sequences`. Usually all of those are newer, and there are none.
    pub fn near(&self, sequences: &[Sequence]) -> Near<'_> {
        let (mut lo, mut hi) = (i64::MAX, i64::MIN);
        for sequence in sequences {
            lo = lo.min(sequence.seq);
            hi = hi.max(sequence.seq);
        }
        let overlaps = |block: &&[Sequence]| match (block.first(), block.last()) {
            (Some(first), Some(last)) => first.seq <= hi && last.seq >= lo,
            _ => false,
        };
        let blocks = self.blocks.iter().map(|block| &block[..]);
        Near(blocks.filter(overlaps).collect())
    }
}

impl Near<'_> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The id of the record that is stored with this number and redelivery.
    pub fn id_of(&self, sequence: &Sequence) -> Option<u64> {
        self.0.iter().find_map(|block| {
            let at = block.binary_search_by_key(&sequence.place(), Sequence::place);
            at.ok().map(|at| block[at].id)
        })
    }
}

impl From<Vec<Packed>> for Memory {
    fn from(packed: Vec<Packed>) -> Self {
        let blocks: VecDeque<_> = packed.into_iter().map(|p| p.0).collect();
        Self {
            records: blocks.iter().map(|block| block.len()).sum(),
            blocks,
        }
    }
}

impl From<Memory> for Vec<Packed> {
    fn from(memory: Memory) -> Self {
        memory.blocks.into_iter().map(Packed).collect()
    }
}
