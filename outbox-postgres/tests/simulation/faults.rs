//! Rules that reading relies on, and what breaks them: the simulation must notice each.

/// One broken rule, in the server or in the reader's driver. It is never in the code under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    // The server and its writers.
    /// `nextval` comes before the transaction has its xid.
    SeqBeforeXid,
    /// Rows carry the xid of the savepoint they were written under.
    RowsCarryTheSavepointsXid,
    /// The lock table leaves out prepared transactions.
    PreparedHoldNoLock,

    // The statements.
    /// Seqs are looked up in an older snapshot than the range is read in.
    TwoSnapshots,
    /// A statement that reads ahead takes its own value of the sequence for the table's end.
    SequenceAfterSnapshot,
    /// Only the first 16 of the seqs are looked up.
    FewAreLookedUp,
    /// Late rows that were handed out before are read as well.
    SinceIgnored,
    /// Late rows are read that the page's snapshot does not show.
    UntilIgnored,
    /// One page of late rows is treated as all of them, and the position skips the rest.
    RestOfLateRowsSkipped,
    /// The scan after a marker returns every visible row.
    MarkersReadAll,
    /// The scan after a marker skips every row in a gap.
    MarkersSkipGaps,

    // The store.
    /// It was converted from an earlier release without a snapshot, while writers were at work: its
    /// gaps are then read in whatever snapshot there is.
    ConvertedWithoutSnapshot,

    // The session.
    /// The fence is the `xmax` of the page's snapshot, not an xid taken later.
    FenceIsXmax,
    /// An early fence covers seqs that were taken after its xid.
    EarlyFenceCoversLaterSeqs,
    /// The lock table is read before the page instead of after it.
    LocksBeforePage,
    /// Late rows are handed out after newer ones.
    LateAfterNewer,
    /// The reader does not wait until its rows are durable.
    NotFlushed,
    /// The store gets the snapshot of the newest page, though older ones are settled.
    StoredSnapshotTooNew,
    /// Late rows count as settled once they were read.
    LateSettledEarly,
    /// The progress of a scan for late rows that takes several pages is not stored.
    LateScanNotStored,
}

impl Fault {
    pub(super) const ALL: [Self; 20] = [
        Self::SeqBeforeXid,
        Self::RowsCarryTheSavepointsXid,
        Self::PreparedHoldNoLock,
        Self::TwoSnapshots,
        Self::SequenceAfterSnapshot,
        Self::FewAreLookedUp,
        Self::SinceIgnored,
        Self::UntilIgnored,
        Self::ConvertedWithoutSnapshot,
        Self::RestOfLateRowsSkipped,
        Self::MarkersReadAll,
        Self::MarkersSkipGaps,
        Self::FenceIsXmax,
        Self::EarlyFenceCoversLaterSeqs,
        Self::LocksBeforePage,
        Self::LateAfterNewer,
        Self::NotFlushed,
        Self::StoredSnapshotTooNew,
        Self::LateSettledEarly,
        Self::LateScanNotStored,
    ];
}
