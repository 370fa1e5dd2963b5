//! The consumers in `outbox status`. One row covers a consumer and its `inbox:` destinations.

use std::collections::BTreeSet;

use chrono::Utc;
use outbox_core::{
    ConsumerFailures, ConsumerOverview, ConsumerStatus, Count, DestinationStatus, Figure, Tally,
};
use outbox_operations::failures::consumer_of;
use outbox_operations::status::Overview;

use super::Waiting;
use super::brief::Row;
use crate::output::{table, thousands};
use crate::time::short;

/// The processes and the event types that are shown of each consumer. `--json` has all.
const DETAILS_SHOWN: usize = 10;

/// What the store and the inboxes know of one consumer.
struct Consumer<'a> {
    name: &'a str,
    queue: ConsumerOverview,
    /// Whether an inbox has described its queue and its processes.
    is_read: bool,
    waiting: &'a Waiting,
    lag: Option<&'a ConsumerStatus>,
    destinations: Vec<(&'a DestinationStatus, &'a Tally)>,
}

/// Returns the tables of the consumers, their processes and their types.
pub fn human(overview: &Overview, waiting: &Waiting) -> String {
    let all = consumers(overview, waiting);
    let rows = all.iter().map(Consumer::row);
    let header = [
        "CONSUMER",
        "STATE",
        "BACKLOG",
        "OLDEST",
        "PER SECOND",
        "EMPTY IN",
        "WAITING",
        "RUNNING",
        "RETRYING",
        "POSTPONED",
        "BLOCKED",
        "DEAD",
        "PROCESSES",
        "SILENT",
        "DESTINATION",
    ];
    let mut text = section(header, rows);
    let header = [
        "CONSUMER",
        "PROCESS",
        "READS",
        "UP",
        "RUNNING",
        "LONGEST RUNNING",
    ];
    text += &section(header, all.iter().flat_map(Consumer::processes));
    let header = [
        "CONSUMER", "TOPIC", "TYPE", "APPLIED", "FAILED", "MEAN", "LONGEST",
    ];
    text + &section(header, all.iter().flat_map(Consumer::types))
}

/// Returns a row for each consumer.
pub fn brief(overview: &Overview, waiting: &Waiting) -> Vec<Row> {
    let all = consumers(overview, waiting);
    all.iter().map(Consumer::brief).collect()
}

fn section<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let (mut table, mut rows) = (table(header), rows.peekable());
    if rows.peek().is_none() {
        return String::new();
    }
    rows.for_each(|row| table.add_row(row));
    format!("\n{table}\n")
}

fn consumers<'a>(overview: &'a Overview, waiting: &'a Waiting) -> Vec<Consumer<'a>> {
    let (lags, failures) = (&overview.status.consumers, &waiting.consumer_failures);
    let fed = overview
        .destinations()
        .filter_map(|(d, _)| consumer_of(&d.broker));
    let mut names: BTreeSet<&str> = fed.collect();
    names.extend(lags.iter().map(|one| &*one.consumer));
    names.extend(failures.iter().map(|one| &*one.consumer));
    names.extend(waiting.consumer_states.iter().map(|one| &*one.consumer));
    let one = |name: &'a str| {
        let states = &waiting.consumer_states;
        let all = overview.destinations();
        Consumer {
            name,
            is_read: states.iter().any(|one| one.consumer == name),
            queue: queue(name, states, failures),
            waiting,
            lag: lags.iter().find(|one| one.consumer == name),
            destinations: all
                .filter(|(d, _)| consumer_of(&d.broker) == Some(name))
                .collect(),
        }
    };
    names.into_iter().map(one).collect()
}

/// Sums up the queues of `name`, which several inboxes can have. An older one has only `failures`.
pub fn queue(
    name: &str,
    states: &[ConsumerOverview],
    failures: &[ConsumerFailures],
) -> ConsumerOverview {
    let mut older = ConsumerOverview::default();
    for own in failures.iter().filter(|one| one.consumer == name) {
        older.retrying += own.deferred;
        older.dead += own.dead_letters;
    }
    let read = states.iter().filter(|one| one.consumer == name);
    read.cloned().reduce(sum).unwrap_or(older)
}

fn sum(mut all: ConsumerOverview, one: ConsumerOverview) -> ConsumerOverview {
    all.waiting += one.waiting;
    all.retrying += one.retrying;
    all.postponed += one.postponed;
    all.blocked += one.blocked;
    all.dead += one.dead;
    all.estimated |= one.estimated;
    all.paused_at = all.paused_at.or(one.paused_at);
    all.processes.extend(one.processes);
    all.warnings.extend(one.warnings);
    all
}

/// Returns what a consumer's queue adds to a figure of a destination.
pub fn figure(queue: &ConsumerOverview, figure: Figure) -> Count {
    let value = match figure {
        Figure::Waiting => queue.waiting + queue.retrying + queue.postponed + queue.blocked,
        Figure::Pending => queue.waiting.saturating_sub(queue.running()),
        Figure::Retrying => queue.retrying,
        Figure::Scheduled => queue.postponed,
        Figure::Parked => queue.blocked,
        Figure::Dead => queue.dead,
        _ => 0,
    };
    Count::new(value, !queue.estimated || value == 0)
}

fn or_dash(text: Option<String>) -> String {
    text.filter(|text| !text.is_empty())
        .unwrap_or_else(|| "-".to_owned())
}

