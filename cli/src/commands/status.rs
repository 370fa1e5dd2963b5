//! `outbox status`: the store at a glance.

use std::collections::BTreeMap;

use chrono::SecondsFormat;
use outbox_core::{
    Admin, ConsumerFailures, ConsumerHealth, ConsumerStatus, Counting, DestinationStatus, Figure,
    LeadState, Reading, Tally, TimerSummary, UnroutedStatus,
};
use outbox_operations::Brokers;
use outbox_operations::status::{Overview, overview_with};
use outbox_operations::verdict::{
    Check, Observed, ObservedInbox, Retrying, State, judge, observe_reading,
};
use serde::Serialize;

use super::hints;
use super::verdict::{
    examine, known_inboxes, lines, observe_inboxes, or_unknown, size_limit, word,
};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{Output, Table, line, table, thousands};
use crate::time::short;

/// Topics without a destination that are named one by one.
const UNROUTED_SHOWN: usize = 5;

/// Problems that are shown above the tables.
const PROBLEMS_SHOWN: usize = 10;

/// Follows a table that has estimates.
pub(super) const ESTIMATES: &str =
    "\n~ marks an estimate. `outbox status --exact` counts every message\n";

#[derive(Serialize)]
pub(super) struct Report {
    state: State,
    headline: String,
    pub problems: Vec<Check>,
    #[serde(flatten)]
    pub overview: Overview,
    #[serde(flatten)]
    waiting: Waiting,
    /// Read from the inboxes, so it needs no relay.
    consumer_health: Vec<ConsumerHealth>,
    /// Why the health of some consumers is unknown.
    inbox_errors: Vec<String>,
}

impl Report {
    /// Returns the age of the oldest message that waits for any destination.
    pub fn oldest_seconds(&self) -> Option<f64> {
        let ages = self.waiting.oldest_waiting_seconds.values();
        ages.copied().reduce(f64::max)
    }

    /// Returns a relay that serves the store, for a table.
    pub fn relay(&self) -> String {
        let mut relays = self.overview.status.relays.iter();
        match (relays.find(|relay| relay.alive), &self.waiting.visited_by) {
            (Some(relay), _) => relay.instance.clone(),
            (None, Some(visitor)) => format!("{visitor} (visits)"),
            (None, None) => "-".to_owned(),
        }
    }
}

/// The age of waiting messages, and the relay and timers that they wait for.
#[derive(Default, Serialize)]
struct Waiting {
    /// By destination.
    oldest_waiting_seconds: BTreeMap<String, f64>,
    retry_causes: BTreeMap<String, Retrying>,
    consumer_failures: Vec<ConsumerFailures>,
    /// The relay that serves this store among many, and leads it only while it has work.
    #[serde(skip_serializing_if = "Option::is_none")]
    visited_by: Option<String>,
    /// Null if they cannot be read. The verdict then has the cause.
    timers: Option<TimerSummary>,
}

/// Runs the command. Its exit status does not depend on the verdict; that of `doctor` does.
pub async fn run(
    args: &crate::args::Status,
    admin: &dyn Admin,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    let inboxes = known_inboxes(settings);
    let report = report(
        admin,
        args.counting(),
        settings,
        settings,
        observe_inboxes(&inboxes),
    )
    .await?;
    output.emit(&report, |report| {
        let text = summary(report) + "\n" + &human(&report.overview, &report.waiting);
        hints::usable(&text, settings)
    })?;
    Ok(Exit::Ok)
}

