//! Waits for what is unavailable, and reports it once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::Inbox;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::backoff::outage_pause;
use crate::monitoring::notices::{Notice, Notices};
use crate::monitoring::unavailable::DEPENDENCY;
use crate::state::{End, State};

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_consumer::outages";

/// What the inbox is called in alerts.
pub(crate) const INBOX: &str = "the inbox";

/// The outages that one task is waiting for.
pub(crate) struct Outages<I: Inbox> {
    state: Arc<State<I>>,
    stop: CancellationToken,
    notices: Notices,
    /// Failures in a row, for each part.
    failures: BTreeMap<&'static str, u32>,
}

impl<I: Inbox> Outages<I> {
    pub(crate) fn new(state: Arc<State<I>>, stop: CancellationToken) -> Self {
        Self {
            notices: state.notices.for_task(),
            state,
            stop,
            failures: BTreeMap::new(),
        }
    }

    /// Backs off from a `part` that is unavailable.
    pub(crate) async fn wait(&mut self, part: &'static str, error: String) -> Result<(), End> {
        let pause = self.failed(part, error);
        self.pause(pause).await
    }

    /// Records that `part` is unavailable. Returns the pause before the next try.
    pub(crate) fn failed(&mut self, part: &'static str, error: String) -> Duration {
        // sqlx and r2d2 have these words for a wait for the pool.
        let is_pool = part == INBOX && error.contains("timed out") && self.state.report_full_pool();
        let consumer = self.state.consumer();
        let outages = self.failures.entry(part).or_default();
        *outages = outages.saturating_add(1);
        let outages = *outages;
        if part == INBOX {
            self.state.metrics.inbox_outages.increment(1);
        }
        // One failure may be a deadlock, or a connection that the server closed while idle.
        if outages >= 2 && part == INBOX {
            self.state.health.set_database(false);
        }
        if outages == 2 {
            // A handler's outage has a warning of its own.
            if part == INBOX && !is_pool {
                tracing::error!(
                    target: LOGGER,
                    consumer, error, "{part} is unavailable; waiting for it"
                );
            }
            let text = format!("consumer {consumer:?} is waiting for {part}: {error}");
            self.notices.send(Notice::Outage(part.to_owned(), text));
        } else {
            tracing::debug!(target: LOGGER, consumer, error, outages, "{part} is unavailable");
        }
        outage_pause(outages)
    }

    pub(crate) fn is_failing(&self, part: &'static str) -> bool {
        self.failures.contains_key(part)
    }

    pub(crate) fn end_all(&mut self) {
        self.end(INBOX);
        self.end(DEPENDENCY);
    }

    /// Records that `part` works.
    pub(crate) fn end(&mut self, part: &'static str) {
        if self.failures.remove(part).is_some_and(|times| times >= 2) {
            if part == INBOX {
                self.state.health.set_database(true);
            }
            let consumer = self.state.consumer();
            tracing::info!(target: LOGGER, consumer, "{part} is available again");
            self.notices.send(Notice::Recovered(part.to_owned()));
        }
    }

    /// Sleeps, unless the consumer is stopped.
    pub(crate) async fn pause(&self, time: Duration) -> Result<(), End> {
        let slept = self.stop.run_until_cancelled(sleep(time));
        slept.await.ok_or(End::Stop)
    }
}
