//! The report as text.

use chrono::{DateTime, SecondsFormat, Utc};
use outbox_reconcile::LedgerReport;

use super::{Found, Summary};
use crate::output::{line, table, thousands};

pub(super) fn report(compared: Found<'_>, verdict: &str) -> String {
    let (report, fates) = (
        compared.report,
        compared.outbox_counts().into_iter().skip(1),
    );
    let fates: Vec<_> = fates
        .map(|(name, count)| format!("{} {name}", thousands(count)))
        .collect();
    let mut text = format!(
        "destination   {}\ncreated       {} to {}\ncommitted     {}: {}\n\n",
        report.destination,
        time(report.since),
        time(report.until),
        thousands(report.outbox.committed),
        fates.join(", "),
    );
    let names = counts(&LedgerReport::default());
    let names = names.map(|(name, _)| name.to_uppercase());
    let mut table = table(std::iter::once("LEDGER".to_owned()).chain(names));
    for ledger in &report.ledgers {
        let counts = ledger.counts().map(|(_, count)| thousands(count));
        table.add_row(std::iter::once(ledger.name.clone()).chain(counts));
    }
    text.push_str(&format!("{table}\n"));
    text.extend(report.ledgers.iter().map(found));
    text.extend(
        report
            .notes
            .iter()
            .map(|note| format!("\nnote: {}\n", line(note))),
    );
    let settled = time(report.settled_until);
    text.push_str(&format!(
        "\nverdict: {verdict} (messages sent after {settled} may still be under way)\n"
    ));
    text
}

/// Returns a ledger's counts, with the names of their columns.
pub(super) fn counts(ledger: &LedgerReport) -> [(&'static str, u64); 8] {
    ledger.counts().map(|(name, count)| match name {
        "unknown" => ("undecided", count),
        _ => (name, count),
    })
}

/// Returns the missing messages by topic, and examples of each kind of finding.
fn found(ledger: &LedgerReport) -> String {
    if ledger.examples.is_empty() {
        return String::new();
    }
    let mut text = format!("\n{}\n", line(&ledger.name));
    for topic in &ledger.topics {
        let missing = thousands(topic.missing);
        text.push_str(&format!(
            "  {missing} missing in topic {}\n",
            line(&topic.topic)
        ));
    }
    for example in &ledger.examples {
        let topic = example.topic.as_deref().map(line).unwrap_or_default();
        let at = example.at.map(time).unwrap_or_default();
        let finding = example.finding.as_str();
        text.push_str(&format!("  {finding:<11} {}  {at}  {topic}\n", example.id));
    }
    text
}

pub(super) fn resent(summary: &Summary, when: &str) -> String {
    let messages = thousands(summary.resent.unwrap_or(0));
    let destination = &summary.report.destination;
    match (summary.dry_run, summary.resent) {
        (_, Some(0)) => "nothing to resend".to_owned(),
        (true, _) => format!("{messages} messages would be resent to {destination}"),
        (false, _) => format!(
            "queued {messages} messages for resend to {destination}; its relay sends them {when}"
        ),
    }
}

pub(super) fn time(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(SecondsFormat::Secs, true)
}
