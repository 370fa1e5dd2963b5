//! The messages that a process holds, and the order in which they run.

mod envelope;
pub(crate) mod job;
mod lease;
pub(crate) mod reference;
pub(crate) mod scheduler;
pub(crate) mod wakeups;
mod window;

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::monitoring::throttle::Throttle;
use crate::monitoring::unavailable::Unavailable;
use lease::Lease;
use scheduler::Scheduler;
use wakeups::Wakeups;

/// What the tasks of one process share.
pub(crate) struct Process {
    pub(crate) run: Uuid,
    /// A process of this consumer crashed lately, so each attempt is recorded before it begins.
    pub(crate) careful: AtomicBool,
    pub(crate) scheduler: Scheduler,
    /// Notified after each poll of the queue that has succeeded.
    pub(crate) polled: Notify,
    pub(crate) unavailable: Unavailable,
    pub(crate) lease: Lease,
    /// Cancels the handlers that are still running when a shutdown times out.
    pub(crate) abandon: CancellationToken,
    pub(crate) full_warning: Throttle,
    pub(crate) revoked_warning: Throttle,
    /// Those that were logged.
    suspect_limits: Mutex<BTreeSet<u32>>,
    pub(crate) wakeups: Arc<Wakeups>,
}

impl Process {
    pub(crate) fn new(consumer: &str, workers: usize, batch: usize) -> Self {
        Self {
            run: uuid::Builder::from_random_bytes(rand::random()).into_uuid(),
            careful: AtomicBool::new(false),
            scheduler: Scheduler::new(workers, batch),
            polled: Notify::new(),
            unavailable: Unavailable::new(consumer),
            lease: Lease::new(),
            abandon: CancellationToken::new(),
            full_warning: Throttle::default(),
            revoked_warning: Throttle::default(),
            suspect_limits: Mutex::default(),
            wakeups: Arc::default(),
        }
    }

    pub(crate) fn is_new_suspect_limit(&self, limit: u32) -> bool {
        let limits = self.suspect_limits.lock();
        limits.unwrap_or_else(PoisonError::into_inner).insert(limit)
    }
}
