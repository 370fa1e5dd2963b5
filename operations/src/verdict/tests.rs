mod consumers;

use std::time::Duration;

use chrono::{TimeDelta, Utc};
use outbox_core::store_rules::{finding, unknown_finding};
use outbox_core::{
    AlertKind, ConsumerFailures, ConsumerHealth, ConsumerStatus, Count, DestinationStatus, Figure,
    FiringAlert, LeadReport, LeadState, Reading, Reconciled, RelayStatus, Served, Status,
    UnroutedStatus, Visitor,
};

use super::*;

fn healthy() -> Observed {
    let status = Status {
        relays: vec![RelayStatus {
            instance: "one".to_owned(),
            silent_seconds: 1.0,
            alive: true,
        }],
        destinations: vec![DestinationStatus {
            name: "orders".to_owned(),
            lead: Some(LeadReport {
                state: LeadState::Running,
                sent_per_second: 0.0,
            }),
            ..DestinationStatus::default()
        }],
        consumers: vec![ConsumerStatus::new("billing".to_owned(), 1.0, Some(5.0))],
        ..Status::default()
    };
    Observed::new(Ok(status), vec![ObservedInbox::default()])
}

fn status(observed: &mut Observed) -> &mut Status {
    observed.status.as_mut().expect("a status")
}

fn orders(observed: &mut Observed) -> &mut DestinationStatus {
    &mut status(observed).destinations[0]
}

fn outage(observed: &mut Observed) {
    let text = "broker unavailable: refused".to_owned();
    orders(observed).lead.as_mut().expect("led").state = LeadState::Outage { text };
}

fn missing(observed: &mut Observed, age: TimeDelta) {
    orders(observed).reconciled = Some(Reconciled {
        at: Utc::now() - age,
        missing: 2,
        ..Reconciled::default()
    });
}

fn failures(observed: &mut Observed) -> &mut ConsumerFailures {
    let all = &mut observed.inboxes[0].failures;
    all.push(ConsumerFailures::new("billing".to_owned()));
    &mut all[0]
}

fn alert(observed: &mut Observed, kind: AlertKind, subject: Option<&str>, text: &str) {
    let alert = FiringAlert::new(kind, subject.map(str::to_owned), text.to_owned());
    observed.alerts = Ok(vec![alert]);
}

#[test]
fn held_messages_are_postponed() {
    for (all, read, held, expected) in [
        (3, 3, 0, "is retrying 3 messages,"),
        (3, 3, 2, "is retrying 1 message and has postponed 2,"),
        (3, 3, 3, "has postponed 3 held messages,"),
        (900, 200, 200, "has postponed about 900 held messages,"),
    ] {
        let mut observed = healthy();
        orders(&mut observed).retrying = all;
        let oldest = Retrying {
            oldest_seconds: 1.0,
            error: "HTTP 500".to_owned(),
            topic: "a".to_owned(),
            other_causes: 0,
            read,
            held,
        };
        observed.retrying.insert("orders".to_owned(), oldest);
        let headline = judge(&observed, &[]).headline;
        assert!(headline.contains(expected), "{headline}");
    }
}

