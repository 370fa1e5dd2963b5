//! The messages that a process holds, and the order in which they run.

mod envelope;
pub(crate) mod job;
pub(crate) mod reference;
pub(crate) mod scheduler;
mod wakeups;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use uuid::Uuid;

use crate::monitoring::unavailable::Unavailable;
use scheduler::Scheduler;
use wakeups::Wakeups;

/// What the tasks of one process share.
pub(crate) struct Process {
    pub(crate) run: Uuid,
    /// A process of this consumer crashed lately, so each attempt is recorded before it begins.
    pub(crate) careful: AtomicBool,
    /// The schema has `inbox_fetch` and `inbox_requeue`. It is set before any task starts.
    pub(crate) has_queue: AtomicBool,
    pub(crate) scheduler: Scheduler,
    /// Notified after each poll of the queue that has succeeded.
    pub(crate) polled: Notify,
    pub(crate) unavailable: Unavailable,
    workers: u32,
    /// One for each transaction that runs a handler.
    slots: Arc<Semaphore>,
    pub(crate) wakeups: Wakeups,
}

impl Process {
    pub(crate) fn new(consumer: &str, workers: usize) -> Self {
        Self {
            run: uuid::Builder::from_random_bytes(rand::random()).into_uuid(),
            careful: AtomicBool::new(false),
            has_queue: AtomicBool::new(false),
            scheduler: Scheduler::default(),
            polled: Notify::new(),
            unavailable: Unavailable::new(consumer),
            workers: u32::try_from(workers).unwrap_or(u32::MAX),
            slots: Arc::new(Semaphore::new(workers)),
            wakeups: Wakeups::default(),
        }
    }

    pub(crate) fn has_queue(&self) -> bool {
        self.has_queue.load(Ordering::Relaxed)
    }

    /// Waits for one slot, or for all of them. Waiters are served in order.
    pub(crate) async fn slot(&self, alone: bool) -> OwnedSemaphorePermit {
        let count = if alone { self.workers } else { 1 };
        let slots = self.slots.clone().acquire_many_owned(count);
        slots.await.expect("the semaphore is never closed")
    }
}
