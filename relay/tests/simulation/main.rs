//! A seeded simulation of whole relays, judged from outside.
//!
//! A seed draws a [`plan::Plan`]: messages, unhealthy targets and incidents. [`run::run`] plays it in
//! virtual time and returns a trace. The [`oracle`] compares the trace with the guarantees.
//! [`stores`] does the same for relays with many stores.
//! `CONTRIBUTING.md` explains how to run more seeds and how to replay one.

mod broker;
mod faults;
#[allow(dead_code, unused_imports, reason = "the relay suite uses the rest")]
#[path = "../relay/support/mod.rs"]
mod memory;
mod observer;
mod oracle;
mod plan;
mod probes;
mod random;
mod run;
mod scenarios;
mod stores;
mod trace;

use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::time::{Duration, Instant};

use faults::Fault;
use oracle::{Rule, judge};
use plan::Plan;
use run::run;

/// Seeds of the default run.
const SEEDS: u64 = 120;
/// A planted fault must be noticed within this many seeds.
const SEEDS_PER_FAULT: u64 = 300;
/// A run ends after this many failed seeds.
const FAILURES_MAX: usize = 20;

fn setting(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    let number = value.parse();
    Some(number.unwrap_or_else(|_| panic!("{name} must be a number, and is {value:?}")))
}

/// Returns the first violation of each rule, one per line.
fn violations(plan: &Plan) -> String {
    let Ok(trace) = catch_unwind(|| run(plan, None)) else {
        return "  the run panicked\n".into();
    };
    let mut lines = BTreeMap::new();
    for oracle::Violation { rule, text } in judge(plan, &trace) {
        lines.entry(rule).or_insert(format!("  {rule:?}: {text}\n"));
    }
    lines.into_values().collect()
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
    for (route, history) in run(plan, None).iter().enumerate() {
        let mut add =
            |at, event: &dyn std::fmt::Debug| add(at, format!("route {route}: {event:?}"));
        history.calls.iter().for_each(|e| add(e.start, e));
        history.claims.iter().for_each(|e| add(e.at, e));
        history.settles.iter().for_each(|e| add(e.at, e));
        history.requests.iter().for_each(|e| add(e.0, e));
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
        SEEDS,
        |seed| violations(&random::plan(seed)),
        |seed| print_run(&random::plan(seed)),
    );
}

/// Runs the seeds that the environment asks for, or the first `seeds`. A single one is printed.
fn run_seeds(seeds: u64, violations: fn(u64) -> String, print_run: fn(u64)) {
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
    let (began, mut ran, mut failed) = (Instant::now(), 0, Vec::new());
    while ran < count && failed.len() < FAILURES_MAX && time.is_none_or(|t| began.elapsed() < t) {
        let seed = first.unwrap_or(0).wrapping_add(ran);
        let found = violations(seed);
        if !found.is_empty() {
            eprint!("seed {seed}:\n{found}");
            failed.push(seed);
        }
        ran += 1;
    }
    eprintln!("{ran} seeds in {:.0?}", began.elapsed());
    assert!(
        failed.is_empty(),
        "seeds {failed:?} failed. Hint: replay one with `cargo xtask simulate --seed SEED`"
    );
}

#[test]
fn same_seed_gives_the_same_trace() {
    for seed in 0..setting("OUTBOX_SIMULATE_SEEDS").unwrap_or(12) {
        let plan = random::plan(seed);
        assert!(run(&plan, None) == run(&plan, None), "seed {seed}");
    }
}

#[test]
fn oracle_notices_every_planted_fault() {
    let faults = [
        (Fault::IgnoresFailures, Rule::Lost),
        (Fault::SkipsMessages, Rule::Lost),
        (Fault::IgnoresRoutes, Rule::Invented),
        (Fault::ReversesBatches, Rule::OutOfOrder),
        (Fault::BlamesMessagesForOutages, Rule::WronglyBlamed),
        (Fault::GuessesFromSize, Rule::WronglyBlamed),
        (Fault::NeverBlames, Rule::NeverBlamed),
        (Fault::SharesOneCall, Rule::Delayed),
        (Fault::IgnoresRetryAfter, Rule::IgnoredRetryAfter),
        (Fault::RetriesAtOnce, Rule::TooManyRequests),
        (Fault::IgnoresDueTimes, Rule::Untimely),
        (Fault::IgnoresExpiry, Rule::Untimely),
        (Fault::ExpiresEarly, Rule::Untimely),
        (Fault::LeaksMessages, Rule::TooMuchMemory),
        (Fault::RecordsSentMessages, Rule::TooManyRecords),
        (Fault::NeverReady, Rule::FalseStatus),
        (Fault::GaugeHidesOutages, Rule::FalseGauge),
        (Fault::HidesOutages, Rule::FalseStatus),
        (Fault::InventsOutages, Rule::FalseStatus),
        (Fault::NeverAlerts, Rule::MissingAlert),
        (Fault::NeverResolves, Rule::FalseAlert),
    ];
    let missed = faults.iter().filter(|(fault, rule)| {
        let mut plans = (0..SEEDS_PER_FAULT).map(random::plan);
        !plans.any(|plan| breaks(&plan, Some(*fault), *rule) && !breaks(&plan, None, *rule))
    });
    assert_eq!(missed.collect::<Vec<_>>(), Vec::<&(Fault, Rule)>::new());
}

#[test]
fn oracle_notices_a_stale_settlement() {
    let mut plan = scenarios::two_targets(None, true);
    plan.relays = 2;
    let freeze = |relay| {
        (
            10_000 * (relay as u64 + 1),
            plan::Incident::Freeze(relay, 7_000),
        )
    };
    plan.incidents = vec![freeze(0), freeze(1)];
    assert!(breaks(
        &plan,
        Some(Fault::SettlesStaleEpochs),
        Rule::StaleEpoch
    ));
    assert!(!breaks(&plan, None, Rule::StaleEpoch));
}

fn breaks(plan: &Plan, fault: Option<Fault>, rule: Rule) -> bool {
    let violations = judge(plan, &run(plan, fault));
    violations.iter().any(|violation| violation.rule == rule)
}
