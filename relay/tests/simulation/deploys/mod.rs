//! The simulation of relays whose configurations differ.

mod admin;
mod fleet;
mod ledger;
mod plan;
mod run;

use std::collections::BTreeSet;

use ledger::{Rule, judge};
use plan::Plan;
use run::{Rules, run};

use crate::panics::without_panic;
use crate::{repeat_seeds, run_seeds};

/// Seeds of the core.
const SEEDS: u64 = 4;

pub fn violations(seed: u64) -> String {
    let plan = Plan::draw(seed);
    let Some(trace) = without_panic(|| run(&plan, Rules::Fleet)) else {
        return "  the run panicked\n".into();
    };
    let violations = judge(&plan, &trace).into_iter();
    let lines = violations.map(|(rule, text)| format!("  {rule:?}: {text}\n"));
    lines.collect::<Vec<_>>().concat()
}

/// Prints a plan and its trace in the order of time.
fn print_run(seed: u64) {
    let plan = Plan::draw(seed);
    let (trace, mut lines) = (run(&plan, Rules::Fleet), Vec::new());
    let mut add = |at, event: &dyn std::fmt::Debug| lines.push((at, format!("{event:?}")));
    plan.replicas.iter().for_each(|e| add(e.starts, e));
    trace.messages.iter().for_each(|e| add(e.at, e));
    trace.records.iter().for_each(|e| add(e.at, e));
    trace.alerts.iter().for_each(|e| add(e.0, &e.1));
    trace.route_changes.iter().for_each(|e| add(*e, &"routes"));
    lines.sort_by_key(|(at, _)| *at);
    eprintln!("{:?}", plan.acts);
    for (at, text) in lines {
        eprintln!("{at:>6} {text}");
    }
}

#[test]
fn random_runs_keep_the_guarantees() {
    let test = "deploys::random_runs_keep_the_guarantees";
    run_seeds(test, SEEDS, violations, print_run);
}

#[test]
fn same_seed_gives_the_same_trace() {
    repeat_seeds("deploys::same_seed_gives_the_same_trace", 1, |seed| {
        let plan = Plan::draw(seed);
        run(&plan, Rules::Fleet) == run(&plan, Rules::Fleet)
    });
}

/// Shows that the plans reach each fault, and that the ledger sees it.
#[test]
fn ledger_fails_where_the_last_start_wins() {
    let mut unseen = BTreeSet::from([Rule::Lost, Rule::Misrouted, Rule::Switches, Rule::History]);
    for plan in (0..20).map(Plan::draw) {
        let found = judge(&plan, &run(&plan, Rules::LastStartWins));
        unseen.retain(|rule| !found.contains_key(rule));
        if unseen.is_empty() {
            return;
        }
    }
    panic!("no seed breaks {unseen:?}");
}
