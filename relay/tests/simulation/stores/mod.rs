//! The simulation of relays that divide many stores among themselves.

mod database;
mod faults;
mod oracle;
mod outputs;
mod plan;
mod run;
mod world;

use oracle::judge;
use plan::Plan;
use run::run;

use crate::panics::without_panic;
use crate::{repeat_seeds, run_seeds};

/// Seeds of the core.
const SEEDS: u64 = 4;

fn violations(seed: u64) -> String {
    let plan = Plan::draw(seed);
    let Some(trace) = without_panic(|| run(&plan)) else {
        return "  the run panicked\n".into();
    };
    let violations = judge(&plan, &trace).into_iter();
    let lines = violations.map(|(rule, text)| format!("  {rule:?}: {text}\n"));
    lines.collect::<Vec<_>>().concat()
}

/// Prints a plan and its trace in the order of time.
fn print_run(seed: u64) {
    let mut plan = Plan::draw(seed);
    let (trace, mut lines) = (run(&plan), Vec::new());
    for (index, message) in std::mem::take(&mut plan.messages).iter().enumerate() {
        lines.push((message.begins, format!("message {index}: {message:?}")));
    }
    let mut add = |at, event: &dyn std::fmt::Debug| lines.push((at, format!("{event:?}")));
    trace.connections.iter().for_each(|e| add(e.from, e));
    trace.publishes.iter().for_each(|e| add(e.from, e));
    trace.notices.iter().for_each(|e| add(e.at, e));
    lines.sort_by_key(|(at, _)| *at);
    eprintln!("{plan:?}");
    for (at, text) in lines {
        eprintln!("{at:>6} {text}");
    }
}

#[test]
fn random_runs_keep_the_guarantees() {
    let test = "stores::random_runs_keep_the_guarantees";
    run_seeds(test, SEEDS, violations, print_run);
}

#[test]
fn store_that_was_briefly_away_during_a_broker_s_outage_is_not_alerted() {
    assert_eq!(violations(403_540_663), "");
}

#[test]
fn store_in_its_backoff_does_not_alert_on_a_broker_that_has_recovered() {
    assert_eq!(violations(181), "");
}

#[test]
fn relays_that_start_together_hand_a_store_over_within_a_heartbeat() {
    assert_eq!(violations(3_582_256_289), "");
}

#[test]
fn relay_that_delivered_for_the_owner_hands_over_within_a_heartbeat() {
    assert_eq!(violations(3_904_896_692), "");
}

#[test]
fn owner_does_not_know_of_traffic_from_before_the_relays_met() {
    assert_eq!(violations(415_190_037), "");
}

#[test]
fn owner_takes_over_an_anchor_from_the_relay_that_delivers_for_it() {
    assert_eq!(violations(2_155), "");
}

#[test]
fn relay_that_delivers_for_the_owner_ignores_the_visit_of_a_backup() {
    assert_eq!(violations(2_231), "");
}

#[test]
fn wake_up_notification_counts_while_another_relay_closes_the_store() {
    assert_eq!(violations(1_312), "");
}

#[test]
fn relay_resolves_its_alert_on_a_store_that_it_leaves_to_the_owner() {
    assert_eq!(violations(2_433), "");
}

#[test]
fn visit_that_waited_for_its_turn_does_not_blame_a_store_for_its_server() {
    assert_eq!(violations(21_307), "");
}

#[test]
fn same_seed_gives_the_same_trace() {
    assert!(run(&Plan::sample()) == run(&Plan::sample()));
    repeat_seeds("stores::same_seed_gives_the_same_trace", 0, |seed| {
        let plan = Plan::draw(seed);
        run(&plan) == run(&plan)
    });
}