/// Reads one store.
pub(super) async fn report(
    admin: &dyn Admin,
    counting: Counting,
    settings: &Settings,
    brokers: &dyn Brokers,
    inboxes: impl Future<Output = Vec<ObservedInbox>>,
) -> Result<Report, Problem> {
    let mut overview = overview_with(admin, counting).await?;
    let reading = Reading::new(overview.status.clone(), overview.tallies.clone());
    let (examined, observed) = tokio::join!(examine(admin, settings, brokers), async {
        observe_reading(admin, Ok(reading), inboxes.await).await
    });
    let mut examined = or_unknown(examined);
    examined.extend(size_limit(admin, settings).await);
    let verdict = hints::in_verdict(judge(&observed, &examined), settings);
    let visited_by = observed.visitor().map(|visitor| visitor.instance.clone());
    let timers = match admin.timers() {
        Some(timers) => timers.summary().await.ok(),
        None => None,
    };
    let Observed {
        status, inboxes, ..
    } = observed;
    overview.status = status.unwrap_or(overview.status);
    Ok(Report {
        state: verdict.state,
        problems: verdict.problems().cloned().collect(),
        headline: verdict.headline,
        overview,
        waiting: Waiting {
            oldest_waiting_seconds: observed.oldest_seconds,
            retry_causes: observed.retrying,
            consumer_failures: inboxes.iter().flat_map(|i| i.failures.clone()).collect(),
            visited_by,
            timers,
        },
        consumer_health: inboxes.iter().flat_map(|i| i.health.clone()).collect(),
        inbox_errors: inboxes.into_iter().filter_map(|i| i.error).collect(),
    })
}

fn summary(report: &Report) -> String {
    let shown = report.problems.iter().take(PROBLEMS_SHOWN);
    let shown: String = shown.map(lines).collect();
    match report.problems.len() {
        0 => format!("{}: {}\n", word(report.state), report.headline),
        1..=PROBLEMS_SHOWN => shown,
        all => format!("{shown}`outbox doctor` lists all {all} problems\n"),
    }
}

fn human(overview: &Overview, waiting: &Waiting) -> String {
    let status = &overview.status;
    // This is not the number of messages: rollbacks and retention skip seqs.
    let mut last = thousands(u64::try_from(status.last_seq).unwrap_or(0));
    if overview.arrived_per_second >= 1.0 {
        let arrived = thousands(overview.arrived_per_second as u64);
        last.push_str(&format!(", {arrived} new messages per second"));
    }
    if let Some(timers) = waiting.timers.as_ref().filter(|timers| timers.waiting > 0) {
        last.push_str(&format!("\n{}", super::timer::summary(timers)));
    }
    if status.destinations.is_empty() {
        return format!(
            "last seq: {last}\n\nno destinations yet: `outbox relay` creates the configured ones \
             and delivers pending messages\n"
        );
    }
    let mut table = table([
        "DESTINATION",
        "STATE",
        "WAITING",
        "OLDEST",
        "PER SECOND",
        "EMPTY IN",
        "PENDING",
        "RETRYING",
        "PARKED",
        "SCHEDULED",
        "DEAD",
        "EXPIRED",
        "BLOCKED KEYS",
        "GAPS",
        "LED BY",
        "BROKER",
    ]);
    let visitor = waiting.visited_by.as_deref();
    for (destination, tally) in overview.destinations() {
        let empty_in = overview.empty_in_seconds.get(&destination.name);
        table.add_row(row(destination, tally, visitor, empty_in.copied()));
    }
    let mut text = format!("last seq: {last}\n\n{table}\n");
    if overview
        .tallies
        .iter()
        .any(|tally| !tally.estimated.is_empty())
    {
        text.push_str(ESTIMATES);
    }
    text.extend(status.destinations.iter().filter_map(stalled));
    text.extend(overview.destinations().filter_map(reconciled));
    text.push_str(&unrouted(&status.unrouted));
    if !status.consumers.is_empty() {
        let table = consumers(&status.consumers, &waiting.consumer_failures);
        text.push_str(&format!("\n{table}\n"));
    }
    text
}

