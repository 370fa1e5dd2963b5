//! Which transactions have records that are kept.

use std::collections::HashSet;

/// Tracks transactions while the segments are scanned in order.
#[derive(Default)]
pub(super) struct Transactions {
    /// The producers whose current transaction has a surviving record.
    kept: HashSet<i64>,
    /// If segments were skipped, the producers that have ended a transaction since. Each producer's
    /// first transaction may have records in those segments.
    ended: Option<HashSet<i64>>,
}

impl Transactions {
    /// Records that some segments were skipped unread.
    pub fn pass_over(&mut self) {
        self.ended = Some(HashSet::new());
    }

    /// A record of this producer's transaction is kept.
    pub fn keep(&mut self, producer_id: i64) {
        self.kept.insert(producer_id);
    }

    /// The producer's transaction ends. Returns whether records of it may be left.
    pub fn end(&mut self, producer_id: i64) -> bool {
        let ended = self.ended.as_mut();
        let is_first = ended.is_some_and(|ended| ended.insert(producer_id));
        self.kept.remove(&producer_id) || is_first
    }
}
