//! The driver's own decisions: when a session ends, and when the store may be read or settled.
//!
//! They depend on what the state machine does not know: the other relays, the failures of earlier
//! sessions, and the budgets that destinations share.

use outbox_core::Session;
use tokio::time::Instant;

use super::Driver;
use crate::delivery::Ended;
use crate::delivery::machine::{Allowance, Now};

impl Driver {
    /// Returns why the session must end: a stop, a handover because the broker takes nothing, or
    /// an operator's change after the control version `version`.
    pub(super) fn asked_to_end(&self, version: i64) -> Option<Ended> {
        let failing = self.machine.unreachable_since().or(self.rejected_since);
        if self.context.stop.is_cancelled() {
            Some(Ended::Stopped)
        } else if failing.is_some_and(|since| self.context.broker_has_stalled(since)) {
            Some(Ended::Stalled)
        } else {
            (*self.context.control.borrow() > version).then_some(Ended::Changed)
        }
    }

    /// After a failed session no page is read ahead. If that was what failed, the pages before it
    /// would never be settled, and each session would send them again.
    pub(super) fn may_read(&self) -> bool {
        self.machine.is_written() || !self.context.is_failing()
    }

    /// Returns which store calls may begin now, and reserves a time for the next settle. The last
    /// settle of a session does not wait for that time.
    pub(super) fn allowance(
        &mut self,
        session: &dyn Session,
        now: Now,
        is_last: bool,
    ) -> Allowance {
        let has_to_settle = self.machine.has_to_settle() || session.owes_a_settlement();
        let interval = self.context.options.settle_interval;
        if !has_to_settle {
            self.settle_slot = None;
        } else if self.settle_slot.is_none()
            && self.settled_at.is_none_or(|at| now.at >= at + interval)
        {
            self.settle_slot = Some(self.context.commons.settle_slot());
        }
        let has_slot = self.settle_slot.is_some_and(|at| at <= Instant::now());
        Allowance {
            share: self.context.budget.page_limit(),
            may_read: self.may_read(),
            may_poll: self.pace.is_due(),
            may_settle: has_to_settle && (is_last || has_slot),
        }
    }
}
