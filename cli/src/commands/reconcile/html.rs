//! The report as one self-contained HTML page, without scripts or external assets.

mod chart;
#[cfg(test)]
mod tests;

use std::path::Path;

use outbox_reconcile::{LedgerReport, Report, Verdict};

use super::told::time;
use super::verdict;
use crate::exit::{Exit, Problem};
use crate::output::{line, thousands};

const STYLE: &str = include_str!("html/style.css");

/// Counts that make the verdict `failed` when they are above 0.
const PROBLEMS: [&str; 3] = ["missing", "unexpected", "dead"];

/// Writes the page, replacing an existing file.
pub(super) fn write(path: &Path, report: &Report, strict: bool) -> Result<(), Problem> {
    std::fs::write(path, page(report, strict)).map_err(|error| {
        let text = format!("write the report to {}: {error}", path.display());
        Problem::new(Exit::Failed, text)
    })
}

fn page(report: &Report, strict: bool) -> String {
    let title = format!("Reconciliation of {}", escaped(&report.destination));
    let word = verdict::word(verdict::of(report, strict));
    let mut page = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">\
         <meta http-equiv=\"Content-Security-Policy\" \
         content=\"default-src 'none'; style-src 'unsafe-inline'\">\
         <title>{title}: {word}</title><style>{STYLE}</style><main><h1>{title}</h1>\
         <p class=\"muted\">Messages created from {} to {}. Messages sent after {} may still be \
         under way.</p>",
        time(report.since),
        time(report.until),
        time(report.settled_until),
    );
    page += &banner(report, strict);
    page += &totals(report);
    for note in &report.notes {
        page += &format!("<p class=\"note\">Note: {}</p>", escaped(note));
    }
    page += "<h2>Over time</h2>";
    page += &chart::charts(report);
    page += &counts(report);
    page.extend(report.ledgers.iter().map(findings));
    page + "</main></html>\n"
}

/// The verdict with its numbers, and what to do next.
fn banner(report: &Report, strict: bool) -> String {
    let found = verdict::of(report, strict);
    let (text, numbers) = (
        verdict::text(report, strict),
        verdict::numbers(report, strict),
    );
    let meaning = text.strip_prefix(&format!("{numbers}; ")).unwrap_or(&text);
    format!(
        "<section class=\"verdict {}\"><h2>{}</h2><p>Result: {}.</p></section>",
        verdict::word(found),
        headline(report, found),
        escaped(meaning)
    )
}

fn headline(report: &Report, found: Verdict) -> String {
    // The slices count a message once, however many ledgers lack it.
    let missing: u64 = report.slices.iter().map(|slice| slice.missing).sum();
    let word = match found {
        Verdict::Well => "OK",
        Verdict::Ill => "Failed",
        Verdict::Unknown => "Unknown",
    };
    let mut text = format!(
        "{word}: {} of {} committed messages missing",
        thousands(missing),
        thousands(report.outbox.committed)
    );
    for (name, count) in sums(report) {
        if count > 0 && ["unexpected", "dead", "unknown", "pending"].contains(&name) {
            text += &format!(", {} {name}", thousands(count));
        }
    }
    text
}

/// The numbers of the terminal's verdict line.
fn sums(report: &Report) -> [(&'static str, u64); 7] {
    let sum = |count: fn(&LedgerReport) -> u64| report.ledgers.iter().map(count).sum::<u64>();
    [
        ("committed", report.outbox.committed),
        ("arrived", sum(|ledger| ledger.arrived)),
        ("missing", sum(|ledger| ledger.missing)),
        ("unexpected", sum(|ledger| ledger.unexpected)),
        ("dead", sum(|ledger| ledger.dead) + report.outbox.dead),
        ("unknown", sum(|ledger| ledger.unknown)),
        (
            "pending",
            sum(|ledger| ledger.under_way) + report.outbox.waiting,
        ),
    ]
}

fn totals(report: &Report) -> String {
    let tiles = sums(report).map(|(name, count)| {
        let class = problem_class(name, count);
        format!("<div><dt>{name}<dd{class}>{}</div>", thousands(count))
    });
    let scope = match report.ledgers.len() {
        0 | 1 => String::new(),
        ledgers => format!(
            "<p class=\"muted\">These totals are summed over {ledgers} ledgers, so a message can \
             count once for each.</p>"
        ),
    };
    format!("<dl>{}</dl>{scope}", tiles.concat())
}

fn problem_class(name: &str, count: u64) -> &'static str {
    match count > 0 && PROBLEMS.contains(&name) {
        true => " class=\"problem\"",
        false => "",
    }
}

/// What the outbox and each ledger counted.
fn counts(report: &Report) -> String {
    let outbox = report.outbox.counts();
    let ledgers = report.ledgers.iter();
    let ledgers = ledgers.map(|ledger| counts_row(&ledger.name, &ledger.counts()));
    format!(
        "<h2>Committed</h2>{}<h2>Arrived</h2>{}",
        counts_table(&outbox, [counts_row("outbox", &outbox)]),
        counts_table(&LedgerReport::default().counts(), ledgers)
    )
}

fn counts_table(counts: &[(&str, u64)], rows: impl IntoIterator<Item = String>) -> String {
    let names = counts.iter().map(|(name, _)| *name);
    let columns: Vec<_> = std::iter::once("ledger").chain(names).collect();
    table("numbers", &columns, rows)
}

fn counts_row(name: &str, counts: &[(&str, u64)]) -> String {
    let cells = counts
        .iter()
        .map(|(name, count)| format!("<td{}>{}", problem_class(name, *count), thousands(*count)));
    format!("<td>{}{}", escaped(name), cells.collect::<String>())
}

/// One ledger's missing messages by topic, and its examples.
fn findings(ledger: &LedgerReport) -> String {
    if ledger.examples.is_empty() {
        return String::new();
    }
    let mut text = format!("<h2>Findings in {}</h2>", escaped(&ledger.name));
    if !ledger.topics.is_empty() {
        let topics = ledger.topics.iter();
        let rows = topics.map(|t| counts_row(&t.topic, &[("missing", t.missing)]));
        text += &table("numbers narrow", &["topic", "missing"], rows);
    }
    let rows = ledger.examples.iter().map(|example| {
        format!(
            "<td>{}<td><code>{}</code><td>{}<td>{}",
            example.finding.as_str(),
            example.id,
            escaped(example.topic.as_deref().unwrap_or_default()),
            example.at.map(time).unwrap_or_default()
        )
    });
    text += "<h3>Examples</h3>";
    text + &table("text", &["finding", "message", "topic", "created"], rows)
}

/// A table that scrolls sideways on a narrow screen. `rows` holds each row's cells as HTML.
fn table(class: &str, columns: &[&str], rows: impl IntoIterator<Item = String>) -> String {
    let head: String = columns.iter().map(|name| format!("<th>{name}")).collect();
    let rows: String = rows.into_iter().map(|row| format!("<tr>{row}")).collect();
    format!(
        "<div class=\"scroll\" tabindex=\"0\"><table class=\"{class}\"><thead><tr>{head}\
         <tbody>{rows}</table></div>"
    )
}

/// Names come from users, so markup and control characters in them must stay text.
fn escaped(text: &str) -> String {
    let text = line(text).replace('&', "&amp;").replace('<', "&lt;");
    text.replace('>', "&gt;").replace('"', "&quot;")
}
