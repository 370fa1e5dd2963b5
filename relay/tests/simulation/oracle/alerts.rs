//! Outages and deaths fire alerts. Each alert has a cause, and ends with it.

use outbox_core::{AlertKind, DeliveryState, Seq};

use super::status::{has_cause, stays_held};
use super::{Case, Rule};
use crate::plan::Millis;
use crate::spans::Spans;
use crate::trace::{Call, Fate, Notice};

/// The `outage` alert fires and resolves within this time.
const OUTAGE_LAG: Millis = 12_000;
/// A notice waits at most this long for the alert interval.
const NOTICE_LAG: Millis = 2_000;

pub fn check(case: &Case, troubles: &Spans) {
    let history = case.history;
    history
        .calls
        .iter()
        .for_each(|call| outage_fires(case, call));
    case.seqs().for_each(|seq| deaths_fire(case, seq));
    for notice in history.alerts.iter().filter(|notice| notice.is_firing) {
        let is_true = match notice.kind {
            AlertKind::Outage | AlertKind::Dead => {
                has_cause(case, troubles, &notice.relay, notice.at, NOTICE_LAG)
            }
            // No plan has a cause for any other kind, such as an unexpected duplicate.
            _ => false,
        };
        if !is_true {
            case.report(Rule::FalseAlert, format!("{notice:?} has no cause"));
        }
        if notice.kind == AlertKind::Outage {
            outage_resolves(case, troubles, notice);
        }
    }
}

fn outage_fires(case: &Case, call: &Call) {
    let (since, mut at) = (call.end, call.end + OUTAGE_LAG);
    // If calls go one at a time, a silent target adds one publish timeout.
    if !case.plan.routes[case.route].is_independent {
        let calls = case.history.calls.iter();
        let mut silent = calls.filter(|other| other.has(|fate| fate == Fate::Abandoned));
        if let Some(other) = silent.find(|other| since < other.end && other.start < at) {
            at += other.end - other.start.max(since);
        }
    }
    let mut held = call
        .messages
        .iter()
        .filter(|m| matches!(m.1, Fate::Held(_) | Fate::Unreachable));
    if let Some((seq, _)) = held.find(|m| stays_held(case, m.0, call, at))
        && !case.history.is_firing(AlertKind::Outage, at)
    {
        let text = format!("seq {seq} is held since {since}, without an alert at {at}");
        case.report(Rule::MissingAlert, text);
    }
}

/// A relay drops its alerts when it loses the lead.
fn outage_resolves(case: &Case, troubles: &Spans, notice: &Notice) {
    let at = troubles.restarting(notice.at, |start| start.saturating_add(OUTAGE_LAG));
    let leader = case.history.leader(at);
    let has_led = leader.is_some_and(|l| l.relay == notice.relay && l.at <= notice.at);
    if has_led
        && case.history.is_firing(notice.kind, at)
        && !case.interruptions.touches(at - OUTAGE_LAG, at)
    {
        case.report(
            Rule::FalseAlert,
            format!("{notice:?} is unresolved at {at}"),
        );
    }
}

fn deaths_fire(case: &Case, seq: Seq) {
    let changes = case
        .states(seq)
        .chunk_by(|a, b| a.1 == b.1)
        .map(|run| run[0]);
    for (died, _) in changes.filter(|s| s.1 == Some(DeliveryState::Dead)) {
        let last = case.tries(seq).iter().rfind(|t| t.0.end <= died);
        let (from, until) = (last.map_or(died, |t| t.0.end), died + NOTICE_LAG);
        let mut notices = case.history.alerts.iter();
        let is_alerted =
            notices.any(|n| n.kind == AlertKind::Dead && (from..=until).contains(&n.at));
        let is_repaired = case
            .states(seq)
            .iter()
            .any(|s| (died..=until).contains(&s.0) && s.1 != Some(DeliveryState::Dead));
        // A crash loses the notices that wait for their interval.
        if !is_alerted && !is_repaired && !case.failures.touches(died, until) {
            case.report(
                Rule::MissingAlert,
                format!("seq {seq} died at {died} without an alert"),
            );
        }
    }
}
