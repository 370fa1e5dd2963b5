//! What the driver may read of the state.

use chrono::{DateTime, Utc};
use outbox_core::{Fence, Page, Seq};
use tokio::time::Instant;

use super::calls::Call;
use super::{Delivery, Now};
use crate::delivery::target::State;
use crate::limits;

impl Delivery {
    pub fn fence(&self) -> &Fence {
        &self.fence
    }

    /// Returns the cursor that the store has confirmed.
    pub fn cursor(&self) -> Seq {
        self.cursor
    }

    /// Returns the seq up to which a message may have been stored without this relay knowing.
    pub fn unsure(&self) -> Seq {
        self.unsure
    }

    /// Returns whether there may be more messages right after the last page.
    pub fn expects_more(&self) -> bool {
        self.more
    }

    /// Returns whether `page` has messages, or lets the cursor advance.
    pub fn is_progress(&self, page: &Page) -> bool {
        !page.messages.is_empty() || page.through > self.read_through
    }

    /// Returns whether a settle would write something now.
    pub fn has_to_settle(&self) -> bool {
        !self.ledger.is_empty()
    }

    /// Returns whether no change waits for a settle, or for its unit to close.
    pub fn is_written(&self) -> bool {
        !self.ledger.has_open() && self.ledger.is_empty()
    }

    /// Returns when the outage began, if the broker's check fails too.
    pub fn unreachable_since(&self) -> Option<Instant> {
        let down = self.link.down.as_ref()?;
        self.link.is_unreachable.then_some(down.since)
    }

    /// Returns whether each target has its own calls, and can therefore fall behind alone.
    pub fn is_divided(&self) -> bool {
        self.targets.naming.is_independent() && !self.targets.naming.is_one()
    }

    pub fn is_pipelined(&self) -> bool {
        self.targets.naming.is_pipelined()
    }

    pub fn is_idle(&self) -> bool {
        self.jobs.rows == 0 && !self.more
    }

    /// Returns whether a delivery record or a request calls for work now.
    pub fn has_due_records(&self, now: Now) -> bool {
        self.pinned > 0
            || self.next_due.is_some_and(|due| due <= now.wall)
            || self.requests_at.is_some()
            || self.keys.has_ready()
            || self.is_freeing_followers()
    }

    /// Returns whether parked messages wait only for the write of a dead message's record.
    fn is_freeing_followers(&self) -> bool {
        let settling = self.settling.iter().flat_map(|(_, freed)| &freed.keys);
        let mut keys = settling.chain(self.ledger.released_keys());
        keys.any(|key| self.keys.has_parked(key) || self.keys.marker(key).is_some())
    }

    /// Returns whether a message is held, or one that an earlier lead held may still be untried.
    pub fn may_hold_messages(&self) -> bool {
        self.waits_for_broker()
            || (self.has_unread_records && self.next_due.is_some())
            || !self.waiting.is_empty()
            || self.keys.has_ready()
            || !self.tracked.is_empty()
    }

    pub fn waits_for_broker(&self) -> bool {
        // A single target that tries nothing, such as a full queue, has no held message.
        let is_throttled =
            |id| self.targets[id].state == State::Held && !self.targets[id].is_idle();
        self.link.down.is_some()
            || !self.held.is_empty()
            || (self.targets.naming.is_one() && self.targets.all().into_iter().any(is_throttled))
    }

    /// Returns when something is to be done without an event.
    pub fn next_wake(&self, now: Now) -> Option<Instant> {
        let due = self.next_due.and_then(|due| (due - now.wall).to_std().ok());
        let due = due.map(|left| now.at + left.min(limits::TICK));
        let link = self.next_probe();
        let times = [due, link, self.requests_at, self.targets.next_wake()];
        times.into_iter().flatten().filter(|at| *at > now.at).min()
    }

    /// Returns when the oldest message that is read and neither sent nor at fault was enqueued.
    pub fn oldest(&self) -> Option<DateTime<Utc>> {
        let waiting = self.waiting.values().next().copied();
        // A slow target's backlog may be parked in the store, and pass through memory in parts.
        let is_slow = |call: &&Call| {
            self.targets[call.tickets[0].target]
                .troubled_since
                .is_some()
        };
        let calls = self.calls.values().filter(is_slow);
        let first = calls.map(|call| &call.batch.messages[0]);
        let first = first.filter(|message| (message.attempts, message.redelivery) == (0, 0));
        let calling = first.map(|message| message.deliver_after.unwrap_or(message.created_at));
        calling.chain(waiting).chain(self.ledger.oldest()).min()
    }
}