#[test]
fn every_incident_sets_the_headline() {
    use State::{Error, Unknown, Warning};
    type Incident = fn(&mut Observed);
    let incidents: [(Incident, State, &str); 17] = [
        (outage, Error, "does not deliver: broker unavailable"),
        (|o| orders(o).paused = true, Warning, "it is paused"),
        (|o| status(o).relays.clear(), Warning, "no relay is running"),
        (|o| orders(o).dead = 1, Warning, "1 message is dead at"),
        (
            |o| {
                orders(o).retrying = 3;
                let oldest = Retrying {
                    oldest_seconds: 300.0,
                    error: "no such topic".to_owned(),
                    topic: "a".to_owned(),
                    other_causes: 1,
                    read: 3,
                    held: 0,
                };
                o.retrying.insert("orders".to_owned(), oldest);
            },
            Warning,
            "3 messages, the oldest (topic \"a\") for 5 min: no such topic (and 1 other cause)",
        ),
        (
            |o| {
                status(o).unrouted.push(UnroutedStatus {
                    topic: "odrers".to_owned(),
                    count: 1,
                    first: 1,
                    last: 1,
                });
            },
            Warning,
            "\"odrers\"",
        ),
        (|o| missing(o, TimeDelta::hours(1)), Error, "2 messages"),
        (|o| missing(o, TimeDelta::days(3)), Warning, "2 messages"),
        (|o| failures(o).dead_letters = 2, Warning, "2 dead letters"),
        (|o| failures(o).deferred = 1, Warning, "1 message retrying"),
        (
            |o| status(o).consumers[0].silent_seconds = Some(600),
            Warning,
            "has not reported for 10 min",
        ),
        (
            |o| status(o).consumers[0].behind_seconds = Some(90),
            Warning,
            "is behind by 90 s",
        ),
        (
            |o| {
                let mut health = ConsumerHealth::new("billing".to_owned());
                health.restarts = 5;
                o.inboxes[0].health.push(health);
            },
            Error,
            "has crashed 5 times",
        ),
        (
            |o| alert(o, AlertKind::Stopped, None, "maintenance is failing"),
            Warning,
            "maintenance is failing",
        ),
        (|o| o.status = Err("read".to_owned()), Unknown, "to read"),
        (|o| o.alerts = Err("read".to_owned()), Unknown, "to read"),
        (
            |o| o.inboxes[0].error = Some("reach it".to_owned()),
            Unknown,
            "unknown: failed to reach it",
        ),
    ];
    assert_eq!(judge(&healthy(), &[]).state, State::Ok);
    for (incident, state, words) in incidents {
        let mut observed = healthy();
        incident(&mut observed);
        let verdict = judge(&observed, &[]);
        assert!(verdict.headline.contains(words), "{verdict:#?}");
        assert_eq!((verdict.state, verdict.problems().count()), (state, 1));
    }
}

#[test]
fn sentences_state_the_count_and_the_age_of_the_tally() {
    let mut observed = healthy();
    outage(&mut observed);
    missing(&mut observed, TimeDelta::days(3));
    (orders(&mut observed).pending, orders(&mut observed).dead) = (10, 1);
    let mut reading = Reading::from(status(&mut observed).clone());
    let tally = &mut reading.tallies[0];
    tally.set(Figure::Waiting, Count::new(1_231, true));
    tally.set(Figure::Dead, Count::new(50_000, false));
    (tally.oldest_waiting_seconds, tally.reconciled_undecided) = (Some(258.0), 20);
    let verdict = judge(&Observed::of(Ok(reading), Vec::new()), &[]);
    for words in [
        "1,231 messages are waiting for destination \"orders\", the oldest for 4 min: ",
        "about 50,000 messages are dead",
        "2 messages missing, 20 undecided",
    ] {
        let mut texts = verdict.problems().map(|check| &check.finding.text);
        assert!(texts.any(|text| text.contains(words)), "{verdict:#?}");
    }
}

#[test]
fn a_stopped_relay_does_not_suggest_removing_its_destination() {
    let problem = Some((Severity::Warning, "rename or remove it".to_owned()));
    let examined = [finding("destinations", "no relay has served it", problem)];
    let mut observed = healthy();
    assert_eq!(judge(&observed, &examined).headline, examined[0].text);
    status(&mut observed).relays[0].alive = false;
    let verdict = judge(&observed, &examined);
    let checks: Vec<_> = verdict.problems().map(|c| &*c.finding.check).collect();
    assert_eq!(checks, ["relays"]);
}

#[test]
fn slow_checks_count_unless_they_were_observed_again() {
    let failed = |check| finding(check, "bad", Some((Severity::Error, String::new())));
    let state = |examined| judge(&healthy(), &[examined]).state;
    assert_eq!(state(failed("broker")), State::Error);
    assert_eq!(state(unknown_finding("capture", "", "")), State::Unknown);
    assert_eq!(state(failed("waiting")), State::Ok);
}

#[test]
fn an_alert_is_listed_only_if_no_check_reports_it() {
    let mut observed = healthy();
    alert(&mut observed, AlertKind::Outage, Some("orders"), "held");
    assert_eq!(judge(&observed, &[]).headline, "held");
    outage(&mut observed);
    assert_eq!(judge(&observed, &[]).problems().count(), 1);
}

