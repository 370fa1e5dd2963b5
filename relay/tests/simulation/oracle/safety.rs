//! Nothing is lost or invented, requests take effect, no stale epoch settles, and everything
//! drains.

use outbox_core::{DeliveryState, RequestAction, Seq};

use super::{Case, Rule, is_final};
use crate::plan::Millis;
use crate::trace::{Fate, Request};

pub fn check(case: &Case) {
    for seq in case.seqs() {
        let is_owed = case.plan.owes(case.route, seq);
        if is_owed {
            is_never_lost(case, seq);
        }
        if let Some((first, _)) = case.tries(seq).first()
            && (!is_owed || first.start < case.plan.message(seq).ends)
        {
            let text = format!("seq {seq} was published, and not committed for this route");
            case.report(Rule::Invented, text);
        }
    }
    for request in &case.history.requests {
        if !takes_effect(case, request) {
            case.report(Rule::IgnoredRequest, format!("{request:?}"));
        }
    }
    for settle in &case.history.settles {
        if settle.epoch != settle.current_epoch {
            case.report(Rule::StaleEpoch, format!("{settle:?}"));
        }
    }
    if case.history.drained.is_none() {
        case.report(Rule::NotDrained, "work is left after the repair".into());
    }
}

/// Judges every settlement, so it finds what a crash at any time would have lost.
fn is_never_lost(case: &Case, seq: Seq) {
    let stored = case.tries(seq).iter().find(|t| t.1 == Fate::Stored);
    for &(at, state) in case.states(seq) {
        let is_true = match state {
            None => stored.is_some_and(|(call, _)| call.end <= at),
            Some(DeliveryState::Discarded) => case.was_requested(seq, RequestAction::Discard, at),
            Some(_) => true,
        };
        if !is_true {
            case.report(Rule::Lost, format!("the store drops seq {seq} at {at}"));
        }
    }
    if stored.is_none() && !case.states(seq).last().is_some_and(|s| is_final(s.1)) {
        case.report(Rule::Lost, format!("seq {seq} never arrived"));
    }
}

fn takes_effect(case: &Case, request: &Request) -> bool {
    let Request { at, seq, state, .. } = *request;
    let mut later = case.states(seq).iter().filter(|s| s.0 >= at).map(|s| s.1);
    match request.action {
        RequestAction::Resend if is_final(state) => {
            arrives_again(case, seq, at) || later.any(|s| s == Some(DeliveryState::Discarded))
        }
        // A message can be sent before the leader reads the request.
        RequestAction::Discard => {
            let is_gone = |state| matches!(state, None | Some(DeliveryState::Discarded));
            is_gone(state) || later.any(is_gone)
        }
        // The bounds on first attempts show whether a key continues.
        _ => true,
    }
}

/// Returns whether `seq` arrives after `at` in a form that no broker drops as a duplicate.
fn arrives_again(case: &Case, seq: Seq, at: Millis) -> bool {
    let arrivals = || case.tries(seq).iter().filter(|t| t.1.has_arrived());
    let before = arrivals()
        .filter(|t| t.0.end < at)
        .map(|t| t.0.redelivery(seq))
        .max();
    arrivals().any(|t| t.0.end >= at && Some(t.0.redelivery(seq)) > before)
}
