use outbox_core::Blocker;
use serde_json::{Value, json};

use super::*;

fn with(mut overview: Value) -> Observed {
    let mut observed = healthy();
    overview["consumer"] = "billing".into();
    observed.inboxes[0].overview = vec![serde_json::from_value(overview).expect("an overview")];
    observed
}

fn running(ms: u64, handled: &Value) -> Value {
    json!({"processes": [{"instance": "web-1", "oldest": [{"ms": ms}], "types": [handled]}]})
}

/// Returns the text and the hint of the only problem, which must not change an exit status.
fn warning(observed: &Observed) -> String {
    let verdict = judge(observed, &[]);
    assert_eq!(
        (verdict.state, verdict.problems().count()),
        (State::Warning, 1),
        "{verdict:#?}"
    );
    format!(
        "{}. Hint: {}",
        verdict.headline, verdict.checks[0].finding.cure
    )
}

#[test]
fn the_cause_of_a_lag_replaces_the_advice_to_add_workers() {
    let failing = json!({"retrying": 2, "blocked": 30, "error": "no rate", "error_topic": "a"});
    for (overview, words) in [
        (
            failing,
            [
                "30 more blocked (topic \"a\"): no rate",
                "`outbox retry billing --all`",
            ],
        ),
        (
            json!({"paused_at": Utc::now()}),
            ["has been paused", "`outbox resume billing`"],
        ),
        (
            running(90_000, &json!({})),
            ["is stuck", "90 s, in process \"web-1\""],
        ),
    ] {
        let mut observed = with(overview);
        status(&mut observed).consumers[0].behind_seconds = Some(90);
        let text = warning(&observed);
        assert!(words.iter().all(|word| text.contains(word)), "{text}");
    }
}

#[test]
fn a_handler_is_stuck_only_far_beyond_its_usual_time() {
    let slow = json!({"applied": 2, "total_ms": 60_000, "max_ms": 40_000});
    let timed_out = json!({"applied": 2, "failed": 1, "total_ms": 600_020, "max_ms": 600_000});
    for (ms, handled, state) in [
        (14_000, &json!({}), State::Ok),
        (299_000, &slow, State::Ok),
        (300_000, &slow, State::Warning),
        (15_000, &timed_out, State::Warning),
    ] {
        assert_eq!(judge(&with(running(ms, handled)), &[]).state, state, "{ms}");
    }
}

#[test]
fn names_of_sessions_and_consumers_cannot_forge_a_command() {
    let (mut observed, mut blocker) = (with(running(90_000, &json!({}))), Blocker::default());
    (blocker.session, blocker.details) = ("session 7".to_owned(), "a. Hint: `b`".to_owned());
    observed.inboxes[0].blocker = Some(blocker);
    assert!(warning(&observed).contains("session 7 (a. Hint? ?b?) holds a lock"));

    let mut observed = with(json!({"retrying": 1}));
    observed.inboxes[0].overview[0].consumer = "a; b".to_owned();
    assert!(warning(&observed).contains("`outbox retry NAME --all`"));
}

#[test]
fn a_repair_ends_the_warning_before_the_relay_resolves_its_alert() {
    let alert = FiringAlert::new(
        AlertKind::Unapplied,
        Some("billing".to_owned()),
        String::new(),
    );
    let mut observed = with(json!({}));
    observed.alerts = Ok(vec![alert.with_cause(Some("failing"))]);
    assert_eq!(judge(&observed, &[]).state, State::Ok);
}

#[test]
fn a_restore_is_reported_for_a_day() {
    for (hours, state) in [(23, State::Warning), (25, State::Ok)] {
        let (mut observed, at) = (healthy(), Utc::now() - TimeDelta::hours(hours));
        let landmark = json!({"id": uuid::Uuid::nil(), "applied_at": at, "lost_at": at});
        observed.landmarks = serde_json::from_value(json!({"billing": landmark})).expect("valid");
        assert_eq!(judge(&observed, &[]).state, state);
    }
}
