//! Compares a trace with the guarantees. It uses no code of the relay.
//!
//! Every bound and every exception here is one that `docs/reference/guarantees.md` or
//! `relay/tests/simulation/README.md` states.

mod alerts;
mod connections;
mod delay;
mod safety;

use std::collections::BTreeMap;

use super::plan::Plan;
use super::world::Trace;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    Lost,
    Invented,
    OutOfOrder,
    Duplicated,
    Untimely,
    TwoPublishers,
    TooManyConnections,
    IdleConnection,
    TooManyVisits,
    Delayed,
    DelayedAfterRing,
    DelayedAfterTraffic,
    MissingAlert,
    FalseAlert,
    UnresolvedAlert,
}

/// The first violation of each rule.
pub type Violations = BTreeMap<Rule, String>;

struct Judge<'a> {
    plan: &'a Plan,
    trace: &'a Trace,
    violations: Violations,
}

impl Judge<'_> {
    fn require(&mut self, holds: bool, rule: Rule, text: impl FnOnce() -> String) {
        if !holds {
            self.violations.entry(rule).or_insert_with(text);
        }
    }
}

pub fn judge(plan: &Plan, trace: &Trace) -> Violations {
    let mut judge = Judge {
        plan,
        trace,
        violations: Violations::new(),
    };
    judge.safety();
    judge.connections();
    judge.delays();
    judge.alerts();
    judge.violations
}
