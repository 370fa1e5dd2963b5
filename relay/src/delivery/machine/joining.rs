//! Pipelined calls that fail are applied as one call, after all others have returned.
//!
//! Backoffs, evidence and deferral thus never meet a second call to the same target.

use std::sync::Arc;

use outbox_core::{Outcome, Stopped};

use super::calls::{Call, Returned, targets_of};
use super::{Delivery, Now};
use crate::delivery::{Ended, Trouble, cut};
use crate::limits::PUBLISH_PATIENCE;

impl Delivery {
    /// Keeps the result of a pipelined call that has more to report than sent messages. Returns a
    /// result that is to be applied now.
    pub(super) fn keep_if_incomplete(&mut self, returned: Returned, now: Now) -> Option<Returned> {
        self.link.is_quick = false;
        let call = self.calls.get_mut(&returned.call)?;
        let (answer, targets) = (&returned.response.answer, &returned.response.targets);
        let (Some(flight), None | Some(Stopped::Outage(_))) = (&mut call.flight, &answer.stopped)
        else {
            return Some(returned);
        };
        let has_passed = has_passed(&returned);
        self.link.is_quick = has_passed && now.at - call.began < PUBLISH_PATIENCE;
        if has_passed && targets.is_none() {
            return Some(returned);
        }
        if let (Some(Stopped::Outage(text)), false) = (&answer.stopped, returned.is_reachable) {
            // The status does not wait for the other calls, which may hang until their timeout.
            Trouble::renew(&mut self.link.down, call.began, cut(text).into());
        }
        self.serial += 1;
        flight.kept = Some((self.serial, returned));
        None
    }

    /// Applies the results that were kept, once every call has one.
    pub(super) fn apply_kept_calls(&mut self, now: Now) -> Result<(), Ended> {
        let arrival = |call: &Call| Some(call.flight.as_ref()?.kept.as_ref()?.0);
        let calls = self
            .calls
            .iter()
            .map(|(serial, call)| Some((arrival(call)?, *serial)));
        let mut order = calls.collect::<Option<Vec<_>>>().unwrap_or_default();
        order.sort_unstable();
        let results = order.iter().filter_map(|(_, serial)| {
            let mut call = self.end_call(*serial)?;
            let (_, returned) = call.flight.take()?.kept?;
            Some((call, returned))
        });
        let Some((call, returned)) = results.reduce(join) else {
            return Ok(());
        };
        self.link.is_quick &= has_passed(&returned);
        self.apply_outcomes(call, returned, order.len() > 1, now)
    }
}

fn has_passed(returned: &Returned) -> bool {
    let answer = &returned.response.answer;
    let is_sent = |outcome: &Outcome| matches!(outcome, Outcome::Sent { .. });
    answer.stopped.is_none() && answer.outcomes.iter().all(is_sent)
}

/// Appends a call that returned later. The two share no key, so each key stays in order.
fn join(
    (mut call, mut returned): (Call, Returned),
    (other, later): (Call, Returned),
) -> (Call, Returned) {
    let messages = Arc::unwrap_or_clone(other.batch).messages;
    Arc::make_mut(&mut call.batch).messages.extend(messages);
    call.tickets.extend(other.tickets);
    call.targets = targets_of(&call.tickets);
    call.began = call.began.min(other.began);
    call.bytes += other.bytes;

    let (response, more) = (&mut returned.response, later.response);
    if more.answer.stopped.is_some() {
        returned.is_reachable = later.is_reachable;
    }
    returned.timed_out |= later.timed_out;
    response.retry_after = response.retry_after.max(more.retry_after);
    response.answer.stopped = more.answer.stopped.or(response.answer.stopped.take());
    response.answer.outcomes.extend(more.answer.outcomes);
    response.invalid.extend(more.invalid);
    response.targets = more.targets.or(response.targets.take());
    (call, returned)
}
