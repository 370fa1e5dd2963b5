//! What pipelined targets gain, and the guarantees under traffic that keeps several calls in
//! flight.

use outbox_core::PageLimit;

use crate::oracle::judge;
use crate::plan::{Incident, Millis, Plan, Planned};
use crate::run::run;
use crate::scenarios::two_targets;
use crate::trace::History;
use crate::{print_run, random, run_seeds, violations};

/// The time between the polls of a busy relay. Calls overlap if they take longer.
const POLL: Millis = 100;

fn healthy(messages: impl Iterator<Item = Planned>) -> Plan {
    let mut plan = two_targets(None, false);
    (plan.routes[0].is_pipelined, plan.routes[0].latency) = (true, 3 * POLL);
    plan.messages = messages.collect();
    plan
}

fn history(plan: &Plan) -> History {
    let mut trace = run(plan);
    let violations = judge(plan, &trace);
    assert!(violations.is_empty(), "{violations:?}");
    trace.remove(0)
}

/// Returns 20 pages, in each of which every key occurs.
fn backlog() -> Plan {
    let mut plan = healthy((0..1_280).map(|n| Planned::good(3_000, 0, n % 30)));
    plan.page = PageLimit {
        rows: 64,
        ..plan.page
    };
    plan.routes[0].latency = 150;
    plan
}

#[test]
fn new_message_does_not_wait_for_the_call_of_another_partition() {
    let plan = healthy((0..100).map(|n| Planned::good(3_000 + POLL * n as u64, 0, n)));
    for call in history(&plan).calls {
        // The first ones wait for the poll of an idle relay.
        for (seq, _) in call.messages.iter().filter(|(seq, _)| *seq > 10) {
            assert!(call.start <= plan.message(*seq).ends + POLL, "{call:?}");
        }
    }
}

#[test]
fn backlog_goes_in_two_halves_that_share_the_window() {
    let history = history(&backlog());
    for call in &history.calls {
        let calls = history.calls.iter();
        let in_flight = calls.filter(|other| (other.start..other.end).contains(&call.start));
        let sizes: Vec<_> = in_flight.map(|call| call.messages.len()).collect();
        assert_eq!(sizes, [32, 32], "at {}", call.start);
    }
    assert!(history.most_in_memory.messages <= 64 * 5 / 2);
}

#[test]
fn session_that_ends_in_a_backlog_writes_no_records() {
    let mut plan = backlog();
    // Each half of a page has another size, so calls do not end with pages.
    for (n, message) in plan.messages.iter_mut().enumerate() {
        message.key = Some(n * n / 97 % 30);
    }
    plan.incidents = vec![(4_000, Incident::Restart(0))];
    let history = history(&plan);
    assert!(
        history
            .settles
            .iter()
            .all(|settle| settle.records.is_empty())
    );
}

/// Returns a random plan with a steady stream of messages at the start of each spell and incident.
pub fn busy(seed: u64) -> Plan {
    let mut plan = random::plan(seed);
    for route in &mut plan.routes {
        (route.is_independent, route.is_pipelined) = (false, true);
        // With a few messages in each slow call, the broker could not keep up with the traffic.
        if route.call_bytes == usize::MAX {
            route.latency = 3 * POLL;
        }
    }
    let spells = plan.spells.iter().map(|spell| spell.from);
    for at in spells.chain(plan.incidents.iter().map(|(at, _)| *at)) {
        let message = |n| {
            Planned::good(
                at.saturating_sub(400) + 40 * n as u64,
                n % plan.targets,
                n % 7,
            )
        };
        plan.messages.extend((0..20).map(message));
    }
    plan.messages.sort_by_key(|message| message.begins);
    plan
}

#[test]
fn random_runs_keep_the_guarantees() {
    run_seeds(
        "pipelining::random_runs_keep_the_guarantees",
        10,
        |seed| violations(&busy(seed)),
        |seed| print_run(&busy(seed)),
    );
}
