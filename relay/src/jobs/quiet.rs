//! Skips rounds while nothing is sent, so that a database can sleep.

use std::time::Duration;

use tokio::time::Instant;

use crate::monitoring::health::Health;

/// Paces rounds that read the store.
#[derive(Debug)]
pub(crate) struct Quiet {
    idle: Duration,
    /// When the last one was, and how much had been sent by then.
    last: Option<(Instant, u64)>,
}

impl Quiet {
    /// `idle` is the longest time between two rounds.
    pub(crate) fn new(idle: Duration) -> Self {
        Self { idle, last: None }
    }

    /// Whether the next round is due: something was sent, or the last one was long ago.
    pub(crate) fn is_over(&mut self, health: &Health) -> bool {
        let sent = health.sent();
        let quiet = |(at, before): (Instant, u64)| before == sent && at.elapsed() < self.idle;
        if self.last.is_some_and(quiet) {
            return false;
        }
        self.last = Some((Instant::now(), sent));
        true
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_round_is_left_out_only_while_nothing_was_sent() {
        let (health, sent) = (Health::default(), Arc::new(AtomicU64::new(0)));
        health.counts("d", sent.clone());
        let mut quiet = Quiet::new(Duration::from_secs(3_600));
        assert!(quiet.is_over(&health) && !quiet.is_over(&health));
        sent.store(1, Ordering::Relaxed);
        assert!(quiet.is_over(&health) && !quiet.is_over(&health));
        tokio::time::advance(Duration::from_secs(3_600)).await;
        assert!(quiet.is_over(&health));
    }
}
