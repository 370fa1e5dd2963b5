//! How many aborted transactions there are of each owner: who aborts without end leaves room for others.

use std::collections::HashMap;

use super::Aborted;
use super::ids::{NOBODY, owner};
use crate::limits::{ABORTED_TRANSACTIONS_MAX, TRANSACTIONAL_IDS_SHARES};
use crate::tables::shares::share_of;

/// Counted as they come. What has gone since counts until they are [counted anew](Aborts::count).
#[derive(Debug, Default)]
pub(crate) struct Aborts {
    all: usize,
    owners: HashMap<i64, usize>,
}

impl Aborts {
    /// Some more.
    pub fn note(&mut self, aborted: &[Aborted]) {
        self.all += aborted.len();
        for run in aborted.chunk_by(|a, b| owner(a.producer_id) == owner(b.producer_id)) {
            *self.owners.entry(owner(run[0].producer_id)).or_default() += run.len();
        }
    }

    /// Counts those that there are, if some have gone.
    pub fn count<'a>(&mut self, all: usize, partitions: impl Iterator<Item = &'a [Aborted]>) {
        if self.all != all {
            *self = Self::default();
            partitions.for_each(|aborted| self.note(aborted));
        }
    }

    /// Whether readers can be told of another one, and of one of whoever the producer belongs to. There are `all`.
    pub fn has_room(&self, producer_id: i64, all: usize) -> bool {
        let (max, owner) = (ABORTED_TRANSACTIONS_MAX, owner(producer_id));
        if owner == NOBODY {
            return all < max;
        }
        let own = self.owners.get(&owner).copied().unwrap_or_default();
        let others = all.saturating_sub(own);
        all < max && own < share_of(max, others, TRANSACTIONAL_IDS_SHARES)
    }
}
