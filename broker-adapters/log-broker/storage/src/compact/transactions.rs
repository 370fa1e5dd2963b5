//! Which transactions have records that are kept.

use std::collections::HashSet;

/// What is known of them while segments are looked through from the first on.
#[derive(Default)]
pub(super) struct Transactions {
    /// The producers of those with a record that is kept, up to their markers.
    kept: HashSet<i64>,
    /// Who has ended one since segments were passed over, if any were: the first one of each may have records there.
    ended: Option<HashSet<i64>>,
}

impl Transactions {
    /// Some segments stay as they are, with records that nobody looks at.
    pub fn pass_over(&mut self) {
        self.ended = Some(HashSet::new());
    }

    /// A record of this producer's transaction is kept.
    pub fn keep(&mut self, producer_id: i64) {
        self.kept.insert(producer_id);
    }

    /// The producer's transaction ends. Answers whether records of it may be left.
    pub fn end(&mut self, producer_id: i64) -> bool {
        let ended = self.ended.as_mut();
        let is_first = ended.is_some_and(|ended| ended.insert(producer_id));
        self.kept.remove(&producer_id) || is_first
    }
}
