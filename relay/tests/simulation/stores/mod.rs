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

pub fn violations(seed: u64) -> String {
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
fn same_seed_gives_the_same_trace() {
    assert!(run(&Plan::sample()) == run(&Plan::sample()));
    repeat_seeds("stores::same_seed_gives_the_same_trace", 0, |seed| {
        let plan = Plan::draw(seed);
        run(&plan) == run(&plan)
    });
}
