//! The checks that follow from what was observed. Nothing here does I/O.

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use outbox_core::store_rules::{finding, unknown_finding, unrouted_finding};
use outbox_core::{
    Count, DestinationStatus, Figure, Finding, FiringAlert, Severity, Status, Tally, fleet,
    waiting_text,
};

use super::{Check, Observed, Retrying, State, consumers, visited};
use crate::text::{count, duration, thousands};

/// Missing messages are an error until a daily reconciliation should have run again.
const LOSS_IS_CURRENT: TimeDelta = TimeDelta::hours(26);

/// No schedule is rarer than monthly, so an older result belongs to one that was removed.
const LOSS_IS_KNOWN: TimeDelta = TimeDelta::days(35);

/// Checks that are listed as passed when they find nothing.
const PASSED: [(&str, &str); 4] = [
    ("waiting", "no messages are overdue"),
    ("dead", "no messages are dead at a destination"),
    ("consumers", "no known consumer is behind or failing"),
    ("dead_letters", "no known consumer has dead letters"),
];

pub(super) fn checks(observed: &Observed) -> Vec<Check> {
    let mut checks = match &observed.status {
        Ok(status) => delivery(status, observed),
        Err(error) => vec![unknown(
            "status",
            error,
            "check the store's server and login",
        )],
    };
    checks.extend(consumers::checks(observed));
    match &observed.alerts {
        Ok(alerts) => {
            let new = alerts
                .iter()
                .filter(|alert| !is_listed(alert, &checks, observed));
            let tallies = observed.tallies();
            let new: Vec<_> = new.filter_map(|one| current(one, &tallies)).collect();
            checks.extend(new);
        }
        Err(error) => checks.push(unknown(
            "alerts",
            error,
            "check the store's server and login",
        )),
    }
    let is_partial = observed.inboxes.iter().any(|inbox| inbox.is_partial);
    if checks.iter().all(|check| check.state != State::Unknown) {
        for (name, text) in PASSED {
            let is_unread = is_partial && name == "dead_letters";
            if !is_unread && checks.iter().all(|check| check.finding.check != name) {
                checks.push(finding(name, text, None).into());
            }
        }
    }
    checks
}

fn delivery(status: &Status, observed: &Observed) -> Vec<Check> {
    let (visitor, tallies) = (observed.visitor(), observed.tallies());
    let relays = visited::relays(status, &tallies, visitor);
    let mut checks = vec![relays.into(), unrouted(status)];
    for (d, tally) in status.destinations.iter().zip(&tallies) {
        let retried = observed.retrying.get(&d.name);
        let found = [
            visited::standstill(d, tally, status, visitor).map(Check::from),
            retrying(tally, retried),
            dead(tally),
            losses(d, tally.reconciled_undecided, observed.at),
        ];
        checks.extend(found.into_iter().flatten().map(|check| Check {
            destination: Some(d.name.clone()),
            ..check
        }));
    }
    let of_relays = observed.roster.iter().flat_map(fleet::findings);
    checks.extend(of_relays.map(|(destination, finding)| Check {
        destination: Some(destination),
        ..finding.into()
    }));
    checks
}

fn unrouted(status: &Status) -> Check {
    let mut finding = unrouted_finding(status.unrouted.iter().map(|topic| topic.count).sum());
    if let Some(most) = status.unrouted.iter().max_by_key(|topic| topic.count) {
        finding.text += &format!(", most often with topic {:?}", most.topic);
        finding.cure = "add their topic to a destination, or correct it in the code that enqueues \
             it. Then run `outbox unrouted resend TOPIC`, or `outbox unrouted forget TOPIC`"
            .to_owned();
    }
    finding.into()
}

fn retrying(tally: &Tally, oldest: Option<&Retrying>) -> Option<Check> {
    if tally.retrying == 0 {
        return None;
    }
    let (name, all) = (&tally.destination, tally.get(Figure::Retrying));
    let (tried, held) = oldest.map_or((all, Count::default()), |oldest| oldest.split(tally));
    let states = match (tried.value, held.value) {
        (_, 0) => format!("is retrying {}", tried.of("message")),
        (0, _) => format!("has postponed {}", held.of("held message")),
        _ => format!(
            "is retrying {} and has postponed {held}",
            tried.of("message")
        ),
    };
    let mut text = format!("destination {name:?} {states}");
    if tally.waiting > tally.retrying {
        text += &format!(" ({} waiting in all)", tally.count().messages_are());
    }
    // The text of a message that was never tried would suggest a cause of its own.
    if let Some(oldest) = oldest.filter(|oldest| oldest.error != outbox_core::WAITING_FOR_TARGET) {
        let (age, error) = (duration(oldest.oldest_seconds), &oldest.error);
        let topic = &oldest.topic;
        text += &format!(", the oldest (topic {topic:?}) for {age}: {error}");
        if oldest.other_causes > 0 {
            text += &format!(
                " (and {})",
                count(oldest.other_causes as u64, "other cause")
            );
        }
    }
    let hint = format!(
        "`outbox failures {name}` shows the errors. Fix the broker or receiver and run `outbox \
         retry {name} --all`, or edit or discard the messages"
    );
    Some(Check {
        topic: oldest.map(|oldest| oldest.topic.clone()),
        ..bad(Severity::Warning, "waiting", &text, &hint)
    })
}

