//! Planted faults. Each falsifies the trace of a correct run, and one rule must notice.

use outbox_core::AlertState;

use super::oracle::{Rule, Violations, judge};
use super::plan::{END, Plan, QUIET};
use super::run::run;
use super::world::Trace;
use crate::plan::Millis;

type Fault = fn(&mut Trace);

const FAULTS: &[(Rule, Fault)] = &[
    (Rule::Lost, |t| t.publishes[0].stored.clear()),
    (Rule::Invented, |t| t.publishes[0].header = None),
    (Rule::OutOfOrder, |t| t.publishes.reverse()),
    (Rule::Duplicated, |t| {
        t.publishes.insert(0, t.publishes[0].clone())
    }),
    (Rule::Untimely, |t| {
        t.publishes.iter_mut().for_each(|p| p.from -= 1_000)
    }),
    (Rule::TwoPublishers, |t| {
        t.publishes[0].process.started += 1;
        t.publishes[0].until = END;
    }),
    (Rule::TooManyConnections, |t| {
        t.connections
            .iter_mut()
            .take(20)
            .for_each(|c| c.until = END)
    }),
    (Rule::IdleConnection, |t| {
        let wake = t.connections.iter_mut().rfind(|c| !c.is_visit);
        wake.expect("a store woke").until = END;
    }),
    (Rule::TooManyVisits, |t| {
        let quiet = t.connections.partition_point(|c| c.from < QUIET);
        t.connections.extend_from_within(quiet..);
    }),
    (Rule::Delayed, |t| delay(t, 11_000)),
    (Rule::DelayedAfterRing, |t| delay(t, 600)),
    (Rule::DelayedAfterTraffic, |t| {
        let owner = t.publishes[0].process;
        t.connections
            .retain(|c| c.store == 0 && !c.is_visit && c.process == owner);
        t.connections.truncate(1);
        delay(t, 9_000);
    }),
    (Rule::MissingAlert, |t| t.notices.clear()),
    (Rule::FalseAlert, |t| t.notices[0].at = 0),
    (Rule::UnresolvedAlert, |t| {
        t.notices.retain(|n| n.state == AlertState::Firing)
    }),
];

#[test]
fn oracle_notices_every_planted_fault() {
    let plan = Plan::sample();
    let trace = run(&plan);
    assert_eq!(judge(&plan, &trace), Violations::new());
    for (rule, fault) in FAULTS {
        let mut trace = trace.clone();
        fault(&mut trace);
        assert!(judge(&plan, &trace).contains_key(rule), "{rule:?}");
    }
}

/// Delays what is sent after the busy store's stream.
fn delay(trace: &mut Trace, by: Millis) {
    for publish in trace.publishes.iter_mut().filter(|p| p.from >= 60_000) {
        (publish.from, publish.until) = (publish.from + by, publish.until + by);
    }
}
