//! A route loses its leader only for a cause, and gets another in bounded time.

use super::{Case, Rule};
use crate::plan::{Condition, Incident, Millis, Plan, Span};
use crate::spans::Spans;
use crate::trace::{Call, Fate, History, Term};

/// A route has a leader again within this time.
pub const TAKEOVER: Millis = 10_000;

/// The store calls of a relay that starts, which follow its backoff and the dead relay's lease.
const START: Millis = 500;

/// A leader whose broker has accepted nothing for this long may let another relay try.
const STALL: Millis = 7_500;

pub fn check(case: &Case) {
    let (plan, history) = (case.plan, case.history);
    let incidents = plan
        .incidents
        .iter()
        .filter(|(_, incident)| match *incident {
            Incident::Kill(_) | Incident::Restart(_) | Incident::Freeze(..) => true,
            Incident::Pause(route, _) => route == case.route,
            _ => false,
        });
    let incidents = incidents.map(|(at, incident)| (*at, at + incident.duration()));
    let obstacles: Spans = incidents.chain(history.failures.clone()).collect();
    for (from, until) in vacancies(history) {
        // A session that has failed also waits for its calls in progress.
        let in_progress = history.calls.iter().filter(|call| call.start <= from);
        let ended = in_progress.map(|call| call.end).fold(from, Millis::max);
        if until > obstacles.restarting(ended, |start| start + TAKEOVER + START) {
            case.report(
                Rule::Leaderless,
                format!("no leader from {from} to {until}"),
            );
        }
    }
    for term in history.sessions.iter().filter(|t| t.until < Millis::MAX) {
        if !may_end(case, term) {
            case.report(Rule::Leaderless, format!("{term:?} ends without a cause"));
        }
    }
}

/// Relays rebalance their routes after their start, and after anything that has moved a lease.
fn may_end(case: &Case, term: &Term) -> bool {
    let (plan, history) = (case.plan, case.history);
    let mut causes = history.failures.clone();
    causes.extend(history.requests.iter().map(|r| (r.at, r.at)));
    causes.extend(
        plan.incidents
            .iter()
            .map(|(at, i)| (*at, at + i.duration())),
    );
    if plan.relays > 1 {
        let outages = plan
            .spells
            .iter()
            .filter(|s| s.condition == Condition::Unreachable);
        causes.extend(outages.map(|s| (s.from, s.until)).chain([(0, 0)]));
    }
    for other in case.trace.iter().filter(|_| plan.relays > 1) {
        let ended = other.sessions.iter().filter(|t| t.until < Millis::MAX);
        let stalled = ended.filter(|term| has_stalled(other, term));
        causes.extend(stalled.map(|term| (term.until, term.until)));
    }
    let ending = last_calls(history, term).map_or(term.until, |span| span.0);
    Spans::from_iter(causes).touches(ending.saturating_sub(TAKEOVER), term.until)
}

fn has_stalled(history: &History, term: &Term) -> bool {
    let calls = history.calls.iter().filter(|call| call.epoch == term.epoch);
    let mut earlier = calls.filter(|call| call.end + STALL <= term.until);
    let is_accepted = |call: &Call| call.has(|fate| fate == Fate::Stored);
    let ending = last_calls(history, term).map_or(term.until, |span| span.0);
    let is_recent = |call: &&Call| (term.until.saturating_sub(STALL)..ending).contains(&call.end);
    earlier.any(|call| call.has(|fate| fate != Fate::Stored))
        && !history.calls.iter().filter(is_recent).any(is_accepted)
}

/// Returns the times after which the bounds begin again.
pub fn interruptions(plan: &Plan, history: &History) -> Spans {
    let mut spans = vacancies(history);
    spans.retain(|span| span.1 < Millis::MAX);
    spans.extend(&history.failures);
    spans.extend(
        history
            .sessions
            .iter()
            .filter_map(|term| last_calls(history, term)),
    );
    for &(at, incident) in &plan.incidents {
        if let Incident::StoreClockBack(by) | Incident::Jump(_, by) = incident {
            spans.push((at, plan.next_heartbeat(at) + by));
        }
    }
    spans.into_iter().collect()
}

/// Returns the times without an open session.
fn vacancies(history: &History) -> Vec<Span> {
    let ends = [0]
        .into_iter()
        .chain(history.sessions.iter().map(|term| term.until));
    let starts = history
        .sessions
        .iter()
        .map(|term| term.from)
        .chain([Millis::MAX]);
    let spans = ends.zip(starts).map(|(end, start)| (end.min(start), start));
    spans.filter(|span| span.0 < Millis::MAX).collect()
}

/// Returns the time in which a session began no call, and ended as soon as those in progress had.
fn last_calls(history: &History, term: &Term) -> Option<Span> {
    /// Enough for the store calls that follow the last response.
    const LAST_SETTLE: Millis = 200;
    let calls = history
        .calls
        .iter()
        .filter(|call| call.epoch == term.epoch && call.start < term.until);
    let end = calls.clone().next_back()?.end;
    let start = calls.map(|call| call.start).max()?;
    (end + LAST_SETTLE >= term.until).then_some((start, term.until))
}
