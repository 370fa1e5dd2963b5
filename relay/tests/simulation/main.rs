//! A seeded simulation of whole relays, judged from outside.
//!
//! A seed draws a [`plan::Plan`]: messages, unhealthy targets and incidents. [`run::run`] plays it
//! in virtual time and returns a trace. The [`oracle`] compares the trace with the guarantees.
//! [`stores`] does the same for relays with many stores, and [`deploys`] for relays whose
//! configurations differ. `README.md` here explains how to run more seeds and how to replay one.

mod broker;
mod deploys;
mod faults;
#[allow(dead_code, unused_imports, reason = "the relay suite uses the rest")]
#[path = "../relay/support/mod.rs"]
mod memory;
mod observer;
mod oracle;
mod panics;
mod pipelining;
mod plan;
mod probes;
mod random;
mod regressions;
mod run;
mod scenarios;
mod session;
mod spans;
mod stores;
mod trace;

use std::time::{Duration, Instant};

use oracle::judge;
use panics::without_panic;
use plan::Plan;
use run::run;

/// The number of seeds that the suite `core` runs.
const SEEDS: u64 = 60;

fn setting(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    let number = value.parse();
    Some(number.unwrap_or_else(|_| panic!("{name} must be a number, and is {value:?}")))
}

/// Returns the first violation of each rule, one per line.
fn violations(plan: &Plan) -> String {
    let Some(trace) = without_panic(|| run(plan)) else {
        return "  the run panicked\n".into();
    };
    let violations = judge(plan, &trace).into_iter();
    let lines = violations.map(|(rule, text)| format!("  {rule:?}: {text}\n"));
    lines.collect::<Vec<_>>().concat()
}

fn expect_no_violation(plan: &Plan) {
    let found = violations(plan);
    assert!(found.is_empty(), "\n{found}");
}

/// Prints a plan and its trace in the order of time.
fn print_run(plan: &Plan) {
    let mut lines = Vec::new();
    let mut add = |at, text: String| lines.push((at, text));
    for (seq, message) in (1..).zip(&plan.messages) {
        add(message.begins, format!("seq {seq}: {message:?}"));
    }
    for (route, history) in run(plan).iter().enumerate() {
        let mut add =
            |at, event: &dyn std::fmt::Debug| add(at, format!("route {route}: {event:?}"));
        history.calls.iter().for_each(|e| add(e.start, e));
        history.claims.iter().for_each(|e| add(e.at, e));
        history.settles.iter().for_each(|e| add(e.at, e));
        history.requests.iter().for_each(|e| add(e.at, e));
        history.sessions.iter().for_each(|e| add(e.from, e));
        history.statuses.iter().for_each(|e| add(e.at, e));
        history.alerts.iter().for_each(|e| add(e.at, e));
    }
    lines.sort_by_key(|(at, _)| *at);
    let messages = Vec::new();
    eprintln!(
        "{:?}",
        Plan {
            messages,
            ..plan.clone()
        }
    );
    lines
        .iter()
        .for_each(|(at, text)| eprintln!("{at:>6} {text}"));
}

#[test]
fn random_runs_keep_the_guarantees() {
    run_seeds(
        "random_runs_keep_the_guarantees",
        SEEDS,
        |seed| violations(&random::plan(seed)),
        |seed| print_run(&random::plan(seed)),
    );
}

/// Runs the seeds that the environment asks for, or the first `seeds`. A single one is printed.
fn run_seeds(test: &str, seeds: u64, violations: fn(u64) -> String, print_run: fn(u64)) {
    let first = setting("OUTBOX_TEST_SEED");
    let time = setting("OUTBOX_SIMULATE_SECONDS").map(Duration::from_secs);
    let count = match (setting("OUTBOX_SIMULATE_SEEDS"), time, first) {
        (Some(count), ..) => count,
        (None, Some(_), _) => u64::MAX,
        (None, None, Some(seed)) => {
            print_run(seed);
            1
        }
        (None, None, None) => seeds,
    };
    let (began, mut ran) = (Instant::now(), 0);
    while ran < count && time.is_none_or(|time| began.elapsed() < time) {
        let seed = first.unwrap_or(0).wrapping_add(ran);
        let found = violations(seed);
        assert!(found.is_empty(), "{}", failure(test, seed, &found));
        ran += 1;
    }
    eprintln!("{test}: {ran} seeds in {:.0?}", began.elapsed());
}

/// Checks a tenth of the seeds that the environment asks for, or the first `seeds`.
fn repeat_seeds(test: &str, seeds: u64, is_repeatable: fn(u64) -> bool) {
    let first = setting("OUTBOX_TEST_SEED");
    let asked = setting("OUTBOX_SIMULATE_SEEDS").or(first.map(|_| 1));
    for n in 0..asked.map_or(seeds, |count| count.div_ceil(10)) {
        let seed = first.unwrap_or(0).wrapping_add(n);
        let found = "  two runs differ\n";
        assert!(is_repeatable(seed), "{}", failure(test, seed, found));
    }
}

/// The command builds with debug assertions, because only that build checks the relay's invariants.
fn failure(test: &str, seed: u64, found: &str) -> String {
    format!(
        "seed {seed} failed:\n{found}Hint: replay it with `OUTBOX_TEST_SEED={seed} cargo test \
         -p outbox-relay --test simulation -- --exact {test}`"
    )
}

#[test]
fn same_seed_gives_the_same_trace() {
    repeat_seeds("same_seed_gives_the_same_trace", 2, |seed| {
        let plan = random::plan(seed);
        run(&plan) == run(&plan)
    });
}
