//! The report as one self-contained HTML page, without scripts or external assets.

mod chart;
#[cfg(test)]
mod tests;

use std::path::Path;

use outbox_reconcile::{LedgerReport, Verdict};

use super::text::{self, time};
use super::verdict::Found;
use crate::exit::{Exit, Problem};
use crate::output::{line, thousands};

const STYLE: &str = include_str!("html/style.css");

/// Counts that rule out the verdict `ok` when they are above 0.
const PROBLEMS: [&str; 4] = ["missing", "unexpected", "dead", "undecided"];

/// Writes the page, replacing an existing file.
pub(super) fn write(path: &Path, found: Found<'_>) -> Result<(), Problem> {
    std::fs::write(path, page(found)).map_err(|error| {
        let text = format!("write the report to {}: {error}", path.display());
        Problem::new(Exit::Failed, text)
    })
}

fn page(found: Found<'_>) -> String {
    let report = found.report;
    let title = format!("Reconciliation of {}", escaped(&report.destination));
    let word = found.word();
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
    page += &banner(found);
    page += &totals(found);
    for note in &report.notes {
        page += &format!("<p class=\"note\">Note: {}</p>", escaped(note));
    }
    page += "<h2>Over time</h2>";
    page += &chart::charts(report);
    page += &counts(found);
    page.extend(report.ledgers.iter().map(findings));
    page + "</main></html>\n"
}

/// The verdict with its numbers, and what to do next.
fn banner(found: Found<'_>) -> String {
    format!(
        "<section class=\"verdict {}\"><h2>{}</h2><p>Result: {}.</p></section>",
        found.word(),
        headline(found),
        escaped(&found.summary(false))
    )
}

fn headline(found: Found<'_>) -> String {
    let report = found.report;
    let word = match found.verdict() {
        Verdict::Well => "OK",
        Verdict::Ill => "Failed",
        Verdict::Unknown => "Unknown",
    };
    let mut text = format!(
        "{word}: {} of {} committed messages missing",
        thousands(found.missing()),
        thousands(report.outbox.committed)
    );
    for (name, count) in found.sums() {
        if count > 0 && !["committed", "arrived", "missing"].contains(&name) {
            text += &format!(", {} {name}", thousands(count));
        }
    }
    text
}

fn totals(found: Found<'_>) -> String {
    let tiles = found.sums().into_iter().map(|(name, count)| {
        let class = problem_class(name, count);
        format!("<div><dt>{name}<dd{class}>{}</div>", thousands(count))
    });
    let scope = match found.report.ledgers.len() {
        0 | 1 => String::new(),
        ledgers => format!(
            "<p class=\"muted\">These totals are summed over {ledgers} ledgers, so a message can \
             count once for each.</p>"
        ),
    };
    format!("<dl>{}</dl>{scope}", tiles.collect::<String>())
}

fn problem_class(name: &str, count: u64) -> &'static str {
    match count > 0 && PROBLEMS.contains(&name) {
        true => " class=\"problem\"",
        false => "",
    }
}

/// What the outbox and each ledger counted.
fn counts(found: Found<'_>) -> String {
    let outbox = found.outbox_counts();
    let ledgers = found.report.ledgers.iter();
    let ledgers = ledgers.map(|ledger| counts_row(&ledger.name, &text::counts(ledger)));
    format!(
        "<h2>Committed</h2>{}<h2>Arrived</h2>{}",
        counts_table(&outbox, [counts_row("outbox", &outbox)]),
        counts_table(&text::counts(&LedgerReport::default()), ledgers)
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
