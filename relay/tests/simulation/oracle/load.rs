//! The relay keeps to the broker's concurrency, and its requests to a failing target are bounded.

use std::collections::BTreeSet;

use outbox_core::RequestAction;

use super::order::is_unblocked_retry;
use super::{Case, Rule};
use crate::plan::{Condition, Millis, Spell};
use crate::trace::{Call, Fate};

/// Calls to an unavailable target while the backoff grows, and for each second after that.
const CALLS: (Millis, Millis) = (20, 2);
/// Messages for a target that fails them all: one window, and for each second after that.
const MESSAGES: (Millis, Millis) = (600, 200);

pub fn check(case: &Case) {
    keeps_to_the_targets(case);
    for spell in case.plan.spells.iter().filter(|s| s.route == case.route) {
        for target in
            (0..case.plan.target_count(case.route)).filter(|t| spell.covers(case.route, *t))
        {
            backs_off(case, spell, target);
        }
    }
    for target in 0..case.plan.target_count(case.route) {
        respects_retry_after(case, target);
    }
}

fn keeps_to_the_targets(case: &Case) {
    let is_independent = case.plan.routes[case.route].is_independent;
    let target = |call: &Call| case.target(call.messages[0].0);
    let calls = &case.history.calls;
    for (index, call) in calls.iter().enumerate().filter(|c| c.1.attempt.is_some()) {
        if is_independent
            && call
                .messages
                .iter()
                .any(|m| case.target(m.0) != target(call))
        {
            case.report(Rule::BrokenContract, format!("mixed targets in {call:?}"));
        }
        let before_last = call.messages.iter().rev().skip(1);
        let bytes: usize = before_last.map(|m| case.plan.message(m.0).bytes).sum();
        if call.messages.len() > case.plan.page.rows || bytes >= case.plan.page.bytes {
            case.report(
                Rule::BrokenContract,
                format!("more than a page in {call:?}"),
            );
        }
        let overlapping = calls[..index]
            .iter()
            .rev()
            .take_while(|c| c.end > call.start);
        for other in overlapping.filter(|c| c.epoch == call.epoch && c.start < call.end) {
            let shares_slot = target(other) == target(call) && other.attempt == call.attempt;
            let may_overlap =
                case.plan.routes[case.route].is_pipelined || (is_independent && !shares_slot);
            if !may_overlap || share_a_key(case, call, other) {
                case.report(Rule::BrokenContract, format!("{call:?} overlaps {other:?}"));
            }
        }
    }
}

/// A message that an operator has resent or unblocked has no order, so it does not count.
fn share_a_key(case: &Case, one: &Call, other: &Call) -> bool {
    let key = |seq| {
        let is_resent = one.redelivery(seq) + other.redelivery(seq) > 0;
        let is_unblocked = is_unblocked_retry(case, seq, one.start.max(other.start));
        case.plan
            .ordered_key(case.route, seq)
            .filter(|_| !is_resent && !is_unblocked)
    };
    let keys: BTreeSet<_> = one.messages.iter().filter_map(|m| key(m.0)).collect();
    let mut others = other.messages.iter().filter_map(|m| key(m.0));
    others.any(|key| keys.contains(&key))
}

fn backs_off(case: &Case, spell: &Spell, target: usize) {
    let is_within = |call: &&Call| (spell.from..spell.until).contains(&call.end);
    let (count, (burst, rate)) = match spell.condition {
        Condition::Down | Condition::Throttling(_) | Condition::Unreachable => {
            let calls = case.calls_at(target, |f| matches!(f, Fate::Held(_) | Fate::Unreachable));
            (calls.filter(is_within).count(), CALLS)
        }
        Condition::Failing | Condition::Resetting | Condition::LosingAcks => {
            let calls = case.history.calls.iter().filter(is_within);
            let messages = calls.flat_map(|call| &call.messages);
            let tried = messages.filter(|m| m.1 != Fate::Untried && case.target(m.0) == target);
            (tried.count(), MESSAGES)
        }
        Condition::Slow(_) | Condition::Silent => return,
    };
    // A new leader starts without a backoff.
    let leaders = case.history.claims.len() as Millis;
    if count as Millis > burst * leaders + rate * (spell.until - spell.from) / 1_000 {
        let text = format!("{count} requests to target {target} in {spell:?}");
        case.report(Rule::TooManyRequests, text);
    }
}

fn respects_retry_after(case: &Case, target: usize) {
    for call in case.calls_at(target, |fate| matches!(fate, Fate::Held(Some(_)))) {
        let pause = call.messages.iter().find_map(|&(seq, fate)| match fate {
            Fate::Held(pause) if case.target(seq) == target => pause,
            _ => None,
        });
        let until = call.end + pause.unwrap_or(0);
        let mut later = case.calls_at(target, |_| true);
        if !case.interruptions.touches(call.end, until)
            && let Some(early) = later.find(|c| call.end < c.start && c.start < until)
            && !is_hurried(case, early)
        {
            let text = format!(
                "target {target} was called at {}, before {until}",
                early.start
            );
            case.report(Rule::IgnoredRetryAfter, text);
        }
    }
}

/// Returns whether a resend has ended the wait for `call`. A session applies the requests from
/// before its start one after the other, beside its first calls.
fn is_hurried(case: &Case, call: &Call) -> bool {
    const FIRST_CALLS: Millis = 1_000;
    case.history.sessions.windows(2).any(|pair| {
        let mut requests = case.history.requests.iter();
        let waiting = pair[0].from..=pair[1].from;
        (pair[1].from..pair[1].from + FIRST_CALLS).contains(&call.start)
            && requests.any(|r| r.action == RequestAction::Resend && waiting.contains(&r.at))
    })
}
