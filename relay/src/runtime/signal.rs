//! A broadcast that wakes its listeners in the order in which they began to wait.
//!
//! `tokio::sync::watch` wakes several receivers in a random order, so a seeded run would not
//! replay.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// Counts how often it was raised. Clones share the count.
#[derive(Clone, Debug, Default)]
pub(crate) struct Signal(Arc<(AtomicU64, Notify)>);

impl Signal {
    pub(crate) fn raise(&self) {
        let (count, waiters) = &*self.0;
        count.fetch_add(1, Ordering::SeqCst);
        waiters.notify_waiters();
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.0.load(Ordering::SeqCst)
    }

    /// Returns how many other clones exist.
    pub(crate) fn clones(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }

    /// Resolves with the count once it exceeds `seen`. Cancel-safe.
    pub(crate) async fn after(&self, seen: u64) -> u64 {
        loop {
            // It is created before the count is read, so a raise in between wakes it.
            let raised = self.0.1.notified();
            match self.count() {
                count if count > seen => return count,
                _ => raised.await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn listeners_wake_in_the_order_in_which_they_began_to_wait() {
        let (signal, mut listeners) = (Signal::default(), tokio::task::JoinSet::new());
        for number in 0..20 {
            let signal = signal.clone();
            listeners.spawn(async move { (number, signal.after(0).await) });
        }
        tokio::task::yield_now().await;
        signal.raise();
        let expected: Vec<_> = (0..20).map(|number| (number, 1)).collect();
        assert_eq!(listeners.join_all().await, expected);
    }
}
