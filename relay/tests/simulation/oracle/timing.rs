//! A message gets its first attempt in bounded time, whatever the state of other targets.

use std::collections::BTreeMap;

use outbox_core::{DeliveryState, OnDead, RequestAction, Seq};

use super::{Case, Rule, SLOW, is_final};
use crate::plan::{Condition, Division, Millis, Span};
use crate::spans::Spans;
use crate::trace::{Call, Fate};

/// The longest wait at a healthy target: 2 s for other targets, and the polls.
const HEALTHY: Millis = 2_500;
/// How long a target that falls behind holds the cursor, before its messages get records.
const GRACE: Millis = 2_000;
/// The longest wait at a target where messages fail, before [`PER_MESSAGE`] is added.
const AMONG_FAILURES: Millis = 10_000;
const PER_MESSAGE: Millis = 20;
/// Replaces [`PER_MESSAGE`] for pages below this size, of which a failing target gets few messages.
const SMALL_PAGES: (usize, Millis) = (64, 250);
/// How late the relay may notice a recovery: a backoff of 5 s, and a held message's next retry.
const RECOVERY: Millis = 12_000;
/// A target that shares its calls and reports an outage also pauses for this many times the call.
const SHARED_CALL_FACTOR: Millis = 4;

/// What the bounds of one target depend on.
struct Target<'a> {
    case: &'a Case<'a>,
    number: usize,
    seqs: Vec<Seq>,
    /// Time that does not count.
    pauses: Spans,
    outages: Spans,
    /// Calls in which its messages failed for an unknown cause.
    failures: Spans,
}

pub fn check(case: &Case) {
    let mut keys: BTreeMap<_, Vec<Seq>> = BTreeMap::new();
    let mut targets: BTreeMap<_, Vec<Seq>> = BTreeMap::new();
    for (seq, _) in case.plan.owed(case.route) {
        targets.entry(case.target(seq)).or_default().push(seq);
        if let Some(key) = case.plan.ordered_key(case.route, seq) {
            keys.entry(key).or_default().push(seq);
        }
    }
    for (number, seqs) in targets {
        let failures = case.calls_at(number, |fate| {
            fate == Fate::Failed || fate.ends_connection()
        });
        let target = Target {
            case,
            number,
            seqs,
            pauses: pauses(case, number),
            outages: outages(case, number),
            failures: failures.map(|call| (call.start, call.end)).collect(),
        };
        for &seq in &target.seqs {
            let key = case.plan.ordered_key(case.route, seq);
            target.check(seq, key.map_or(&[], |key| &keys[&key]));
        }
    }
}

impl Target<'_> {
    fn check(&self, seq: Seq, same_key: &[Seq]) {
        let (case, message) = (self.case, self.case.plan.message(seq));
        let first = case.tries(seq).iter().find(|t| t.1 != Fate::Untried);
        // A message that expired or was discarded without an attempt has waited until then.
        let ends = [
            first.map(|t| t.0.start),
            message.expires,
            case.became(seq, DeliveryState::Discarded),
        ];
        let Some(tried) = ends.into_iter().flatten().min() else {
            return;
        };
        let behind = tried - case.plan.store_time(tried);
        let mut ready = message.ends.max(message.due.map_or(0, |due| due + behind));
        // The nearest messages come first, because they usually explain the wait.
        let (lower, higher) = same_key.split_at(same_key.partition_point(|other| *other < seq));
        for &other in lower.iter().rev().chain(higher.iter().skip(1)) {
            if tried <= ready + HEALTHY {
                return;
            }
            let is_ahead = match other < seq {
                true => case.plan.message(other).ends <= tried,
                false => case.plan.message(other).ends < message.ends,
            };
            if is_ahead {
                ready = ready.max(blocks_until(case, other, tried));
            }
        }
        if tried > ready + HEALTHY && tried > self.deadline(ready, self.bound(ready, tried)) {
            let text = format!("seq {seq} was ready at {ready} and first tried at {tried}");
            case.report(Rule::Delayed, text);
        }
    }

    fn bound(&self, ready: Millis, tried: Millis) -> Millis {
        if !self.failures.touches(ready.saturating_sub(RECOVERY), tried) {
            return HEALTHY + GRACE * self.further_graces(ready, tried);
        }
        let (plan, mut waiting, mut largest) = (self.case.plan, 0, 1);
        for &seq in &self.seqs {
            let has_left = self
                .case
                .states(seq)
                .last()
                .is_some_and(|s| s.0 < ready && is_final(s.1));
            if plan.message(seq).ends <= tried && !has_left {
                waiting += 1;
                largest = largest.max(plan.message(seq).bytes);
            }
        }
        match plan.page.rows.min(plan.page.bytes / largest) < SMALL_PAGES.0 {
            true => AMONG_FAILURES + SMALL_PAGES.1 * waiting,
            false => AMONG_FAILURES + PER_MESSAGE * waiting,
        }
    }

    /// Returns how many other targets have fallen behind one after another, beyond the first.
    fn further_graces(&self, ready: Millis, tried: Millis) -> Millis {
        let (plan, route) = (self.case.plan, self.case.route);
        let (mut ailing, mut begun) = (0, 0);
        for other in (0..plan.target_count(route)).filter(|other| *other != self.number) {
            let spells = plan.spells.iter().filter(|s| s.covers(route, other));
            let during = spells.filter(|s| s.from < tried && ready < s.until);
            if let Some(from) = during.map(|spell| spell.from).min() {
                ailing += 1;
                begun += Millis::from(from > ready);
            }
        }
        begun.min(Millis::saturating_sub(ailing, 1))
    }

    fn deadline(&self, ready: Millis, bound: Millis) -> Millis {
        let after = |start, time| {
            let end_of = |start| self.pauses.after(start, time);
            self.case.interruptions.restarting(start, end_of)
        };
        let mut deadline = after(ready, bound);
        for &(from, until) in self.outages.since(0) {
            if from <= deadline {
                deadline = deadline.max(after(until, RECOVERY.max(bound)));
            }
        }
        deadline
    }
}