/// Shows the lag of each consumer.
fn consumers(all: &[ConsumerStatus], failures: &[ConsumerFailures]) -> Table {
    let mut table = table([
        "CONSUMER",
        "OLDEST",
        "WAITING",
        "PER SECOND",
        "EMPTY IN",
        "SILENT",
        "DEFERRED",
        "DEAD LETTERS",
    ]);
    let some = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
    for consumer in all {
        let own = || {
            failures
                .iter()
                .filter(|of| of.consumer == consumer.consumer)
        };
        table.add_row([
            consumer.consumer.clone(),
            some(consumer.behind_seconds.map(|age| short(age as f64))),
            some(consumer.waiting.map(thousands)),
            some(consumer.applied_per_second.map(|rate| format!("{rate:.0}"))),
            some(consumer.empty_in_seconds().map(short)),
            some(consumer.silent_seconds.map(|age| short(age as f64))),
            thousands(own().map(|of| of.deferred).sum()),
            thousands(own().map(|of| of.dead_letters).sum()),
        ]);
    }
    table
}

/// Shows the result of the last scheduled reconciliation.
fn reconciled((d, tally): (&DestinationStatus, &Tally)) -> Option<String> {
    let found = d.reconciled.as_ref()?;
    let (name, at) = (&d.name, found.at.to_rfc3339_opts(SecondsFormat::Secs, true));
    let undecided = match tally.reconciled_undecided {
        0 => String::new(),
        count => format!("{} undecided, ", thousands(count)),
    };
    Some(match found.is_well() && undecided.is_empty() {
        true => format!("\nreconciled: nothing was missing for {name:?} at {at}\n"),
        false => format!(
            "\nLOSSES: {name:?} had {} missing, {undecided}{} dead and {} unexpected messages at {at}. \
             Hint: list them with `outbox reconcile --scheduled -d {name}`\n",
            thousands(found.missing),
            thousands(found.dead),
            thousands(found.unexpected)
        ),
    })
}

/// Shows only the topics with the most messages, because a service that generates names has
/// thousands.
fn unrouted(all: &[UnroutedStatus]) -> String {
    let mut largest: Vec<&UnroutedStatus> = all.iter().collect();
    largest.sort_by_key(|topic| std::cmp::Reverse(topic.count));
    let rest = largest.split_off(largest.len().min(UNROUTED_SHOWN));
    let lines = largest.iter().map(|topic| {
        format!(
            "\nUNROUTED: {} messages of topic {:?} (seq {} to {}): no destination covered it\n",
            thousands(topic.count),
            topic.topic,
            topic.first,
            topic.last
        )
    });
    let mut text: String = lines.collect();
    if !rest.is_empty() {
        text.push_str(&format!(
            "\nUNROUTED: {} messages of {} more topics: `outbox unrouted list` shows all\n",
            thousands(rest.iter().map(|topic| topic.count).sum()),
            thousands(rest.len() as u64)
        ));
    }
    text
}

fn row(
    d: &DestinationStatus,
    tally: &Tally,
    visitor: Option<&str>,
    empty_in: Option<f64>,
) -> [String; 16] {
    let count = |figure| tally.get(figure).short();
    let time = |seconds: Option<f64>| seconds.map_or_else(|| "-".to_owned(), short);
    let rate = d.lead.as_ref().map_or(0.0, |lead| lead.sent_per_second);
    [
        d.name.clone(),
        state(d, visitor.is_some()).to_owned(),
        count(Figure::Waiting),
        time(tally.oldest_waiting_seconds),
        format!("{rate:.0}"),
        time(empty_in),
        count(Figure::Pending),
        count(Figure::Retrying),
        count(Figure::Parked),
        count(Figure::Scheduled),
        count(Figure::Dead),
        count(Figure::Expired),
        count(Figure::BlockedKeys),
        thousands(d.gaps),
        match (&d.owner, &d.lead, visitor) {
            (Some(owner), Some(_), _) => owner.clone(),
            (_, _, Some(visitor)) => format!("{visitor} (visits)"),
            (Some(owner), None, None) => format!("{owner} (gone)"),
            (None, _, None) => "-".to_owned(),
        },
        d.broker.clone(),
    ]
}

