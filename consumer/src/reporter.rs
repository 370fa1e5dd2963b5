//! Says how far this process is, beside the inbox: `outbox status` shows it, and relays watch it.
//!
//! The reader knows what waits, the workers what was applied; one task of its own writes it down, so that neither
//! ever waits for that.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chrono::{DateTime, Utc};
use outbox_core::{ConsumerReport, Inbox};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::limits;
use crate::worker::Shared;

/// What the reader sees.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Standing {
    /// When the oldest record was enqueued that a worker has in hand; or since when some of the source cannot be read.
    pub(crate) waits_since: Option<DateTime<Utc>>,
    /// Records in the source that are not finished; `None` where it cannot tell.
    pub(crate) waiting: Option<u64>,
}

/// Reports each standing until the reader is gone. Dropping it loses a report at most.
pub(crate) async fn run<I: Inbox>(
    shared: Arc<Shared<I>>,
    mut standings: watch::Receiver<Standing>,
) {
    let (consumer, instance) = (&shared.applier.consumer, Uuid::now_v7().to_string());
    let (mut rates, mut told) = (Rates::new(), false);
    while standings.changed().await.is_ok() {
        let standing = *standings.borrow_and_update();
        let report = rates.report(standing, shared.finished.load(Ordering::Relaxed));
        let left = shared.applier.inbox.report(consumer, &instance, &report);
        match timeout(limits::REPORT_INTERVAL, left).await {
            Ok(Err(error)) if !told => {
                told = true;
                tracing::warn!(
                    consumer,
                    %error,
                    "failed to report consumer progress; `outbox status` cannot show it"
                );
            }
            Ok(Err(error)) => {
                tracing::debug!(consumer, %error, "failed to write a progress report")
            }
            Ok(Ok(())) => told = false,
            Err(_) => tracing::debug!(consumer, "timed out writing a progress report"),
        }
    }
}

/// What was there at the last report.
struct Rates {
    at: Instant,
    finished: u64,
    waiting: Option<u64>,
}

impl Rates {
    fn new() -> Self {
        Self {
            at: Instant::now(),
            finished: 0,
            waiting: None,
        }
    }

    fn report(&mut self, standing: Standing, finished: u64) -> ConsumerReport {
        let seconds = self.at.elapsed().as_secs_f64().max(0.001);
        // A tenth is as much as anybody reads.
        let rate = |count: f64| Some((count.max(0.0) / seconds * 10.0).round() / 10.0);
        let applied = finished.saturating_sub(self.finished) as f64;
        let more = self.waiting.zip(standing.waiting);
        let arrived = more.and_then(|(before, now)| rate(applied + now as f64 - before as f64));
        *self = Self {
            at: Instant::now(),
            finished,
            waiting: standing.waiting,
        };
        ConsumerReport {
            waits_since: standing.waits_since,
            waiting: standing.waiting,
            applied_per_second: rate(applied),
            arrived_per_second: arrived,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_has_come_is_what_was_applied_and_what_waits_more_than_before() {
        let mut rates = Rates::new();
        let standing = |waiting| Standing {
            waits_since: None,
            waiting: Some(waiting),
        };
        tokio::time::advance(Duration::from_secs(10)).await;
        let first = rates.report(standing(1_000), 500);
        assert_eq!(
            (first.applied_per_second, first.arrived_per_second),
            (Some(50.0), None)
        );
        tokio::time::advance(Duration::from_secs(10)).await;
        let second = rates.report(standing(800), 800);
        assert_eq!(second.applied_per_second, Some(30.0));
        assert_eq!(second.arrived_per_second, Some(10.0));
    }
}
