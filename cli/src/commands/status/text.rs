//! The destinations in `outbox status --wide`.

use chrono::SecondsFormat;
use outbox_core::{DestinationStatus, Figure, LeadState, Tally, UnroutedStatus};
use outbox_operations::failures::consumer_of;
use outbox_operations::status::Overview;

use super::{ESTIMATES, Waiting, consumers};
use crate::output::{line, table, thousands};
use crate::time::short;

/// Topics without a destination that are named one by one.
const UNROUTED_SHOWN: usize = 5;

pub fn human(overview: &Overview, waiting: &Waiting) -> String {
    let status = &overview.status;
    // This is not the number of messages: rollbacks and retention skip seqs.
    let mut last = thousands(u64::try_from(status.last_seq).unwrap_or(0));
    if overview.arrived_per_second >= 1.0 {
        let arrived = thousands(overview.arrived_per_second as u64);
        last.push_str(&format!(", {arrived} new messages per second"));
    }
    if let Some(timers) = waiting.timers.as_ref().filter(|timers| timers.waiting > 0) {
        last.push_str(&format!("\n{}", crate::commands::timer::summary(timers)));
    }
    if status.destinations.is_empty() {
        return format!(
            "last seq: {last}\n\nno destinations yet: `outbox relay` creates the configured ones \
             and delivers pending messages\n"
        ) + &consumers::human(overview, waiting);
    }
    let mut table = table([
        "DESTINATION",
        "STATE",
        "BACKLOG",
        "OLDEST",
        "PER SECOND",
        "EMPTY IN",
        "WAITING",
        "RETRYING",
        "POSTPONED",
        "BLOCKED",
        "DEAD",
        "EXPIRED",
        "BLOCKED KEYS",
        "GAPS",
        "LED BY",
        "BROKER",
    ]);
    let brokers = || {
        overview
            .destinations()
            .filter(|(d, _)| consumer_of(&d.broker).is_none())
    };
    for (destination, tally) in brokers() {
        let empty_in = overview.empty_in_seconds.get(&destination.name);
        table.add_row(row(destination, tally, waiting, empty_in.copied()));
    }
    let mut text = format!("last seq: {last}\n");
    text.extend(brokers().next().map(|_| format!("\n{table}\n")));
    text.push_str(&consumers::human(overview, waiting));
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
    text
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
    waiting: &Waiting,
    empty_in: Option<f64>,
) -> [String; 16] {
    let visitor = waiting.visited_by.as_deref();
    let count = |figure| waiting.count(tally, figure).short();
    let time = |seconds: Option<f64>| seconds.map_or_else(|| "-".to_owned(), short);
    let rate = d.lead.as_ref().map_or(0.0, |lead| lead.sent_per_second);
    [
        d.name.clone(),
        state(d, tally, waiting).to_owned(),
        count(Figure::Waiting),
        time(tally.oldest_waiting_seconds),
        format!("{rate:.0}"),
        time(empty_in),
        count(Figure::Pending),
        count(Figure::Retrying),
        count(Figure::Scheduled),
        count(Figure::Parked),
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
pub fn state(d: &DestinationStatus, tally: &Tally, waiting: &Waiting) -> &'static str {
    let retrying = waiting.count(tally, Figure::Retrying).value;
    match d.lead.as_ref().map(|lead| &lead.state) {
        _ if d.paused => "paused",
        Some(LeadState::Opening) => "opening",
        Some(LeadState::Running) if retrying > 0 => "retrying",
        Some(LeadState::Running) if d.retrying > 0 => "postponed",
        Some(LeadState::Running) => "running",
        Some(LeadState::Outage { .. }) => "OUTAGE",
        Some(LeadState::Stopped { .. }) => "STOPPED",
        None if waiting.visited_by.is_some() => "idle",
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
    use std::collections::BTreeMap;

    use super::*;
    use outbox_core::{ConsumerStatus, LeadReport, Status};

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