/// One word for whether messages flow.
fn state(d: &DestinationStatus, is_visited: bool) -> &'static str {
    match d.lead.as_ref().map(|lead| &lead.state) {
        _ if d.paused => "paused",
        Some(LeadState::Opening) => "opening",
        Some(LeadState::Running) if d.retrying > 0 => "retrying",
        Some(LeadState::Running) => "running",
        Some(LeadState::Outage { .. }) => "OUTAGE",
        Some(LeadState::Stopped { .. }) => "STOPPED",
        None if is_visited => "idle",
        None => "NO RELAY",
    }
}

/// Repeats the relay's error below the table, where a script may look for it.
fn stalled(d: &DestinationStatus) -> Option<String> {
    let (word, what, text) = match &d.lead.as_ref()?.state {
        LeadState::Outage { text } => ("OUTAGE", "is stalled:", text),
        LeadState::Stopped { text } => ("STOPPED", "needs operator action: failed to", text),
        LeadState::Opening | LeadState::Running => return None,
    };
    Some(format!("\n{word}: {:?} {what} {}\n", d.name, line(text)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use outbox_core::{LeadReport, Status};

    #[test]
    fn an_outage_a_pause_and_a_missing_relay_are_seen_at_a_glance() {
        let outage = LeadState::Outage {
            text: "refused".to_owned(),
        };
        let led = |state| {
            Some(LeadReport {
                state,
                sent_per_second: 12.4,
            })
        };
        let one = |name: &str, lead, paused| DestinationStatus {
            name: name.to_owned(),
            lead,
            paused,
            pending: 1_234,
            ..DestinationStatus::default()
        };
        let status = Status {
            destinations: vec![
                one("a", led(outage), false),
                one("b", None, true),
                one("c", None, false),
                one("d", led(LeadState::Running), false),
            ],
            ..Status::default()
        };
        let text = human(&Overview::new(status, 0.0), &Waiting::default());
        for words in [
            "OUTAGE ",
            "paused ",
            "NO RELAY ",
            "running ",
            " 12 ",
            "~1,234",
        ] {
            assert!(text.contains(words), "no {words:?} in {text}");
        }
        assert!(text.contains("OUTAGE: \"a\" is stalled: refused"), "{text}");
    }

    #[test]
    fn a_backlog_is_gone_when_more_is_sent_than_comes() {
        let one = |name: &str, sent_per_second| DestinationStatus {
            name: name.to_owned(),
            lead: Some(LeadReport {
                sent_per_second,
                state: LeadState::Running,
            }),
            pending: 1_000,
            oldest_pending_seconds: Some(60.0),
            cursor: 1_000,
            ..DestinationStatus::default()
        };
        let status = Status {
            last_seq: 3_000,
            destinations: vec![one("gains", 70.0), one("loses", 50.0)],
            consumers: vec![ConsumerStatus {
                waiting: Some(4_000_000),
                ..ConsumerStatus::new("billing".to_owned(), 300.0, Some(7_200.0))
            }],
            ..Status::default()
        };
        // Each destination has half of the messages after its cursor, so it is assumed to get half
        // of the new ones.
        let overview = Overview::new(status, 100.0);
        let expected = BTreeMap::from([("gains".to_owned(), 50.0)]);
        assert_eq!(overview.empty_in_seconds, expected);
        let text = human(&overview, &Waiting::default());
        for words in [
            "100 new messages per second",
            " 50s ",
            "billing ",
            " 2h ",
            " 4,000,000 ",
            " 5m",
        ] {
            assert!(text.contains(words), "no {words:?} in {text}");
        }
    }

    #[test]
    fn of_many_topics_without_a_destination_the_largest_are_named() {
        let topic = |n: u64| UnroutedStatus {
            topic: format!("made-up-{n}"),
            count: n,
            first: 1,
            last: 9,
        };
        let text = unrouted(&(1..=100).map(topic).collect::<Vec<_>>());
        assert_eq!(text.matches("UNROUTED").count(), UNROUTED_SHOWN + 1);
        assert!(
            text.contains("100 messages of topic \"made-up-100\""),
            "{text}"
        );
        assert!(text.contains("4,560 messages of 95 more topics"), "{text}");
        assert_eq!(unrouted(&[]), "");
    }
}
