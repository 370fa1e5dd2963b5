//! An acknowledged message is sent again only after a failure, or once for each resend.

use std::collections::BTreeSet;

use outbox_core::{RequestAction, Seq};

use super::{Case, Rule, is_final};
use crate::plan::Incident;
use crate::trace::{Call, Fate};

pub fn check(case: &Case) {
    for seq in case.seqs() {
        let (mut acknowledged, mut redeliveries) = (None::<&Call>, BTreeSet::new());
        for &(call, fate) in case.tries(seq) {
            let (at, redelivery) = (call.start, call.redelivery(seq));
            let report = |why| {
                case.report(
                    Rule::Duplicated,
                    format!("seq {seq} is sent at {at}, {why}"),
                )
            };
            let state = case.states(seq).iter().rfind(|s| s.0 <= at);
            if state.is_some_and(|s| s.0 < at && is_final(s.1)) && !was_deposed(case, call) {
                report("after it was settled");
            }
            if redelivery > 0
                && redeliveries.insert(redelivery)
                && redeliveries.len() > resends(case, seq, call)
            {
                report("as a resend that no operator asked for");
            }
            if let Some(first) = acknowledged.take()
                && first.redelivery(seq) == redelivery
                && !may_repeat(case, first, call)
            {
                report("and nothing has failed since it was acknowledged");
            }
            if fate == Fate::Stored {
                acknowledged = Some(call);
            }
        }
    }
}

fn resends(case: &Case, seq: Seq, before: &Call) -> usize {
    let requests = case.history.requests.iter().filter(|r| r.seq == seq);
    requests
        .filter(|r| r.action == RequestAction::Resend && r.at <= before.start)
        .count()
}

/// An orderly end of a session repeats messages only at a broker that drops them.
fn may_repeat(case: &Case, first: &Call, second: &Call) -> bool {
    let causes = match case.plan.routes[case.route].drops_duplicates {
        true => &case.interruptions,
        false => &case.failures,
    };
    // A frozen relay's call can begin before its successor's, and end after it.
    let (from, until) = (first.start.min(second.start), first.start.max(second.start));
    // A relay can claim a lease during its freeze, which is then not among the route's failures.
    let is_frozen = case.plan.incidents.iter().any(|&(at, incident)| {
        matches!(incident, Incident::Freeze(_, time) if at <= from && from <= at + time)
    });
    let is_takeover = is_frozen && first.epoch != second.epoch;
    causes.touches(from, until) || is_takeover || has_lapsed(case, first)
}

/// Returns whether another relay's clock has jumped and taken the lease, so recently that the
/// caller's next heartbeat has not shown that yet.
fn was_deposed(case: &Case, call: &Call) -> bool {
    let mut claims = case.history.claims.iter();
    let Some(claim) = claims.find(|claim| claim.epoch > call.epoch) else {
        return false;
    };
    let has_jumped = case.plan.incidents.iter().any(|&(at, incident)| {
        matches!(incident, Incident::Jump(..))
            && (at..=case.plan.next_heartbeat(at)).contains(&claim.at)
    });
    has_jumped && (claim.at..=case.plan.next_heartbeat(claim.at)).contains(&call.start)
}

/// Returns whether the lease ran out after a failure of the store, before a heartbeat could renew it.
fn has_lapsed(case: &Case, call: &Call) -> bool {
    let mut sessions = case.history.sessions.iter();
    let Some(term) = sessions.rfind(|term| term.epoch == call.epoch) else {
        return false;
    };
    case.plan.incidents.iter().any(|&(at, incident)| {
        matches!(incident, Incident::StoreDown(_))
            && at <= call.start
            && term.until <= case.plan.next_heartbeat(at)
    })
}