fn milliseconds(ms: f64) -> String {
    match ms {
        ..10.0 => format!("{ms:.1}ms"),
        ..10_000.0 => format!("{ms:.0}ms"),
        _ => short(ms / 1_000.0),
    }
}

impl Consumer<'_> {
    fn count(&self, of: Figure) -> Count {
        let mut own = figure(&self.queue, of);
        // Only a consumer that reads a broker knows how much waits there.
        if matches!(of, Figure::Waiting | Figure::Pending)
            && (self.destinations.is_empty() || !self.is_read)
        {
            own.value = own
                .value
                .max(self.lag.and_then(|lag| lag.waiting).unwrap_or(0));
        }
        let before = self
            .destinations
            .iter()
            .map(|(_, tally)| self.waiting.count(tally, of));
        before.chain([own]).sum()
    }

    /// Returns one word for whether its messages flow, from the commit to the handler.
    fn state(&self) -> &'static str {
        let (queue, relayed) = (&self.queue, self.destinations.iter());
        let mut relayed = relayed.map(|(d, tally)| super::text::state(d, tally, self.waiting));
        let reports = self.lag.is_some_and(|lag| lag.silent_seconds.is_none());
        let runs = !queue.processes.is_empty() || (reports && self.destinations.is_empty());
        match relayed.find(|state| !matches!(*state, "running" | "idle")) {
            _ if queue.paused_at.is_some() => "paused",
            Some(state) => state,
            None if queue.warnings.iter().any(|one| one.cause == "unfed") => "NOT FED",
            None if !runs && self.is_read => "NO PROCESS",
            None if queue.retrying > 0 => "retrying",
            None if queue.postponed > 0 => "postponed",
            None if queue.blocked > 0 => "blocked",
            None if !runs => "unknown",
            None => "running",
        }
    }

    fn brief(&self) -> Row {
        let lag = self.lag.cloned().unwrap_or_default();
        let tallies = self.destinations.iter();
        let ages = tallies.filter_map(|(_, tally)| tally.oldest_waiting_seconds);
        let ages = ages.chain(lag.behind_seconds.map(|age| age as f64));
        let mut row = Row::new(self.name, self.state(), |of| self.count(of));
        let running = self.queue.running();
        row.counts
            .extend((running > 0).then(|| format!("{} in a handler", thousands(running))));
        Row {
            oldest_seconds: ages.reduce(f64::max),
            per_second: self.queue.applied_per_second().or(lag.applied_per_second),
            empty_in_seconds: lag.empty_in_seconds(),
            ..row
        }
    }

    fn row(&self) -> [String; 15] {
        let (queue, lag, brief) = (
            &self.queue,
            self.lag.cloned().unwrap_or_default(),
            self.brief(),
        );
        let names = Vec::from_iter(self.destinations.iter().map(|(d, _)| &*d.name));
        let read = |count| or_dash(self.is_read.then(|| thousands(count)));
        [
            self.name.to_owned(),
            self.state().to_owned(),
            self.count(Figure::Waiting).short(),
            or_dash(brief.oldest_seconds.map(short)),
            or_dash(brief.per_second.map(|rate| format!("{rate:.0}"))),
            or_dash(lag.empty_in_seconds().map(short)),
            self.count(Figure::Pending).short(),
            read(queue.running()),
            self.count(Figure::Retrying).short(),
            self.count(Figure::Scheduled).short(),
            self.count(Figure::Parked).short(),
            self.count(Figure::Dead).short(),
            read(queue.processes.len() as u64),
            or_dash(lag.silent_seconds.map(|age| short(age as f64))),
            or_dash(Some(names.join(", "))),
        ]
    }

    /// A process with a stuck handler comes first.
    fn processes(&self) -> impl Iterator<Item = [String; 6]> {
        let all = self.queue.processes.iter();
        let all = all.map(|one| {
            (
                one,
                one.oldest.iter().max_by_key(|running| running.ms as u64),
            )
        });
        let mut all = Vec::from_iter(all);
        all.sort_by_key(|(_, longest)| std::cmp::Reverse(longest.map(|running| running.ms as u64)));
        all.into_iter().take(DETAILS_SHOWN).map(|(one, longest)| {
            let up = one.started_at.map(|at| outbox_core::age(at, Utc::now()));
            [
                self.name.to_owned(),
                one.instance.clone(),
                or_dash(one.source.clone()),
                or_dash(up.map(|up| short(up.as_secs_f64()))),
                or_dash(one.workers.map(|all| format!("{} of {all}", one.running))),
                or_dash(
                    longest.map(|m| format!("{} {} {}", milliseconds(m.ms), m.event_type, m.id)),
                ),
            ]
        })
    }

    /// The type that has taken the most time comes first.
    fn types(&self) -> impl Iterator<Item = [String; 7]> {
        let mut all = self.queue.types();
        all.sort_by(|a, b| b.total_ms.total_cmp(&a.total_ms));
        all.into_iter().take(DETAILS_SHOWN).map(|one| {
            let attempts = one.applied.saturating_add(one.failed).max(1);
            [
                self.name.to_owned(),
                one.topic,
                or_dash(Some(one.event_type)),
                thousands(one.applied),
                thousands(one.failed),
                milliseconds(one.total_ms / attempts as f64),
                milliseconds(one.max_ms),
            ]
        })
    }
}