fn dead(tally: &Tally) -> Option<Check> {
    let (messages, name) = (tally.get(Figure::Dead).messages_are(), &tally.destination);
    let mut text = format!("{messages} dead at destination {name:?}");
    if tally.parked > 0 {
        let parked = tally.get(Figure::Parked).of("later message");
        text += &format!(", with {parked} blocked");
    }
    let hint = format!(
        "run `outbox failures {name}` to see the causes, then retry or discard the messages"
    );
    (tally.dead > 0).then(|| bad(Severity::Warning, "dead", &text, &hint))
}

fn losses(d: &DestinationStatus, undecided: u64, now: DateTime<Utc>) -> Option<Check> {
    let (found, name) = (d.reconciled.as_ref()?, &d.name);
    let age = now - found.at;
    let severity = match (found.missing, found.unexpected + undecided) {
        (0, 0) => return None,
        _ if age > LOSS_IS_KNOWN => return None,
        (1.., _) if age <= LOSS_IS_CURRENT => Severity::Error,
        _ => Severity::Warning,
    };
    let (undecided, flag) = match undecided {
        0 => (String::new(), ""),
        _ => (
            format!(", {} undecided", thousands(undecided)),
            ", with --undecided also the undecided ones",
        ),
    };
    let text = format!(
        "the reconciliation of destination {name:?} at {} found {} missing{undecided}, and {} that no \
         transaction committed",
        found.at.to_rfc3339_opts(SecondsFormat::Secs, true),
        count(found.missing, "message"),
        found.unexpected
    );
    let hint = format!(
        "list them with `outbox reconcile --scheduled -d {name}`, and add --resend to send the \
         missing ones{flag}. This result stays until the next scheduled run"
    );
    Some(bad(severity, "reconciliation", &text, &hint))
}

/// Returns whether a check already reports the subject of `alert`, from newer data.
fn is_listed(alert: &FiringAlert, checks: &[Check], observed: &Observed) -> bool {
    // A relay's alert outlasts the stop if another relay takes the destination over.
    let mut known = observed
        .status
        .iter()
        .flat_map(|status| &status.destinations);
    if alert.kind == "stopped" && known.any(|d| Some(&d.name) == alert.subject.as_ref()) {
        return true;
    }
    // These end with an operator's command, before the relay's next round.
    let mut read = observed.inboxes.iter().flat_map(|inbox| &inbox.overview);
    if matches!(
        alert.cause.as_deref(),
        Some("failing" | "stuck" | "paused" | "unfed")
    ) && read.any(|one| Some(&one.consumer) == alert.subject.as_ref())
    {
        return true;
    }
    let names: &[&str] = match alert.kind.as_str() {
        "outage" | "lag" => &["waiting"],
        "losses" if matches!(alert.cause.as_deref(), None | Some("reconciliation")) => {
            &["reconciliation"]
        }
        "unapplied" => &["consumers"],
        _ => &[],
    };
    let related = checks.iter().filter(|c| names.contains(&&*c.finding.check));
    let mut subjects = related.flat_map(|c| c.destination.iter().chain(&c.consumer));
    subjects.any(|subject| Some(subject) == alert.subject.as_ref())
}

/// Returns the check for a firing alert. The figures of `lag` are those of now, not of when it fired.
fn current(firing: &FiringAlert, tallies: &[Tally]) -> Option<Check> {
    let is_subject = |tally: &&Tally| Some(&tally.destination) == firing.subject.as_ref();
    let Some(tally) = tallies
        .iter()
        .find(is_subject)
        .filter(|_| firing.kind == "lag")
    else {
        return Some(alert(firing));
    };
    let mut check = alert(firing);
    check.finding.text = format!("{}: it is lagging", waiting_text(tally));
    (tally.waiting > 0).then_some(check)
}

/// Only a destination that the store lacks, and a loss that a broker has reported, are errors. Other
/// alerts can outlast their cause.
fn alert(alert: &FiringAlert) -> Check {
    let (name, severity) = match (alert.kind.as_str(), &alert.subject) {
        ("stopped", None) => ("maintenance", Severity::Warning),
        ("stopped", Some(_)) => ("alerts", Severity::Error),
        ("losses", _) if alert.cause.as_deref() == Some("broker") => ("alerts", Severity::Error),
        _ => ("alerts", Severity::Warning),
    };
    let (text, hint) = match alert.text.split_once(". Hint: ") {
        Some((text, hint)) if !hint.contains("`outbox doctor`") => (text, hint),
        split => (
            split.map_or(alert.text.as_str(), |parts| parts.0),
            "see the other findings, and the relay's log output",
        ),
    };
    bad(severity, name, text, hint)
}

pub(super) fn bad(severity: Severity, check: &str, text: &str, hint: &str) -> Check {
    finding(check, text, Some((severity, hint.to_owned()))).into()
}

pub(super) fn unknown(check: &str, error: &str, hint: &str) -> Check {
    unread(check, error, hint).into()
}

/// Returns the finding of a check that failed with `error`, which may have its own hint.
pub fn unread(check: &str, error: &str, hint: &str) -> Finding {
    let (error, hint) = error.split_once(". Hint: ").unwrap_or((error, hint));
    unknown_finding(check, &format!("failed to {error}"), hint)
}
