//! A result that one background task computes for all pages.
//!
//! Counting failures takes longer the more there are. Requests get the latest result at once, and
//! the task pauses in proportion to the time that it needs, which bounds its load on the store.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chrono::{DateTime, Utc};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};

use crate::app::lock;
use crate::error::{Problem, ProblemKind};

/// A result counts as watched for this long after a request for it.
const WATCHED_FOR: Duration = Duration::from_secs(30);
/// The pause is at least this many times the computation, which so takes 1 % of a CPU core.
const PAUSE_FACTOR: u32 = 100;
/// This much of a computation does not lengthen the pause. It is mostly network round trips.
const UNCOUNTED: Duration = Duration::from_millis(30);

/// The pauses between two computations, in seconds.
#[derive(Clone, Copy)]
pub(crate) struct Pace {
    /// The shortest while a page is open, and after an error.
    pub watched: u64,
    /// The shortest otherwise.
    pub idle: u64,
    /// The longest to which a slow computation extends either.
    pub max: u64,
}

/// A value, and when its computation started.
pub(crate) struct Dated<T> {
    pub at: DateTime<Utc>,
    pub value: T,
}

type Outcome<T> = (Instant, Result<Arc<Dated<T>>, Problem>);

pub(crate) struct Cached<T> {
    latest: watch::Sender<Option<Outcome<T>>>,
    /// Results whose computation started earlier are outdated.
    valid_from: Mutex<Instant>,
    requested: Mutex<Instant>,
    wake: Notify,
}

impl<T> Default for Cached<T> {
    fn default() -> Self {
        Self {
            latest: watch::Sender::new(None),
            valid_from: Mutex::new(Instant::now()),
            requested: Mutex::new(Instant::now()),
            wake: Notify::new(),
        }
    }
}

impl<T> Cached<T> {
    /// Returns the latest result. It waits for a new one with `fresh`, after an invalidation, or if
    /// the result is old and was not requested recently.
    pub async fn get(&self, fresh: bool) -> Result<Arc<Dated<T>>, Problem> {
        let requested = std::mem::replace(&mut *lock(&self.requested), Instant::now());
        let computed = self.latest.borrow().as_ref().map(|latest| latest.0);
        let is_old = |at: Instant| at.elapsed() >= WATCHED_FOR;
        if fresh || is_old(requested) && computed.is_some_and(is_old) {
            self.invalidate();
        }
        self.wake.notify_one();
        let (valid_from, mut latest) = (*lock(&self.valid_from), self.latest.subscribe());
        let is_valid =
            |latest: &Option<Outcome<T>>| latest.as_ref().is_some_and(|l| l.0 >= valid_from);
        let valid = latest.wait_for(is_valid).await.ok();
        let result = valid.and_then(|valid| valid.as_ref().map(|valid| valid.1.clone()));
        result.unwrap_or_else(|| Err(ProblemKind::Unavailable.because("The server is stopping.")))
    }

    /// Returns the latest result if there is one, however old.
    pub fn peek(&self) -> Option<Arc<Dated<T>>> {
        self.last()?.ok()
    }

    /// Returns the latest result or error if there is one, however old.
    pub fn last(&self) -> Option<Result<Arc<Dated<T>>, Problem>> {
        Some(self.latest.borrow().as_ref()?.1.clone())
    }

    pub fn invalidate(&self) {
        *lock(&self.valid_from) = Instant::now();
        self.wake.notify_one();
    }

    /// Computes results until the future is dropped.
    pub async fn run<F>(&self, pace: Pace, compute: impl Fn() -> F) -> Infallible
    where
        F: Future<Output = Result<T, Problem>>,
    {
        self.run_within(pace, compute, |_| u64::MAX).await
    }

    /// Like [`Self::run`]. `longest` returns the seconds to which a slow computation of this result
    /// extends the pause, because a small result is slow only while the machine is busy.
    pub async fn run_within<F>(
        &self,
        pace: Pace,
        compute: impl Fn() -> F,
        longest: fn(&T) -> u64,
    ) -> Infallible
    where
        F: Future<Output = Result<T, Problem>>,
    {
        loop {
            let (began, at) = (Instant::now(), Utc::now());
            let result = compute().await.map(|value| Arc::new(Dated { at, value }));
            let ended = Instant::now();
            let cost = result.as_ref().map_or(Duration::ZERO, |_| ended - began);
            let cost = cost.saturating_sub(UNCOUNTED);
            let most = result.as_ref().map_or(0, |dated| longest(&dated.value));
            self.latest.send_replace(Some((began, result)));
            while *lock(&self.valid_from) <= began {
                let is_watched = lock(&self.requested).elapsed() < WATCHED_FOR;
                let least = if is_watched { pace.watched } else { pace.idle };
                let [least, most] = [least, pace.max.min(most)].map(Duration::from_secs);
                tokio::select! {
                    () = sleep_until(ended + (cost * PAUSE_FACTOR).min(most).max(least)) => break,
                    () = self.wake.notified() => {}
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn first_request_after_a_pause_gets_a_new_result() {
        let (cached, started) = (Cached::default(), Instant::now());
        let pace = Pace {
            watched: 600,
            idle: 600,
            max: 600,
        };
        let computed_at = async |after: u64| {
            tokio::time::sleep(Duration::from_secs(after)).await;
            cached.get(false).await.ok().map(|result| result.value)
        };
        let requests = async {
            [
                computed_at(1).await,
                computed_at(9).await,
                computed_at(60).await,
            ]
        };
        tokio::select! {
            never = cached.run(pace, async || Ok(started.elapsed().as_secs())) => match never {},
            seconds = requests => assert_eq!(seconds, [Some(0), Some(0), Some(70)]),
        }
    }
}
