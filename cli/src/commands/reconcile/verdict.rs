//! The verdict of a reconciliation, with the numbers that it rests on.

use outbox_reconcile::{LedgerReport, Report, Unseen, Verdict};

use crate::output::{line, thousands};

/// A report with all that its verdict depends on.
#[derive(Clone, Copy)]
pub(super) struct Found<'a> {
    pub report: &'a Report,
    pub unseen: &'a Unseen,
    /// A pruned message, or one from before a consumer's start, is enough for [`Verdict::Unknown`].
    pub strict: bool,
}

impl Found<'_> {
    pub fn verdict(self) -> Verdict {
        match self.unseen.verdict(self.report) {
            Verdict::Well if self.fails_on_pruned() || self.fails_on_undecided() => {
                Verdict::Unknown
            }
            verdict => verdict,
        }
    }

    pub fn fails_on_pruned(self) -> bool {
        self.strict && self.unseen.pruned_in_all() > 0
    }

    pub fn fails_on_undecided(self) -> bool {
        self.strict && self.unseen.before_start > 0 || !self.unseen.excuses_undecided(self.report)
    }

    /// Returns what to do about the undecided messages.
    pub fn undecided_hint(self) -> &'static str {
        match self.unseen.before_start {
            0 => UNDECIDED,
            _ => BEFORE_START,
        }
    }

    /// Returns the name of the verdict in text and JSON.
    pub fn word(self) -> &'static str {
        match self.verdict() {
            Verdict::Well => "ok",
            Verdict::Ill => "failed",
            Verdict::Unknown => "unknown",
        }
    }

    /// Returns the committed messages, and then what became of them.
    pub fn outbox_counts(self) -> Vec<(&'static str, u64)> {
        let (mut counts, scheduled) = (self.report.outbox.counts().to_vec(), self.unseen.scheduled);
        counts.extend((scheduled > 0).then_some(("scheduled", scheduled)));
        counts
    }

    /// Returns the counts, summed over the ledgers.
    pub fn sums(self) -> Vec<(&'static str, u64)> {
        let (outbox, pruned) = (self.report.outbox, self.unseen.pruned_in_all());
        let mut sums = vec![
            ("committed", outbox.committed),
            ("arrived", self.sum(|ledger| ledger.arrived)),
            ("missing", self.sum(|ledger| ledger.missing)),
            ("unexpected", self.sum(|ledger| ledger.unexpected)),
            ("dead", self.sum(|ledger| ledger.dead) + outbox.dead),
            ("undecided", self.sum(|ledger| ledger.unknown)),
            ("pending", self.pending()),
        ];
        sums.extend((pruned > 0).then_some(("pruned", pruned)));
        sums
    }

    /// Returns the verdict's name and [`Self::sums`].
    pub fn numbers(self) -> String {
        let show = |(name, count)| match (name, self.report.ledgers.len()) {
            ("arrived", ledgers) if ledgers != 1 => {
                format!("in {ledgers} ledgers {} {name}", thousands(count))
            }
            _ => format!("{} {name}", thousands(count)),
        };
        let sums: Vec<_> = self.sums().into_iter().map(show).collect();
        format!("{}: {}", self.word(), sums.join(", "))
    }

    /// Returns [`Self::numbers`], followed by [`Self::meaning`].
    pub fn text(self) -> String {
        format!("{}; {}", self.numbers(), self.meaning())
    }

    /// Returns what the numbers mean and what to do.
    pub fn meaning(self) -> String {
        let undecided = self
            .report
            .ledgers
            .iter()
            .filter(|ledger| ledger.unknown > 0 && self.fails_on_undecided());
        let undecided: Vec<_> = undecided.map(|ledger| line(&ledger.name)).collect();
        match self.verdict() {
            Verdict::Well => self.success_text(),
            Verdict::Ill => format!("problems were found. Hint: {}", self.hints()),
            Verdict::Unknown if undecided.is_empty() && self.unseen.has_dropped_partition => {
                DROPPED.to_owned()
            }
            Verdict::Unknown if undecided.is_empty() => format!(
                "{} were pruned before they could be seen. Hint: pass a later --since",
                thousands(self.unseen.pruned_in_all())
            ),
            Verdict::Unknown => format!(
                "{} were not found in {}, and nothing shows that they were pruned. Hint: {}",
                thousands(self.sum(|ledger| ledger.unknown)),
                undecided.join(", "),
                self.undecided_hint()
            ),
        }
    }

    /// Claims no more than was compared.
    fn success_text(self) -> String {
        let (unseen, pending) = (self.unseen, self.pending());
        let (pruned, absent) = (unseen.pruned_in_all(), unseen.absent_seqs);
        let early = unseen.before_start;
        let limits = [
            (early > 0).then(|| format!("{} precede a consumer's first message", thousands(early))),
            (pruned > 0).then(|| format!("{} were pruned, and not seen", thousands(pruned))),
            (absent > 0).then(|| format!("{} seq(s) have no message", thousands(absent))),
            (unseen.is_shortened).then(|| "the outbox no longer has the start of the range".into()),
        ];
        let limits: Vec<String> = limits.into_iter().flatten().collect();
        let claim = match (self.report.outbox.committed, limits.is_empty()) {
            (0, true) => "nothing was committed, so nothing can be missing".to_owned(),
            (0, false) => format!("nothing was compared: {}", limits.join("; ")),
            (_, true) if pending > 0 => "nothing is missing so far".to_owned(),
            (_, true) => "nothing is missing".to_owned(),
            (_, false) => format!("no compared message is missing, but {}", limits.join("; ")),
        };
        match pending {
            0 => claim,
            _ => format!(
                "{claim}; {} are still to be sent or applied, so compare again later",
                thousands(pending)
            ),
        }
    }

    /// Returns the number of messages that are still to be sent or applied.
    fn pending(self) -> u64 {
        self.sum(|ledger| ledger.under_way) + self.report.outbox.waiting + self.unseen.scheduled
    }

    fn sum(self, count: fn(&LedgerReport) -> u64) -> u64 {
        self.report.ledgers.iter().map(count).sum()
    }

    /// Returns the hint for each problem.
    fn hints(self) -> String {
        let hints = [
            (
                self.sum(|ledger| ledger.missing),
                "repeat the command with --resend to resend the missing messages",
            ),
            (
                self.report.outbox.dead,
                "`outbox failures` shows why messages were not sent",
            ),
            (
                self.sum(|ledger| ledger.dead),
                "`outbox dead letters --groups --store URL`, with the inbox's URL, shows why a \
                 consumer dead-lettered messages",
            ),
            (
                self.sum(|ledger| ledger.unexpected),
                "unexpected messages were never committed to this outbox, so check whether another \
                 producer writes to these topics",
            ),
            (self.sum(|ledger| ledger.unknown), self.undecided_hint()),
        ];
        let hints = hints.iter().filter(|(count, _)| *count > 0);
        let hints: Vec<_> = hints.map(|(_, cure)| *cure).collect();
        hints.join("; ")
    }
}

/// What to do about undecided messages.
const UNDECIDED: &str = "--resend --undecided also resends the undecided messages, which \
     a consumer applies twice if its inbox has pruned them";

/// A resend would run the events that a new consumer was meant to skip.
const BEFORE_START: &str = "if a consumer is new, pass a --since after its start. Pass --resend \
     --undecided only if it must also apply the earlier messages";

/// What a dropped partition means.
pub(super) const DROPPED: &str = "a dropped partition may have held unsent messages of this range. \
     Hint: run `outbox doctor`";
