//! `outbox status` in 80 columns: a sentence for each destination and consumer, without zeros.

use outbox_core::{Count, Figure};
use outbox_operations::failures::consumer_of;
use outbox_operations::text::count;
use outbox_operations::verdict::Check;

use super::{ESTIMATES, PROBLEMS_SHOWN, Report, consumers, text};
use crate::commands::verdict::word;
use crate::commands::{conclusion, hints};
use crate::config::Settings;
use crate::output::{fitted, line, thousands, wrapped};
use crate::time::short;

/// Longer names are not aligned.
const NAME_WIDTH_MAX: usize = 24;

/// The states of messages, as `outbox failures` names them.
const STATES: [(Figure, &str); 6] = [
    (Figure::Pending, "waiting"),
    (Figure::Retrying, "retrying"),
    (Figure::Scheduled, "postponed"),
    (Figure::Parked, "blocked"),
    (Figure::Dead, "dead"),
    (Figure::Expired, "expired"),
];

/// A destination, a consumer or a store.
#[derive(Default)]
pub struct Row {
    pub name: String,
    pub state: String,
    pub counts: Vec<String>,
    pub oldest_seconds: Option<f64>,
    pub per_second: Option<f64>,
    pub empty_in_seconds: Option<f64>,
}

impl Row {
    /// Returns a row with each count of messages that is not zero.
    pub fn new(name: &str, state: &str, of: impl Fn(Figure) -> Count) -> Self {
        let counts = STATES.into_iter().map(|(figure, word)| (of(figure), word));
        let counts = counts.filter(|(count, _)| count.value > 0);
        Self {
            name: line(name),
            state: state.to_owned(),
            counts: (counts.map(|(count, word)| format!("{} {word}", count.short()))).collect(),
            ..Self::default()
        }
    }

    fn sentence(&self) -> String {
        let has_backlog = !self.counts.is_empty();
        let time = |seconds: Option<f64>| seconds.filter(|s| *s >= 1.0 && has_backlog).map(short);
        let rate = self.per_second.filter(|rate| *rate >= 0.5);
        let pace = [
            time(self.oldest_seconds).map(|age| format!("oldest {age}")),
            rate.map(|rate| format!("{}/s", thousands(rate.round() as u64))),
            time(self.empty_in_seconds).map(|left| format!("empty in {left}")),
        ];
        let pace = Vec::from_iter(pace.into_iter().flatten()).join(", ");
        let parts = [self.state.clone(), self.counts.join(", "), pace];
        Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join("; ")
    }
}

/// Returns the rows under their title, or nothing if there are none.
pub fn section(title: &str, rows: &[Row]) -> String {
    let widths = rows.iter().map(|row| row.name.chars().count());
    let Some(width) = widths.map(|width| width.min(NAME_WIDTH_MAX)).max() else {
        return String::new();
    };
    let one = |row: &Row| match row.name.chars().count() > width {
        true => format!("  {}\n", row.name) + &wrapped(&" ".repeat(width + 4), &row.sentence()),
        false => wrapped(&format!("  {:width$}  ", row.name), &row.sentence()),
    };
    let text: String = rows.iter().map(one).collect();
    let has_estimate = rows
        .iter()
        .flat_map(|row| &row.counts)
        .any(|count| count.contains('~'));
    format!(
        "{title}\n{text}{}",
        if has_estimate { ESTIMATES } else { "" }
    )
}

/// Returns a problem and its hint, wrapped.
pub fn problem(check: &Check) -> String {
    let (name, text, hint) = (
        &check.finding.check,
        &check.finding.text,
        &check.finding.cure,
    );
    let text = line(text.strip_prefix("unknown: ").unwrap_or(text));
    let text = wrapped("  ", &format!("{} {name}: {text}", word(check.state)));
    let hint = (!hint.is_empty()).then(|| wrapped("  ", &format!("hint: {hint}")));
    text.trim_start().to_owned() + &hint.unwrap_or_default()
}

pub(super) fn human(report: &Report, settings: &Settings) -> String {
    let (overview, waiting) = (&report.overview, &report.waiting);
    let brokers = (overview.destinations()).filter(|(d, _)| consumer_of(&d.broker).is_none());
    let destinations = brokers.map(|(d, tally)| Row {
        oldest_seconds: tally.oldest_waiting_seconds,
        per_second: d.lead.as_ref().map(|lead| lead.sent_per_second),
        empty_in_seconds: overview.empty_in_seconds.get(&d.name).copied(),
        ..Row::new(&d.name, text::state(d, tally, waiting), |of| {
            waiting.count(tally, of)
        })
    });
    let mut notes = String::new();
    if overview.status.destinations.is_empty() {
        notes += "no destinations yet: `outbox relay` creates the configured ones\n";
    }
    if let Some(timers) = waiting.timers.as_ref().filter(|timers| timers.waiting > 0) {
        notes += &wrapped("", &crate::commands::timer::summary(timers));
    }
    let all = report.problems.len();
    if all > PROBLEMS_SHOWN {
        let all = count(all as u64, "problem");
        notes += &format!("`outbox doctor` lists all {all}\n");
    }
    let rows = conclusion::paragraphs(&[
        section("Destinations", &Vec::from_iter(destinations)),
        section("Consumers", &consumers::brief(overview, waiting)),
        notes,
    ]);
    fitted(&conclusion::paragraphs(&[
        hints::usable(&rows, settings),
        conclusion::unwatched(settings),
        report
            .problems
            .iter()
            .take(PROBLEMS_SHOWN)
            .rev()
            .map(problem)
            .collect(),
        conclusion::of(&report.problems),
    ]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_omits_what_is_zero() {
        let count = |figure| Count::new(if figure == Figure::Dead { 1_200 } else { 0 }, true);
        let busy = Row {
            oldest_seconds: Some(120.0),
            per_second: Some(0.0),
            ..Row::new("orders", "running", count)
        };
        let idle = Row::new("b", "paused", |_| Count::new(0, true));
        assert_eq!(
            section("Destinations", &[busy, idle]),
            "Destinations\n  orders  running; 1,200 dead; oldest 2m\n  b       paused\n"
        );
    }
}
