//! What a runtime does differently without `inbox_fetch` and `inbox_requeue`.

use outbox_core::Inbox;

use super::Schema;
use crate::state::State;

/// The most jobs of a lane that one call moves to the queue.
const MOVED_MAX: usize = 32;

impl Schema {
    /// Returns how many jobs one deferral takes.
    pub(crate) fn moved_max(&self) -> usize {
        if self.has_queue() { MOVED_MAX } else { 1 }
    }

    /// Returns whether a deferral can use no attempt. Otherwise a postponed message waits in
    /// memory, one without a handler is left alone, and checking a commit uses an attempt.
    pub(crate) fn can_postpone(&self) -> bool {
        self.has_queue()
    }

    /// Returns whether one claim can take several queued messages.
    pub(crate) fn can_batch_queued(&self) -> bool {
        self.has_queue()
    }

    /// Returns whether a fetch of `count` rows suggests that more wait. `inbox_due` also returns
    /// the messages that are held.
    pub(crate) fn suggests_backlog(&self, count: usize, room: usize) -> bool {
        self.has_queue() && count * 4 >= room
    }
}

impl<I: Inbox> State<I> {
    /// Gives the lanes that this process does not need to others. Only a lease can be given back.
    pub(crate) fn give_back(&self, is_stopping: bool) {
        if self.schema.has_queue() {
            self.process.scheduler.give_back(is_stopping);
        }
    }
}
