//! What a reconciliation ends with: its report, and the messages to resend.

use std::io;

use outbox_core::Seq;
use uuid::Uuid;

use crate::report::{LedgerReport, Report, Verdict};
use crate::row::{Lack, LackingRow};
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
        let doubt = "a dropped partition may have held unsent messages";
        self.missing.unseen.doubts.push(doubt.to_owned());
    }

    /// Records something that could not be compared: a phrase for the verdict, and a note.
    #[doc(hidden)]
    pub fn note_doubt(&mut self, doubt: String, note: Option<String>) {
        self.report.notes.extend(note);
        self.missing.unseen.doubts.push(doubt);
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
    /// The positions in the report of the ledgers that nobody asked for.
    #[doc(hidden)]
    pub added_ledgers: Vec<usize>,
    /// The messages that are undecided only in those ledgers.
    #[doc(hidden)]
    pub noted: u64,
    /// The part of `before_start` that is in those ledgers.
    #[doc(hidden)]
    pub added_before_start: u64,
    /// A phrase for each reason why the comparison cannot vouch for every message.
    #[doc(hidden)]
    pub doubts: Vec<String>,
}

impl Unseen {
    /// Returns whether `report` passes. It allows for new consumers and for what was pruned, and
    /// does not vouch for a dropped partition.
    pub fn verdict(&self, report: &Report) -> Verdict {
        if self.has_unrepairable(report) || report.ledgers.iter().any(|l| l.missing > 0) {
            return Verdict::Ill;
        }
        match self.has_dropped_partition || !self.excuses_undecided(report) {
            true => Verdict::Unknown,
            false => Verdict::Well,
        }
    }

    /// Like [`Self::verdict`], but it is [`Verdict::Well`] only if every message was seen.
    #[doc(hidden)]
    pub fn full_verdict(&self, report: &Report) -> Verdict {
        match self.verdict(report) {
            Verdict::Well if !self.doubts.is_empty() => Verdict::Unknown,
            verdict => verdict,
        }
    }

    /// Returns whether `report` fails for a reason that no resend repairs.
    #[doc(hidden)]
    pub fn has_unrepairable(&self, report: &Report) -> bool {
        report.outbox.dead > 0 || self.selected(report).any(|l| l.unexpected + l.dead > 0)
    }

    /// Returns the ledgers of `report` that were asked for.
    #[doc(hidden)]
    pub fn selected<'a>(&self, report: &'a Report) -> impl Iterator<Item = &'a LedgerReport> {
        let ledgers = report.ledgers.iter().enumerate();
        ledgers.filter_map(|(at, ledger)| (!self.added_ledgers.contains(&at)).then_some(ledger))
    }

    /// Returns whether every undecided message precedes its consumer's start. An emptied inbox
    /// looks the same, so a consumer that lacks most of its messages is not excused.
    pub fn excuses_undecided(&self, report: &Report) -> bool {
        let undecided: u64 = self.selected(report).map(|ledger| ledger.unknown).sum();
        undecided + self.added_before_start == self.before_start
            && !self.selected(report).any(LedgerReport::has_forgotten)
    }

    /// Returns the pruned messages, summed over the ledgers.
    pub fn pruned_in_all(&self) -> u64 {
        self.pruned.iter().sum()
    }
}

/// A message that one ledger lacks.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct Lacking {
    /// The ledger's position in the report.
    pub ledger: usize,
    /// The message's position in the outbox.
    pub seq: Seq,
    /// The message.
    pub id: Uuid,
    /// No earlier row has this message.
    pub is_first: bool,
}

/// The messages that some ledger misses, each once. A clone continues from the same message.
#[derive(Clone)]
pub struct Missing {
    /// With the undecided ones, once for each ledger.
    pub(crate) rows: Sorted<LackingRow>,
    /// The seq that was returned last.
    pub(crate) last: Option<Seq>,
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
            && let Some(row) = self.next_row()?
        {
            seqs.extend(row.is_first.then_some(row.seq));
        }
        Ok(seqs)
    }

    /// Returns the next message with a ledger that lacks it, by ascending seq.
    ///
    /// # Errors
    /// The temporary file cannot be read.
    #[doc(hidden)]
    pub fn next_row(&mut self) -> io::Result<Option<Lacking>> {
        while let Some(row) = self.rows.next()? {
            if row.lack == Lack::Missing || row.lack == Lack::Undecided && self.includes_undecided {
                return Ok(Some(Lacking {
                    ledger: row.ledger as usize,
                    seq: row.seq,
                    id: row.id,
                    is_first: self.last.replace(row.seq) != Some(row.seq),
                }));
            }
        }
        Ok(None)
    }
}
