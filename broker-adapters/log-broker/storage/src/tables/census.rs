//! How much there is of what ends in a checkpoint and comes with the records: counted as it comes and goes.

use crate::tables::partition::Partition;

/// A count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Census {
    /// Segments.
    pub segments: usize,
    /// Aborted transactions, each counted in each partition.
    pub aborted: usize,
    /// Segments that are open to be appended to.
    pub open: usize,
}

impl Census {
    /// That of one partition.
    pub fn of(partition: &Partition) -> Self {
        Self {
            segments: partition.segments.len(),
            aborted: partition.producers.aborted().len(),
            open: usize::from(partition.is_open()),
        }
    }

    /// A partition has changed.
    pub fn note(&mut self, before: Self, after: Self) {
        self.segments = self.segments + after.segments - before.segments;
        self.aborted = self.aborted + after.aborted - before.aborted;
        self.open = self.open + after.open - before.open;
    }
}
