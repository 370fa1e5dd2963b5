//! The report as one page that needs nothing else: to be kept, or handed to somebody.

use std::fmt::Write as _;
use std::path::Path;

use outbox_reconcile::{LedgerReport, Report, Slice, Verdict};

use super::told::time;
use super::verdict;
use crate::exit::{Exit, Problem};
use crate::output::thousands;

/// The plot, in its own units.
const WIDTH: f64 = 900.0;
const HEIGHT: f64 = 160.0;

const STYLE: &str = "body{font:15px/1.5 system-ui,sans-serif;max-width:60rem;margin:2rem auto;padding:0 1rem}\
     table{border-collapse:collapse}th,td{padding:.25rem .8rem;text-align:right;border-bottom:1px solid #ccc}\
     th:first-child,td:first-child{text-align:left}code{font-size:90%}svg{width:100%;height:auto}\
     .well{color:#176639}.ill{color:#a11}";

/// Writes the page, in place of whatever was there.
pub(super) fn write(path: &Path, report: &Report, strict: bool) -> Result<(), Problem> {
    std::fs::write(path, page(report, strict)).map_err(|error| {
        let text = format!("write the report to {}: {error}", path.display());
        Problem::new(Exit::Failed, text)
    })
}

fn page(report: &Report, strict: bool) -> String {
    let destination = escaped(&report.destination);
    let (since, until) = (time(report.since), time(report.until));
    let class = match verdict::of(report, strict) {
        Verdict::Well => "well",
        Verdict::Ill | Verdict::Unknown => "ill",
    };
    let verdict = escaped(&verdict::text(report, strict));
    let outbox = report.outbox.counts();
    let mut page = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>Reconciliation of \
         {destination}</title><style>{STYLE}</style><h1>Reconciliation of \
         {destination}</h1><p>Messages created from {since} to {until}. Messages sent after {} \
         may still be under way.</p><p \
         class=\"{class}\"><strong>{verdict}</strong></p><h2>Committed</h2><table>{}{}</table>",
        time(report.settled_until),
        counts_head(&outbox),
        row("outbox", &outbox),
    );
    page.push_str("<h2>Arrived</h2><table>");
    page.push_str(&counts_head(&LedgerReport::default().counts()));
    for ledger in &report.ledgers {
        page.push_str(&row(&ledger.name, &ledger.counts()));
    }
    page.push_str("</table>");
    page.extend(
        report
            .notes
            .iter()
            .map(|note| format!("<p>{}</p>", escaped(note))),
    );
    page.push_str("<h2>Over time</h2>");
    page.push_str(&plot(&report.slices));
    page.extend(report.ledgers.iter().map(found));
    page.push_str("</html>\n");
    page
}

fn head(columns: &[&str]) -> String {
    let cells: String = columns.iter().map(|name| format!("<th>{name}")).collect();
    format!("<tr>{cells}")
}

/// Over counts, the names that they have.
fn counts_head(counts: &[(&str, u64)]) -> String {
    let names = counts.iter().map(|(name, _)| *name);
    head(&std::iter::once("").chain(names).collect::<Vec<_>>())
}

fn row(name: &str, counts: &[(&str, u64)]) -> String {
    let cells = counts
        .iter()
        .map(|(_, count)| format!("<td>{}", thousands(*count)));
    format!("<tr><td>{}{}", escaped(name), cells.collect::<String>())
}

fn found(ledger: &LedgerReport) -> String {
    if ledger.examples.is_empty() {
        return String::new();
    }
    let mut text = format!("<h2>{}</h2><table>", escaped(&ledger.name));
    text.push_str(&head(&["finding", "message", "topic", "created"]));
    for example in &ledger.examples {
        let topic = escaped(example.topic.as_deref().unwrap_or_default());
        let at = example.at.map(time).unwrap_or_default();
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            "<tr><td>{}<td><code>{}</code><td>{topic}<td>{at}",
            example.finding.as_str(),
            example.id
        );
    }
    text + "</table>"
}

/// Bars of what was committed and, in them, of what is missing; a line for how long messages took.
fn plot(slices: &[Slice]) -> String {
    let most = slices.iter().map(|s| s.committed).max().unwrap_or(0).max(1);
    let slowest = slices.iter().map(|s| s.lag_seconds).fold(0.0, f64::max);
    let width = WIDTH / slices.len().max(1) as f64;
    let (mut bars, mut line) = (String::new(), String::new());
    for (at, slice) in slices.iter().enumerate() {
        let x = at as f64 * width;
        for (count, colour) in [(slice.committed, "#9bbbd4"), (slice.missing, "#c22")] {
            if count > 0 {
                // What is missing is seen however little it is.
                let height = (count as f64 / most as f64 * HEIGHT).max(2.0);
                let _ = write!(
                    bars,
                    "<rect x=\"{x:.1}\" y=\"{:.1}\" width=\"{:.1}\" height=\"{height:.1}\" fill=\"{colour}\"/>",
                    HEIGHT - height,
                    width * 0.85
                );
            }
        }
        if slowest > 0.0 {
            let y = HEIGHT - slice.lag_seconds / slowest * HEIGHT;
            let _ = write!(line, "{:.1},{y:.1} ", x + width / 2.0);
        }
    }
    format!(
        "<svg viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\"><title>Messages over \
         time</title>{bars}<polyline points=\"{line}\" fill=\"none\" \
         stroke=\"#555\"/></svg><p>Blue: committed, at most {} in a bar. Red: missing. Line: \
         maximum latency to a consumer, at most {slowest:.1} s.</p>",
        thousands(most)
    )
}

/// Names come from outside.
fn escaped(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    text.replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use chrono::{DateTime, Utc};
    use outbox_reconcile::OutboxReport;

    use super::*;

    #[test]
    fn a_page_shows_losses_and_runs_nothing_that_a_name_says() {
        let report = Report {
            destination: "orders".to_owned(),
            since: DateTime::UNIX_EPOCH,
            until: Utc::now(),
            settled_until: Utc::now(),
            outbox: OutboxReport::default(),
            ledgers: vec![LedgerReport {
                name: "file <script>.csv".to_owned(),
                missing: 1_234,
                ..LedgerReport::default()
            }],
            notes: Vec::new(),
            slices: vec![Slice {
                committed: 5_000,
                missing: 1,
                lag_seconds: 0.5,
            }],
        };
        let page = page(&report, false);
        assert!(
            page.contains("<td>1,234") && page.contains("problems were found"),
            "{page}"
        );
        assert!(
            page.contains("height=\"2.0\" fill=\"#c22\""),
            "one loss among thousands is seen"
        );
        assert!(!page.contains("<script"), "{page}");
    }
}
