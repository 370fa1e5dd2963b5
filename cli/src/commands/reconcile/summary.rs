//! The result of one comparison, as `--json` prints it, and its exit status.

use outbox_reconcile::{Missing, Outcome, Report, Unseen};
use serde::Serialize;

use super::Found;
use crate::args::Reconcile;
use crate::exit::Exit;

/// The report, and the result of a resend.
#[derive(Debug, Serialize)]
pub(in crate::commands) struct Summary {
    #[serde(flatten)]
    pub report: Report,
    /// `ok`, `failed` or `unknown`.
    pub verdict: &'static str,
    /// Messages that are undecided in some ledger and missing in none.
    undecided: u64,
    /// Undecided messages that precede a new consumer's first one, summed over the ledgers.
    before_start: u64,
    /// Absent messages that are shown to be pruned, summed over the ledgers.
    pub pruned: u64,
    /// Messages that are not due yet.
    scheduled: u64,
    /// Seqs of the range that have no message.
    absent_seqs: u64,
    /// Messages that were queued for a resend; `null` without --resend.
    pub resent: Option<u64>,
    /// They were only counted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    dry_run: bool,
    /// With --wait: they have all arrived. The report is then the one from after the resend.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<bool>,
    #[serde(skip)]
    unseen: Unseen,
    #[serde(skip)]
    strict: bool,
}

impl Summary {
    /// Also returns the messages that `--resend` would send.
    pub fn new(args: &Reconcile, outcome: Outcome) -> (Self, Missing) {
        let unseen = outcome.unseen().clone();
        let Outcome {
            report,
            mut missing,
        } = outcome;
        if args.undecided {
            missing.include_undecided();
        }
        let mut summary = Self {
            verdict: "",
            report,
            undecided: missing.undecided() + unseen.noted,
            before_start: unseen.before_start,
            pruned: unseen.pruned_in_all(),
            scheduled: unseen.scheduled,
            absent_seqs: unseen.absent_seqs,
            resent: args.resend.then_some(missing.count()),
            dry_run: args.resend && args.consent.dry_run,
            confirmed: None,
            unseen,
            strict: args.fail_on_unknown,
        };
        summary.verdict = summary.found().word();
        (summary, missing)
    }

    pub(super) fn found(&self) -> Found<'_> {
        Found {
            report: &self.report,
            unseen: &self.unseen,
            strict: self.strict,
        }
    }

    /// Returns the verdict with its hints. It advises no option that was passed.
    pub fn verdict_text(&self, args: &Reconcile) -> String {
        format!("{}: {}", self.verdict, self.found().summary(args.resend))
    }

    /// Returns the exit status before a resend.
    pub fn exit(&self) -> Exit {
        match self.found().passes() {
            true => Exit::Ok,
            false => Exit::Failed,
        }
    }

    /// Records that `count` messages have the ID of another store's. A shared ledger has that ID
    /// once, and does not show whose message it has.
    pub fn record_shared_ids(&mut self, count: u64) {
        self.verdict = "failed";
        for &at in &self.unseen.shared_ledgers {
            let ledger = &mut self.report.ledgers[at];
            ledger.arrived = ledger.arrived.saturating_sub(count);
        }
    }

    /// Records that `count` messages were queued, and returns the exit status. Retention may have
    /// deleted some of them since the comparison.
    pub fn record_resend(&mut self, args: &Reconcile, count: u64) -> Exit {
        let is_complete = self.resent.replace(count) <= Some(count);
        match is_complete && self.found().passes_after_resend(args.undecided) {
            true => Exit::Ok,
            false => Exit::Failed,
        }
    }
}
