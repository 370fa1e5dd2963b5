//! Running counts of the checkpoint items that grow with the records.

use crate::tables::partition::Partition;

/// The counts of a partition or of the whole log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Segments.
    pub segments: usize,
    /// Aborted transactions, each counted in each partition.
    pub aborted: usize,
    /// Segments that are open to be appended to.
    pub open: usize,
}

impl Counts {
    /// Counts one partition.
    pub fn of(partition: &Partition) -> Self {
        Self {
            segments: partition.segments.len(),
            aborted: partition.producers.aborted().len(),
            open: usize::from(partition.is_open()),
        }
    }

    /// Applies the change of one partition's counts.
    pub fn note(&mut self, before: Self, after: Self) {
        self.segments = self.segments + after.segments - before.segments;
        self.aborted = self.aborted + after.aborted - before.aborted;
        self.open = self.open + after.open - before.open;
    }
}
