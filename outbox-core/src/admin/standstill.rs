//! The doctor's checks of delivery: whether relays run, and whether a destination has stalled.

use crate::admin::{DestinationStatus, Figure, Status, Tally};
use crate::health::{Count, Finding, LeadState, Severity};

/// A destination with a leader counts as stalled when its oldest message is this many seconds old.
/// A message is normally sent within milliseconds.
const WAITING_MAX: f64 = 60.0;

const START: &str = "start `outbox relay` with this store's configuration";

/// One finding about the relays, and one for each destination that cannot deliver or is retrying.
/// [`Reading::findings`](crate::Reading::findings) also knows what waits without being pending.
#[doc(hidden)]
pub fn delivery_findings(status: &Status) -> Vec<Finding> {
    findings(status, &tallies(status))
}

/// [`relays_finding_with`], for a status without tallies.
#[doc(hidden)]
pub fn relays_finding(status: &Status) -> Finding {
    relays_finding_with(status, &tallies(status))
}

/// [`standstill_finding_with`], for a status without tallies.
#[doc(hidden)]
pub fn standstill_finding(d: &DestinationStatus, status: &Status) -> Option<Finding> {
    standstill_finding_with(d, &d.into(), status)
}

fn tallies(status: &Status) -> Vec<Tally> {
    status.destinations.iter().map(Tally::from).collect()
}

pub(crate) fn findings(status: &Status, tallies: &[Tally]) -> Vec<Finding> {
    let mut findings = vec![relays_finding_with(status, tallies)];
    let destinations = status.destinations.iter().zip(tallies);
    findings.extend(destinations.filter_map(|(d, t)| standstill_finding_with(d, t, status)));
    findings.extend(tallies.iter().filter_map(retried));
    if findings.len() == 1 && findings[0].severity == Severity::Ok {
        findings.push(ok("waiting", "no messages are overdue"));
    }
    findings
}

fn retried(tally: &Tally) -> Option<Finding> {
    let text = format!(
        "{} being retried at destination {:?}",
        tally.get(Figure::Retrying).messages_are(),
        tally.destination
    );
    let cure = "run `outbox failures` to see the errors. A denied, full or \
         unavailable target needs a fix at the broker or receiver";
    (tally.retrying > 0).then(|| bad(Severity::Warning, "waiting", text, cure))
}

/// Reports whether any relay runs. Without one nothing is sent, however well everything else is.
pub fn relays_finding_with(status: &Status, tallies: &[Tally]) -> Finding {
    let alive = status.relays.iter().filter(|relay| relay.alive).count();
    if alive > 0 && status.destinations.is_empty() && status.last_seq > 0 {
        let text = "a relay is running, but the store has no destination, so nothing is delivered";
        let hint = "add a destination to the relay's configuration if it has none, and restart it";
        return bad(Severity::Error, "relays", text, hint);
    }
    if alive > 0 {
        return ok("relays", format!("running relays: {alive}"));
    }
    if status.destinations.is_empty() {
        // A rollback uses up a seq too.
        let waiting = Count::new(status.last_seq.unsigned_abs(), true).messages_are();
        let bound = if status.last_seq > 1 { "up to " } else { "" };
        let text = format!("no relay has ever run, and {bound}{waiting} waiting");
        return match status.last_seq {
            ..=0 => ok("relays", "no relay is running, and no messages are waiting"),
            _ => bad(Severity::Error, "relays", text, START),
        };
    }
    let count: Count = tallies.iter().map(Tally::count).sum();
    let waiting = match count.value {
        0 => "new messages will wait".to_owned(),
        _ => format!("{} waiting", count.messages_are()),
    };
    // A relay would not send the parked ones either.
    let severity = match tallies.iter().any(|tally| tally.waiting > tally.parked) {
        true => Severity::Error,
        false => Severity::Warning,
    };
    let relays = status.relays.iter();
    let last = relays.min_by(|a, b| a.silent_seconds.total_cmp(&b.silent_seconds));
    let last = last.map_or_else(String::new, |relay| {
        let (name, ago) = (&relay.instance, duration(relay.silent_seconds));
        format!(". The last heartbeat, from relay {name}, was {ago} ago")
    });
    let text = format!("no relay is running, and {waiting}{last}");
    bad(severity, "relays", text, START)
}

