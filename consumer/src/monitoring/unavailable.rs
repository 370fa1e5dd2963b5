//! Warnings and alerts about an outage that a handler reports.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use crate::monitoring::notices::{Notice, Notices};
use crate::monitoring::throttle::Throttle;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_consumer::postponed";

/// The subject of [`HandlerError::outage`](crate::HandlerError::outage).
pub(crate) const DEPENDENCY: &str = "a dependency of the handler";

/// An outage has ended after this long without an error. The database's backoff is at most 30 s.
const QUIET: Duration = Duration::from_secs(60);

/// The outage of what handlers call, while its messages wait without a worker.
pub(crate) struct Unavailable {
    consumer: String,
    state: Mutex<Outage>,
    warning: Throttle,
}

#[derive(Default)]
struct Outage {
    errors: u32,
    /// The message of the last error. Other keys prove nothing: they may call something else.
    last: Option<(Uuid, Instant)>,
}

impl Unavailable {
    pub(crate) fn new(consumer: &str) -> Self {
        Self {
            consumer: consumer.to_owned(),
            state: Mutex::default(),
            warning: Throttle::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, Outage> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn warn(&self, error: &str) {
        if self.warning.allows() {
            tracing::warn!(
                target: LOGGER,
                consumer = self.consumer,
                error,
                "{DEPENDENCY} is unavailable; its messages wait and use no attempt"
            );
        }
    }

    /// The second error fires the alert.
    pub(crate) fn failed(&self, id: Uuid, error: &str, notices: &Notices) {
        let mut state = self.state();
        state.errors = state.errors.saturating_add(1);
        state.last = Some((id, Instant::now()));
        if state.errors == 2 {
            let text = format!(
                "consumer {:?} is waiting for {DEPENDENCY}: {error}",
                self.consumer
            );
            notices.send(Notice::Outage(DEPENDENCY.to_owned(), text));
        }
    }

    pub(crate) fn applied(&self, mut ids: impl Iterator<Item = Uuid>, notices: &Notices) {
        self.end_if(|last, _| ids.any(|id| id == last), notices);
    }

    /// Another process may have applied the last message.
    pub(crate) fn expire(&self, notices: &Notices) {
        self.end_if(|_, at| at.elapsed() >= QUIET, notices);
    }

    fn end_if(&self, has_ended: impl FnOnce(Uuid, Instant) -> bool, notices: &Notices) {
        let mut state = self.state();
        let ended = state.last.take_if(|(id, at)| has_ended(*id, *at));
        if ended.is_some() && std::mem::take(&mut state.errors) >= 2 {
            notices.send(Notice::Recovered(DEPENDENCY.to_owned()));
        }
    }
}
