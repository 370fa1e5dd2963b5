//! Plans of cases that are too large or too rare for the default seeds.

use outbox_core::{AlertKind, OnDead, Order, PageLimit, RequestAction};

use crate::plan::{
    Choice, Condition, Division, HEALED, Incident, Nature, Plan, Planned, Route, Spell,
};
use crate::run::run;
use crate::trace::Fate;
use crate::{expect_no_violation, pipelining, random};

/// Returns a plan with one relay and two targets, of which the first has `condition`.
pub fn two_targets(condition: Option<Condition>, is_independent: bool) -> Plan {
    let route = Route {
        division: Division::ByTopic,
        is_independent,
        is_pipelined: false,
        fences: false,
        drops_duplicates: false,
        latency: 3,
        call_bytes: usize::MAX,
        order: Order::Key,
        on_dead: OnDead::BlockKey,
        is_narrow: false,
    };
    let spell = condition.map(|condition| Spell {
        route: 0,
        target: Some(0),
        from: 2_000,
        until: HEALED,
        condition,
    });
    let messages = (0..200).map(|n| Planned::good(n as u64 * 200, n % 2, n));
    Plan {
        seed: 0,
        relays: 1,
        page: PageLimit::default(),
        store_latency: 0,
        reads_keys_together: false,
        has_long_polls: false,
        targets: 2,
        routes: vec![route],
        messages: messages.collect(),
        spells: spell.into_iter().collect(),
        incidents: Vec::new(),
        has_good_traffic: false,
    }
}

#[test]
fn healthy_messages_among_thousands_of_failing_ones_arrive_without_further_traffic() {
    let mut plan = two_targets(None, true);
    let messages = (0..2_020).map(|n| Planned {
        nature: if n % 101 == 50 {
            Nature::Good
        } else {
            Nature::Bad
        },
        ..Planned::good(55_000, 0, n)
    });
    plan.messages = messages.collect();
    expect_no_violation(&plan);
}

#[test]
fn backlog_of_an_unhealthy_target_takes_bounded_memory_and_records() {
    for condition in [Condition::Down, Condition::Silent, Condition::Unreachable] {
        let mut plan = two_targets(Some(condition), true);
        plan.page.rows = 64;
        plan.spells[0].target = (condition != Condition::Unreachable).then_some(0);
        // One key has enough messages for a marker, and the other messages have a key each.
        let backlog = (0..2_400).map(|n| Planned::good(3_000, 0, if n % 4 > 0 { 0 } else { n }));
        plan.messages.extend(backlog);
        plan.messages.sort_by_key(|message| message.begins);
        expect_no_violation(&plan);
    }
}

#[test]
fn key_continues_without_a_retrying_message_that_is_unblocked() {
    let mut plan = two_targets(None, true);
    plan.messages = vec![Planned::good(1_000, 0, 0), Planned::good(4_000, 0, 0)];
    plan.messages[0].nature = Nature::Bad;
    let unblock = Incident::Request(0, RequestAction::Unblock, Choice::Recorded(0));
    plan.incidents = vec![(2_000, unblock)];
    expect_no_violation(&plan);
    let calls = run(&plan).remove(0).calls;
    let first = calls.iter().find(|call| call.has(Fate::has_arrived));
    assert!(first.is_some_and(|call| call.messages.contains(&(2, Fate::Stored))));
}

#[test]
fn alert_for_held_messages_outlives_a_lost_lease_and_resolves_with_them() {
    // The target recovers long after the next lead begins, or just before.
    for lost_at in [15_000, HEALED - 7_000] {
        let mut plan = two_targets(Some(Condition::Down), true);
        plan.messages.push(Planned::good(HEALED + 30_000, 1, 0));
        plan.incidents = vec![(lost_at, Incident::Freeze(0, 7_000))];
        expect_no_violation(&plan);
        let history = run(&plan).remove(0);
        assert_eq!(history.claims.len(), 2);
        let is_firing = |at| history.is_firing(AlertKind::Outage, at);
        assert!((lost_at..HEALED).all(is_firing), "{:?}", history.alerts);
        assert!(!is_firing(HEALED + 20_000), "{:?}", history.alerts);
    }
}

#[test]
fn slow_calls_with_messages_of_many_pages_delay_no_other_target() {
    expect_no_violation(&random::plan(353));
    for condition in [Condition::Slow(5_000), Condition::Silent] {
        let mut plan = two_targets(Some(condition), true);
        plan.page.bytes = 4_000;
        // One for the slow target, and then one for the healthy target.
        for index in [10, 13] {
            plan.messages[index].bytes = 50_000;
        }
        expect_no_violation(&plan);
    }
}

#[test]
fn unavailable_target_alerts_while_the_shared_connection_keeps_dropping() {
    expect_no_violation(&pipelining::busy(198));
    // Messages pass between the drops too often for the broker's alert, or seldom enough.
    for drops_in_a_row in [2, 8] {
        let mut plan = two_targets(Some(Condition::Down), false);
        plan.targets = 3;
        plan.spells.push(Spell {
            target: Some(1),
            condition: Condition::Resetting,
            ..plan.spells[0]
        });
        let topic = |n| match n {
            0 => 0,
            _ => 1 + usize::from(n % (drops_in_a_row + 1) == 0),
        };
        plan.messages = (0..300)
            .map(|n| Planned::good(3_000, topic(n), n))
            .collect();
        expect_no_violation(&plan);
    }
}

#[test]
fn unreachable_broker_is_reported_while_an_overlapping_call_hangs() {
    let mut plan = two_targets(Some(Condition::Silent), false);
    plan.routes[0].is_pipelined = true;
    let unreachable = Spell {
        target: None,
        from: 3_500,
        condition: Condition::Unreachable,
        ..plan.spells[0]
    };
    plan.spells.insert(0, unreachable);
    plan.messages = vec![Planned::good(3_000, 0, 0), Planned::good(3_600, 1, 1)];
    expect_no_violation(&plan);
    let calls = run(&plan).remove(0).calls;
    assert!(calls[1].start < calls[0].start, "they overlap: {calls:?}");
}
