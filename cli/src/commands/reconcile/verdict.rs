//! The verdict of a reconciliation, with the numbers that it rests on.

use outbox_reconcile::{LedgerReport, Report, Verdict};

use crate::output::{line, thousands};

/// Returns the verdict. With `strict`, one unknown message is enough for [`Verdict::Unknown`].
pub(super) fn of(report: &Report, strict: bool) -> Verdict {
    match report.verdict() {
        Verdict::Well if strict && unknown(report) > 0 => Verdict::Unknown,
        verdict => verdict,
    }
}

/// Returns the name of a verdict in text and JSON.
pub(super) fn word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Well => "ok",
        Verdict::Ill => "failed",
        Verdict::Unknown => "unknown",
    }
}

/// Returns the number of messages that could not be compared, summed over the ledgers.
pub(super) fn unknown(report: &Report) -> u64 {
    in_all(report, |ledger| ledger.unknown)
}

/// Returns the number of messages that are still to be sent or applied.
fn pending(report: &Report) -> u64 {
    in_all(report, |ledger| ledger.under_way) + report.outbox.waiting
}

/// Returns the verdict's name and the counts, summed over the ledgers.
pub(super) fn numbers(report: &Report, strict: bool) -> String {
    let sum = |count| thousands(in_all(report, count));
    let ledgers = match report.ledgers.len() {
        1 => String::new(),
        count => format!("in {count} ledgers "),
    };
    format!(
        "{}: {} committed, {ledgers}{} arrived, {} missing, {} unexpected, {} dead, {} unknown, \
         {} pending",
        word(of(report, strict)),
        thousands(report.outbox.committed),
        sum(|ledger| ledger.arrived),
        sum(|ledger| ledger.missing),
        sum(|ledger| ledger.unexpected),
        thousands(in_all(report, |ledger| ledger.dead) + report.outbox.dead),
        sum(|ledger| ledger.unknown),
        thousands(pending(report)),
    )
}

/// Returns [`numbers`], followed by what they mean and what to do.
pub(super) fn text(report: &Report, strict: bool) -> String {
    let unknown = unknown(report);
    let open = pending(report);
    let meaning = match of(report, strict) {
        Verdict::Well if report.outbox.committed == 0 => {
            "nothing was committed, so nothing can be missing".to_owned()
        }
        Verdict::Well if unknown == 0 && open > 0 => format!(
            "nothing is missing so far; {} are still to be sent or applied, so compare again later",
            thousands(open)
        ),
        Verdict::Well if unknown == 0 => "nothing is missing".to_owned(),
        Verdict::Well => format!(
            "no comparable message is missing, but a ledger may have pruned {}. Hint: pass \
             --never-pruned if it never prunes, or --fail-on-unknown to make this a failure",
            thousands(unknown)
        ),
        Verdict::Ill => ill(report),
        Verdict::Unknown => {
            let pruned = report.ledgers.iter().filter(|ledger| ledger.unknown > 0);
            let names: Vec<_> = pruned.map(|ledger| line(&ledger.name)).collect();
            format!(
                "{} could not be compared with {}, which may have pruned them. Hint: pass a later \
                 --since, or --never-pruned if it never prunes",
                thousands(unknown),
                names.join(", ")
            )
        }
    };
    format!("{}; {meaning}", numbers(report, strict))
}

/// What the ledgers count together.
fn in_all(report: &Report, count: fn(&LedgerReport) -> u64) -> u64 {
    report.ledgers.iter().map(count).sum()
}

/// What is not well, and what can be done about it.
fn ill(report: &Report) -> String {
    let cures = [
        (
            in_all(report, |ledger| ledger.missing),
            "repeat the command with --resend to resend the missing messages",
        ),
        (
            report.outbox.dead,
            "`outbox dead groups` shows why messages were not sent",
        ),
        (
            in_all(report, |ledger| ledger.dead),
            "`outbox dead letters --groups --store INBOX` shows why a consumer dead-lettered \
             messages",
        ),
        (
            in_all(report, |ledger| ledger.unexpected),
            "unexpected messages were never committed to this outbox, so check whether another \
             producer writes to these topics",
        ),
        (
            in_all(report, |ledger| ledger.unknown),
            "unknown messages may be missing too, so pass --never-pruned if the ledger never \
             prunes",
        ),
    ];
    let cures = cures.iter().filter(|(count, _)| *count > 0);
    let cures: Vec<_> = cures.map(|(_, cure)| *cure).collect();
    format!("problems were found. Hint: {}", cures.join("; "))
}
