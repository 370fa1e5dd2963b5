//! Counts aborted transactions per owner, so that one user cannot exhaust the limit.

use std::collections::HashMap;

use super::Aborted;
use super::ids::{NO_OWNER, owner};
use crate::limits::{ABORTED_TRANSACTIONS_MAX, TRANSACTIONAL_IDS_SHARES};
use crate::tables::shares::share_of;

/// Running counts. Removed transactions count until the next [recount](Aborts::count).
#[derive(Debug, Default)]
pub(crate) struct Aborts {
    all: usize,
    owners: HashMap<i64, usize>,
}

impl Aborts {
    /// Adds newly aborted transactions.
    pub fn note(&mut self, aborted: &[Aborted]) {
        self.all += aborted.len();
        for run in aborted.chunk_by(|a, b| owner(a.producer_id) == owner(b.producer_id)) {
            *self.owners.entry(owner(run[0].producer_id)).or_default() += run.len();
        }
    }

    /// Recounts, if some have been removed.
    pub fn count<'a>(&mut self, all: usize, partitions: impl Iterator<Item = &'a [Aborted]>) {
        if self.all != all {
            *self = Self::default();
            partitions.for_each(|aborted| self.note(aborted));
        }
    }

    /// Whether one more aborted transaction fits the total limit and the share of the producer's
    /// owner. `all` is the current total.
    pub fn has_room(&self, producer_id: i64, all: usize) -> bool {
        let (max, owner) = (ABORTED_TRANSACTIONS_MAX, owner(producer_id));
        if owner == NO_OWNER {
            return all < max;
        }
        let own = self.owners.get(&owner).copied().unwrap_or_default();
        let others = all.saturating_sub(own);
        all < max && own < share_of(max, others, TRANSACTIONAL_IDS_SHARES)
    }
}
