//! How long a process can rely on its leases. A handler without a transaction has no other lock.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// A lease lasts at least this long from the start of the fetch that renewed it.
const DURATION: Duration = Duration::from_secs(5);

/// No handler starts this close to the end of its lease.
const MARGIN: Duration = Duration::from_secs(1);

pub(crate) struct Lease(Mutex<Term>);

struct Term {
    renewed: Instant,
    lost: CancellationToken,
}

impl Lease {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Term {
            renewed: Instant::now(),
            lost: CancellationToken::new(),
        }))
    }

    /// Records a successful fetch that `began` then. Returns the token that a loss cancels.
    pub(crate) fn renew(&self, began: Instant) -> CancellationToken {
        let mut term = self.term();
        term.renewed = began;
        term.lost.clone()
    }

    pub(crate) fn is_fresh(&self) -> bool {
        self.left() > MARGIN
    }

    /// Notices a loss while no fetch returns. It never ends.
    pub(crate) async fn watch(&self) {
        loop {
            let left = self.left();
            sleep(if left.is_zero() { MARGIN } else { left }).await;
        }
    }

    fn left(&self) -> Duration {
        DURATION.saturating_sub(self.term().renewed.elapsed())
    }

    /// Every access checks for a loss first, so that a renewal cannot hide one.
    fn term(&self) -> MutexGuard<'_, Term> {
        let mut term = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if term.renewed.elapsed() >= DURATION {
            std::mem::take(&mut term.lost).cancel();
        }
        term
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn late_renewal_does_not_revive_the_jobs_of_a_lost_lease() {
        let lease = Lease::new();
        let first = lease.renew(Instant::now());
        sleep(DURATION - MARGIN).await;
        assert!(!lease.is_fresh() && !first.is_cancelled());
        sleep(MARGIN).await;
        let second = lease.renew(Instant::now());
        assert!(lease.is_fresh() && first.is_cancelled() && !second.is_cancelled());
    }
}
