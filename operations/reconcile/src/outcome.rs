//! What a reconciliation ends with: its report, and the messages to resend.

use std::io;

use outbox_core::Seq;

use crate::report::{LedgerReport, Report, Verdict};
use crate::row::LackingRow;
use crate::sorter::Sorted;

/// What was found, and what can be done about it.
pub struct Outcome {
    /// What was found.
    pub report: Report,
    /// What some ledger misses.
    pub missing: Missing,
}

impl Outcome {
    /// Returns what the report could not compare.
    pub fn unseen(&self) -> &Unseen {
        &self.missing.unseen
    }

    /// Records the store's own report that it has lost a partition of messages.
    pub fn note_dropped_partition(&mut self, note: String) {
        self.report.notes.push(note);
        self.missing.unseen.has_dropped_partition = true;
    }
}

/// What a reconciliation did not see, apart from the missing messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unseen {
    /// For each ledger of the report, the absent messages that it is shown to have pruned.
    pub pruned: Vec<u64>,
    /// Seqs in the window that have no message: they were rolled back, are not committed yet, or
    /// were deleted.
    pub absent_seqs: u64,
    /// Messages that are not due yet. The report does not count them as waiting.
    pub scheduled: u64,
    /// The window was shortened, because the outbox has nothing from its beginning.
    pub is_shortened: bool,
    /// A part of the window is absent, and the store reports a partition that was dropped unread.
    pub has_dropped_partition: bool,
    /// The positions in the report of the ledgers that other stores share, and that name no store.
    pub shared_ledgers: Vec<usize>,
    /// The undecided messages that precede the first one of a new consumer, summed over the ledgers.
    pub before_start: u64,
}

impl Unseen {
    /// Returns the verdict of `report`. It allows for new consumers, and does not vouch for a
    /// dropped partition.
    pub fn verdict(&self, report: &Report) -> Verdict {
        match report.verdict() {
            Verdict::Ill => Verdict::Ill,
            _ if self.has_dropped_partition || !self.excuses_undecided(report) => Verdict::Unknown,
            _ => Verdict::Well,
        }
    }

    /// Returns whether every undecided message precedes its consumer's start. An emptied inbox
    /// looks the same, so a consumer that lacks most of its messages is not excused.
    pub fn excuses_undecided(&self, report: &Report) -> bool {
        let undecided: u64 = report.ledgers.iter().map(|ledger| ledger.unknown).sum();
        undecided == self.before_start && !report.ledgers.iter().any(LedgerReport::has_forgotten)
    }

    /// Returns the pruned messages, summed over the ledgers.
    pub fn pruned_in_all(&self) -> u64 {
        self.pruned.iter().sum()
    }
}

/// The messages that some ledger misses, each once.
pub struct Missing {
    /// With the undecided ones.
    pub(crate) rows: Sorted<LackingRow>,
    pub(crate) count: u64,
    pub(crate) undecided: u64,
    pub(crate) includes_undecided: bool,
    pub(crate) unseen: Unseen,
}

impl Missing {
    /// How many there are in all.
    pub fn count(&self) -> u64 {
        match self.includes_undecided {
            true => self.count + self.undecided,
            false => self.count,
        }
    }

    /// Returns how many messages are undecided in some ledger and missing in none.
    pub fn undecided(&self) -> u64 {
        self.undecided
    }

    /// Adds the undecided messages. Call it before [`Self::next`].
    pub fn include_undecided(&mut self) {
        self.includes_undecided = true;
    }

    /// Returns up to `limit` more seqs, ascending. Empty at the end.
    ///
    /// # Errors
    /// The temporary file cannot be read.
    pub fn next(&mut self, limit: usize) -> io::Result<Vec<Seq>> {
        let mut seqs = Vec::new();
        while seqs.len() < limit
            && let Some(row) = self.rows.next()?
        {
            if self.includes_undecided || !row.is_undecided {
                seqs.push(row.seq);
            }
        }
        Ok(seqs)
    }
}