/// Reports why a destination does not deliver, whether or not a message is waiting. `None` if it
/// delivers, or if [`relays_finding_with`] has the reason.
pub fn standstill_finding_with(
    d: &DestinationStatus,
    tally: &Tally,
    status: &Status,
) -> Option<Finding> {
    let name = &d.name;
    let subject = match tally.waiting {
        0 => format!("destination {name:?} does not deliver"),
        _ => waiting_text(tally),
    };
    let is_overdue = |age: Option<f64>| age >= Some(WAITING_MAX);
    let say = |severity, why: &str, cure: &str| {
        Some(bad(severity, "waiting", format!("{subject}: {why}"), cure))
    };
    if d.paused {
        let cure = format!(
            "run `outbox resume {name}`, or remove `paused = true` from the destination's \
             configuration"
        );
        return say(Severity::Warning, "it is paused", &cure);
    }
    if !status.relays.iter().any(|relay| relay.alive) {
        return None;
    }
    match d.lead.as_ref().map(|lead| &lead.state) {
        Some(LeadState::Outage { text }) => say(
            Severity::Error,
            text,
            match text.contains("rejects every message") {
                true => {
                    "fix the cause that the error names. No messages are lost, and no retry \
                         attempts are used until `retry.max_hold` has passed, if it is set"
                }
                false => {
                    "fix the cause that the error names. No messages are lost and no retry \
                          attempts are used"
                }
            },
        ),
        Some(LeadState::Stopped { text }) => say(
            Severity::Error,
            &format!("delivery has stopped: failed to {text}"),
            "fix the reported error. The relay retries every 15 s",
        ),
        // Retrying and parked messages have findings of their own, and a resend may have a rate.
        Some(_) if !is_overdue(tally.oldest_pending_seconds) => None,
        None if tally.waiting == tally.parked || !is_overdue(tally.oldest_waiting_seconds) => None,
        Some(_) => say(
            Severity::Warning,
            "its relay is not keeping up",
            "check the relay's log output and `outbox_relay_publish_seconds`",
        ),
        None if d.owner.is_some() => say(
            Severity::Error,
            "no relay leads it, because its relay has stopped",
            "restart that relay, or add the destination to the configuration of a running one",
        ),
        None => say(
            Severity::Error,
            "no relay leads it",
            "add the destination to a relay's configuration, or remove it with `outbox \
             destination remove`",
        ),
    }
}

/// Returns the sentence that states what waits at a destination.
#[doc(hidden)]
pub fn waiting_text(tally: &Tally) -> String {
    let (count, name) = (tally.count().messages_are(), &tally.destination);
    let oldest = tally.oldest_waiting_seconds.map(duration);
    let oldest = oldest.map_or_else(String::new, |age| format!(", the oldest for {age}"));
    format!("{count} waiting for destination {name:?}{oldest}")
}

fn ok(check: &str, text: impl Into<String>) -> Finding {
    bad(Severity::Ok, check, text, "")
}

fn bad(severity: Severity, check: &str, text: impl Into<String>, cure: &str) -> Finding {
    Finding {
        severity,
        check: check.to_owned(),
        text: text.into(),
        cure: cure.to_owned(),
    }
}

fn duration(seconds: f64) -> String {
    match seconds {
        ..120.0 => format!("{seconds:.0} s"),
        ..7_200.0 => format!("{:.0} min", seconds / 60.0),
        ..172_800.0 => format!("{:.1} h", seconds / 3_600.0),
        _ => format!("{:.1} d", seconds / 86_400.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::{LeadReport, RelayStatus};

    fn relay(alive: bool) -> RelayStatus {
        RelayStatus {
            instance: "one".to_owned(),
            silent_seconds: if alive { 1.0 } else { 300.0 },
            alive,
        }
    }

    fn status(relays: &[RelayStatus], destination: DestinationStatus) -> Status {
        Status {
            relays: relays.to_vec(),
            destinations: vec![DestinationStatus {
                name: "orders".to_owned(),
                ..destination
            }],
            ..Status::default()
        }
    }

    fn waiting(seconds: f64, state: Option<LeadState>) -> DestinationStatus {
        DestinationStatus {
            pending: 7,
            oldest_pending_seconds: Some(seconds),
            lead: state.map(|state| LeadReport {
                state,
                sent_per_second: 0.0,
            }),
            ..DestinationStatus::default()
        }
    }

    /// The worst finding.
    fn worst(status: &Status) -> (Severity, String) {
        let findings = delivery_findings(status);
        let worst = findings.into_iter().max_by_key(|f| f.severity);
        worst.map(|f| (f.severity, f.text)).expect("some finding")
    }

    #[test]
    fn without_a_relay_a_backlog_is_an_error_and_none_is_a_warning() {
        let idle = status(&[relay(false)], DestinationStatus::default());
        assert_eq!(worst(&idle).0, Severity::Warning);
        assert_eq!(worst(&Status::default()).0, Severity::Ok);
        let new = Status {
            last_seq: 2,
            ..Status::default()
        };
        let (severity, text) = worst(&new);
        assert_eq!(severity, Severity::Error);
        assert!(
            text.contains("has ever run, and up to 2 messages"),
            "{text}"
        );
        let backlog = status(&[relay(false)], waiting(1.0, None));
        let (severity, text) = worst(&backlog);
        assert_eq!(severity, Severity::Error);
        assert!(
            text.contains("7 messages") && text.contains("relay one, was 5 min ago"),
            "{text}"
        );
    }

    #[test]
    fn whatever_keeps_messages_waiting_is_named() {
        let text = "broker unavailable: refused".to_owned();
        for (waiting, severity, words) in [
            (
                waiting(1.0, Some(LeadState::Running)),
                Severity::Ok,
                "running relays",
            ),
            (
                waiting(61.0, Some(LeadState::Running)),
                Severity::Warning,
                "is not keeping up",
            ),
            (
                waiting(1.0, Some(LeadState::Outage { text })),
                Severity::Error,
                "unavailable: refused",
            ),
            (waiting(61.0, None), Severity::Error, "no relay leads it"),
        ] {
            let (found, text) = worst(&status(&[relay(true)], waiting));
            assert_eq!(found, severity, "{text}");
            assert!(text.contains(words) || severity == Severity::Ok, "{text}");
        }
        let paused = DestinationStatus {
            paused: true,
            ..waiting(1.0, None)
        };
        let (severity, text) = worst(&status(&[relay(true)], paused));
        assert_eq!(severity, Severity::Warning);
        assert!(text.contains("it is paused"), "{text}");
    }
}