/// Returns until when `seq` has held up its key, at most until `at`.
fn blocks_until(case: &Case, seq: Seq, at: Millis) -> Millis {
    if let Some((call, Fate::Stored)) = case.tries(seq).iter().rfind(|t| t.0.start <= at) {
        return call.end.min(at);
    }
    match case.states(seq).iter().rfind(|s| s.0 <= at) {
        Some(&(since, Some(DeliveryState::Dead)))
            if case.plan.routes[case.route].on_dead == OnDead::BlockKey =>
        {
            let mut requests = case.history.requests.iter();
            let last = requests.rfind(|r| r.seq == seq && r.at <= since);
            let is_unblocked = last.is_some_and(|r| {
                r.action == RequestAction::Unblock && r.state == Some(DeliveryState::Dead)
            });
            if is_unblocked { since } else { at }
        }
        Some(&(since, state)) if is_final(state) => since,
        _ => at,
    }
}

/// Returns the store's calls, and the broker's calls that `target` has to wait for.
fn pauses(case: &Case, target: usize) -> Spans {
    // All targets share one cursor, so the backlog of one that works is read first.
    let is_working =
        |call: &Call| call.end - call.start < SLOW && call.has(|fate| fate == Fate::Stored);
    let is_serial = !case.plan.routes[case.route].is_independent;
    let calls =
        case.history.calls.iter().filter(|call| {
            is_serial || case.target(call.messages[0].0) == target || is_working(call)
        });
    let calls = calls.map(|call| (call.start, call.end));
    calls.chain(case.history.store_calls.clone()).collect()
}

/// Returns when `target` or its connection was unavailable or slow.
fn outages(case: &Case, target: usize) -> Spans {
    let route = case.plan.routes[case.route];
    let spells = case
        .plan
        .spells
        .iter()
        .filter(|s| s.covers(case.route, target) && s.condition != Condition::Failing);
    let mut spans: Vec<Span> = spells.map(|spell| (spell.from, spell.until)).collect();
    for call in &case.history.calls {
        let mut own = call.messages.iter().filter(|m| case.target(m.0) == target);
        let is_affected = !route.is_independent || own.clone().next().is_some();
        if is_affected && call.has(|fate| fate.ends_connection() || fate == Fate::Abandoned) {
            spans.push((call.start, call.end));
        }
        let shares_calls = !route.is_independent && route.division != Division::One;
        if shares_calls && own.any(|m| matches!(m.1, Fate::Held(None))) {
            spans.push((
                call.start,
                call.end + SHARED_CALL_FACTOR * (call.end - call.start),
            ));
        }
    }
    spans.into_iter().collect()
}
