//! The report as text.

use chrono::{DateTime, SecondsFormat, Utc};
use outbox_reconcile::{Finding, LedgerReport};

use super::Found;
use crate::output::{line, table, thousands, wrapped};

/// Ids that are shown of each finding. `--json` has more.
const EXAMPLES_SHOWN: usize = 3;

/// Returns all but the verdict. Counts that are zero are left out.
pub(super) fn report(compared: Found<'_>, with_examples: bool) -> String {
    let report = compared.report;
    let fates = compared.outbox_counts().into_iter().skip(1);
    let fates = fates.filter(|(_, count)| *count > 0);
    let fates = Vec::from_iter(fates.map(|(name, count)| format!("{} {name}", thousands(count))));
    let mut text = format!(
        "destination   {}\ncreated       {} to {}\ncommitted     {}{}{}\n",
        report.destination,
        time(report.since),
        time(report.until),
        thousands(report.outbox.committed),
        if fates.is_empty() { "" } else { ": " },
        fates.join(", "),
    );
    text += &ledgers(&report.ledgers);
    text.extend(
        report
            .ledgers
            .iter()
            .map(|ledger| found(ledger, with_examples)),
    );
    for note in &report.notes {
        text += &format!("\n{}", wrapped("note: ", &line(note)));
    }
    for hint in compared.hints() {
        text += &format!("\n{}", wrapped("Hint: ", hint));
    }
    text
}

pub(super) fn ledgers(ledgers: &[LedgerReport]) -> String {
    let is_shown = |at: usize| at < 2 || ledgers.iter().any(|ledger| counts(ledger)[at].1 > 0);
    let shown = |ledger: &LedgerReport| {
        let all = counts(ledger).into_iter().enumerate();
        all.filter_map(move |(at, count)| is_shown(at).then_some(count))
    };
    let names = shown(&LedgerReport::default()).map(|(name, _)| name.to_uppercase());
    let mut table = table(std::iter::once("LEDGER".to_owned()).chain(names));
    for ledger in ledgers {
        let counts = shown(ledger).map(|(_, count)| thousands(count));
        table.add_row(std::iter::once(ledger.name.clone()).chain(counts));
    }
    match ledgers.is_empty() {
        true => String::new(),
        false => format!("\n{table}\n"),
    }
}

/// Returns a ledger's counts, with the names of their columns.
pub(super) fn counts(ledger: &LedgerReport) -> [(&'static str, u64); 8] {
    ledger.counts().map(|(name, count)| match name {
        "unknown" => ("undecided", count),
        _ => (name, count),
    })
}

/// Returns the missing messages by topic, and examples of each problem.
fn found(ledger: &LedgerReport, with_examples: bool) -> String {
    let mut text = String::new();
    for topic in &ledger.topics {
        text += &format!(
            "  {} missing in topic {}\n",
            thousands(topic.missing),
            line(&topic.topic)
        );
    }
    for (finding, count) in [
        (Finding::Missing, ledger.missing),
        (Finding::Unexpected, ledger.unexpected),
        (Finding::Dead, ledger.dead),
    ] {
        let examples = ledger.examples.iter().filter(|e| e.finding == finding);
        let examples = Vec::from_iter(examples.filter(|_| with_examples).take(EXAMPLES_SHOWN));
        for example in &examples {
            let at = example.at.map(time).unwrap_or_default();
            text += &format!("  {:<11} {}  {at}\n", finding.as_str(), example.id);
        }
        let rest = count.saturating_sub(examples.len() as u64);
        if with_examples && rest > 0 && finding == Finding::Missing {
            text += &format!(
                "  and {} more; --missing-ids FILE lists them all\n",
                thousands(rest)
            );
        }
    }
    match text.is_empty() {
        true => text,
        false => format!("\n{}\n{text}", line(&ledger.name)),
    }
}

pub(super) fn time(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(SecondsFormat::Secs, true)
}