#[test]
fn a_lag_alert_has_the_current_figures() {
    let mut observed = healthy();
    alert(&mut observed, AlertKind::Lag, Some("orders"), "900 wait");
    assert_eq!(judge(&observed, &[]).state, State::Ok);
    orders(&mut observed).parked = 7;
    orders(&mut observed).pending_exact = true;
    let headline = judge(&observed, &[]).headline;
    assert!(headline.starts_with("7 messages are waiting"), "{headline}");
}

#[test]
fn a_stop_is_over_once_any_relay_delivers_the_destination() {
    let mut observed = healthy();
    alert(&mut observed, AlertKind::Stopped, Some("orders"), "stopped");
    assert_eq!(judge(&observed, &[]).state, State::Ok);
    alert(&mut observed, AlertKind::Stopped, Some("gone"), "missing");
    assert_eq!(judge(&observed, &[]).state, State::Error);
}

#[test]
fn the_result_of_a_removed_schedule_expires() {
    let mut observed = healthy();
    missing(&mut observed, TimeDelta::days(36));
    assert_eq!(judge(&observed, &[]).state, State::Ok);
}

/// An idle store whose owner's visits are valid for 90 s.
fn visited() -> Observed {
    let mut observed = healthy();
    status(&mut observed).relays.clear();
    orders(&mut observed).lead = None;
    observed.visitors = [("other", 900), ("owner", 90)]
        .map(|(name, valid_for)| {
            let seconds = Duration::from_secs;
            Visitor::new(name.to_owned(), seconds(3), seconds(valid_for))
        })
        .into();
    observed
}

#[test]
fn a_message_in_a_visited_store_is_overdue_only_after_the_visits() {
    let mut observed = visited();
    assert_eq!(judge(&observed, &[]).state, State::Ok);
    orders(&mut observed).pending = 1;
    orders(&mut observed).oldest_pending_seconds = Some(89.0);
    assert_eq!(judge(&observed, &[]).state, State::Ok);

    orders(&mut observed).oldest_pending_seconds = Some(90.0);
    let verdict = judge(&observed, &[]);
    assert_eq!(verdict.state, State::Error);
    assert!(
        verdict.headline.contains("relay owner visits"),
        "{verdict:#?}"
    );

    observed.visitors.clear();
    orders(&mut observed).oldest_pending_seconds = Some(1.0);
    let verdict = judge(&observed, &[]);
    assert_eq!(verdict.state, State::Error);
    assert!(
        verdict.headline.contains("no relay is running"),
        "{verdict:#?}"
    );
}

#[test]
fn global_capture_ids_are_a_warning_only_in_a_visited_store() {
    use outbox_core::capture::{self, IdScope};
    for (scope, among_others) in [
        (IdScope::Global, State::Warning),
        (IdScope::Store, State::Ok),
    ] {
        let mut seen = capture::Observed::default();
        (seen.columns, seen.source) = (Some(Vec::new()), Some(String::new()));
        seen.id_scope = Some(scope);
        let examined = capture::findings(&[seen.judge()]);
        assert_eq!(judge(&healthy(), &examined).state, State::Ok);
        assert_eq!(judge(&visited(), &examined).state, among_others);
    }
}

#[test]
fn a_visited_store_reports_only_a_destination_that_its_relay_leaves_out() {
    let served = |name: &str, idle_seconds| Served {
        name: name.to_owned(),
        patterns: Vec::new(),
        paused: false,
        led_by: None,
        idle_seconds: Some(idle_seconds),
    };
    let problem = Some((Severity::Warning, String::new()));
    let examined = [finding("destinations", "no relay has served it", problem)];
    let mut observed = visited();
    status(&mut observed).last_seq = 5;
    observed.served = Some(vec![served("audit", 3_600.0), served("orders", 3_601.0)]);
    assert_eq!(judge(&observed, &examined).state, State::Ok);

    observed.served = Some(vec![served("audit", 600.0), served("orders", 3_600.0)]);
    let verdict = judge(&observed, &examined);
    assert!(
        verdict.headline.contains("\"orders\" for 50 min"),
        "{verdict:#?}"
    );
    orders(&mut observed).cursor = 5;
    assert_eq!(judge(&observed, &examined).state, State::Ok);
}
