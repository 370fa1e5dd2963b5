//! Messages in memory and delivery records are bounded.
//!
//! Records are bounded for each key, and not in total: a waiting message with a key of its own has
//! one record.

use std::collections::{BTreeMap, BTreeSet};

use outbox_core::{DeliveryState, RequestAction, Seq};

use super::{Case, Rule, SLOW};
use crate::plan::{Condition, Millis};
use crate::trace::Fate;

/// Pages of messages that a relay holds for a route, and for each of the route's targets.
const PAGES: (usize, usize) = (5, 2);
/// Pages of payload bytes that a relay holds for a route, before the last message.
const PAGES_OF_BYTES: usize = 9;
/// Calls to troubled targets that can each add a message above a page.
const LARGE_CALLS: usize = 8;
/// Parked records of one key, beyond its messages in memory.
const PARKED: usize = 1_000;

pub fn check(case: &Case) {
    let (held, plan) = (case.history.most_in_memory, case.plan);
    let largest = plan.messages.iter().map(|m| m.bytes).max().unwrap_or(0);
    let troubles = first_troubles(case);
    if held.messages > plan.page.rows * (PAGES.0 + PAGES.1 * plan.target_count(case.route))
        || held.bytes
            > plan.page.bytes * PAGES_OF_BYTES + largest * (1 + large_calls(case, &troubles))
    {
        case.report(
            Rule::TooMuchMemory,
            format!("{held:?} with {:?}", plan.page),
        );
    }
    let (mut recorded, mut blocked) = (BTreeSet::new(), BTreeSet::new());
    for settle in &case.history.settles {
        let (at, count) = (settle.at, settle.most_parked);
        if count > PARKED + held.messages {
            case.report(
                Rule::TooManyRecords,
                format!("a key has {count} parked records at {at}"),
            );
        }
        for &(seq, state, _) in &settle.records {
            let waits = matches!(state, DeliveryState::Retrying | DeliveryState::Parked);
            let is_healthy = troubles
                .get(&case.target(seq))
                .is_none_or(|since| *since > at);
            let follows = plan
                .ordered_key(case.route, seq)
                .is_some_and(|key| !blocked.insert(key));
            let is_needless = recorded.insert(seq)
                && waits
                && !follows
                && (is_healthy || waits_at_the_cursor(case, seq, at))
                && plan.message(seq).due.is_none()
                && !case.was_requested(seq, RequestAction::Resend, at)
                && !ends_session(case, at);
            if seq > settle.cursor || is_needless {
                let text = format!("seq {seq} is {state} at {at}, cursor {}", settle.cursor);
                case.report(Rule::TooManyRecords, text);
            }
        }
    }
}

/// Returns how many calls to troubled independent targets carried a message above a page at once.
fn large_calls(case: &Case, troubles: &BTreeMap<usize, Millis>) -> usize {
    let plan = case.plan;
    let calls = Vec::from_iter(case.history.calls.iter().filter(|call| {
        plan.routes[case.route].is_independent
            && call.messages.iter().any(|&(seq, _)| {
                let since = troubles.get(&case.target(seq));
                plan.message(seq).bytes > plan.page.bytes
                    && since.is_some_and(|at| *at <= call.start)
            })
    }));
    let at_once = |at| calls.iter().filter(|c| c.start <= at && at < c.end).count();
    let most = calls.iter().map(|call| at_once(call.start)).max();
    most.unwrap_or(0).min(LARGE_CALLS)
}

/// Returns when each target first had a call that failed or was slow.
fn first_troubles(case: &Case) -> BTreeMap<usize, Millis> {
    let mut troubles = BTreeMap::new();
    for call in &case.history.calls {
        for &(seq, fate) in &call.messages {
            if fate != Fate::Stored || call.end - call.start >= SLOW {
                let since = troubles.entry(case.target(seq)).or_insert(call.start);
                *since = call.start.min(*since);
            }
        }
    }
    troubles
}

/// Returns whether `seq` was enqueued after a call had found the broker unreachable, as it is at
/// `at`.
fn waits_at_the_cursor(case: &Case, seq: Seq, at: Millis) -> bool {
    let spells = case.plan.spells.iter();
    let mut outages =
        spells.filter(|s| s.route == case.route && s.condition == Condition::Unreachable);
    let message = case.plan.message(seq);
    outages.any(|spell| {
        let mut calls = case.history.calls.iter();
        at < spell.until
            && case.tries(seq).iter().all(|t| t.0.start > at)
            && calls.any(|c| {
                (spell.from..message.begins).contains(&c.end)
                    && c.has(|fate| fate == Fate::Unreachable)
            })
    })
}

/// A session that ends gives records to the messages that it has begun.
fn ends_session(case: &Case, at: Millis) -> bool {
    let mut ends = case.history.sessions.iter().map(|term| term.until);
    ends.any(|end| (at..=at + case.plan.store_latency).contains(&end))
}
