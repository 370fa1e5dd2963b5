//! Waits for what is unavailable, and reports it once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{Inbox, RetryPolicy};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::limits;
use crate::monitoring::notices::{Notice, Notices};
use crate::state::{End, Shared};

/// What the inbox is called in alerts.
pub(crate) const INBOX: &str = "the inbox";
/// The subject of [`HandlerError::outage`](crate::HandlerError::outage).
pub(crate) const DEPENDENCY: &str = "a dependency of the handler";

/// The outages that one task is waiting for.
pub(crate) struct Outages<I: Inbox> {
    shared: Arc<Shared<I>>,
    stop: CancellationToken,
    notices: Notices,
    /// Failures in a row, for each part.
    failures: BTreeMap<&'static str, u32>,
}

impl<I: Inbox> Outages<I> {
    pub(crate) fn new(shared: Arc<Shared<I>>, stop: CancellationToken) -> Self {
        Self {
            notices: shared.notices.for_task(),
            shared,
            stop,
            failures: BTreeMap::new(),
        }
    }

    /// Backs off from a `part` that is unavailable.
    pub(crate) async fn wait(&mut self, part: &'static str, error: String) -> Result<(), End> {
        let consumer = self.shared.consumer();
        let outages = self.failures.entry(part).or_default();
        *outages = outages.saturating_add(1);
        let outages = *outages;
        if part == INBOX {
            self.shared.metrics.inbox_outages.increment(1);
        }
        // One failure may be a deadlock, or a connection that the server closed while idle.
        if outages >= 2 && part == INBOX {
            self.shared.health.set_database(false);
        }
        if outages == 2 {
            // A handler's outage has a warning of its own.
            if part == INBOX {
                tracing::error!(consumer, error, "{part} is unavailable; waiting for it");
            }
            let text = format!("consumer {consumer:?} is waiting for {part}: {error}");
            self.notices.send(Notice::Outage(part.to_owned(), text));
        } else {
            tracing::debug!(consumer, error, outages, "{part} is unavailable");
        }
        self.pause(outage_pause(outages)).await
    }

    pub(crate) fn end_all(&mut self) {
        self.end(INBOX);
        self.end(DEPENDENCY);
    }

    /// Records that `part` works.
    pub(crate) fn end(&mut self, part: &'static str) {
        if self.failures.remove(part).is_some_and(|times| times >= 2) {
            if part == INBOX {
                self.shared.health.set_database(true);
            }
            let consumer = self.shared.consumer();
            tracing::info!(consumer, "{part} is available again");
            self.notices.send(Notice::Recovered(part.to_owned()));
        }
    }

    /// Sleeps, unless the consumer is stopped.
    pub(crate) async fn pause(&self, time: Duration) -> Result<(), End> {
        let slept = self.stop.run_until_cancelled(sleep(time));
        slept.await.ok_or(End::Stop)
    }
}

/// The pause after this many (≥ 1) failures to reach something, with jitter.
pub(crate) fn outage_pause(failures: u32) -> Duration {
    let policy = RetryPolicy {
        initial: Duration::from_millis(50),
        max: limits::OUTAGE_PAUSE_MAX,
        max_attempts: None,
        ..RetryPolicy::default()
    };
    policy.jittered(failures, &mut jitter_rng())
}

/// The source of jitter.
#[cfg(not(test))]
pub(crate) fn jitter_rng() -> impl rand::Rng {
    rand::rng()
}

/// The same in every run, so that a test's seed repeats all of it.
#[cfg(test)]
pub(crate) fn jitter_rng() -> impl rand::Rng {
    <rand::rngs::StdRng as rand::SeedableRng>::seed_from_u64(1)
}
