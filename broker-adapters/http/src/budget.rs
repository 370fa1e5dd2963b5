//! Bounds the connections of all webhook destinations of a process together.
//!
//! Each concurrent request needs a connection, with a file descriptor and about 25 KiB. It stays
//! open for [`IDLE_MAX`] after the call, so recent calls count as well as those in progress. No
//! call waits for another one here, so a slow receiver cannot stop the others.
//!
//! Calls that share their slots, such as those to one server, form a pool and count as one call.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use tokio::time::Instant;

use crate::client::IDLE_MAX;

/// Up to this many calls at a time get their full concurrency. More divide theirs.
const FULL_CALLS: usize = 64;

/// The concurrency that a call keeps however many others there are.
const CONCURRENCY_MIN: usize = 2;

static PROCESS: Budget = Budget::new();

/// The calls of all destinations.
struct Budget {
    members: AtomicU64,
    /// The messages of the calls in progress, by pool.
    calls: Mutex<BTreeMap<u64, usize>>,
    /// The widest recent call of each pool, if it exceeded [`CONCURRENCY_MIN`].
    recent: Mutex<Vec<Recent>>,
}

struct Recent {
    pool: u64,
    /// The part of its concurrency that it had messages for, up to 1.
    part: f64,
    until: Instant,
}

impl Budget {
    const fn new() -> Self {
        Self {
            members: AtomicU64::new(0),
            calls: Mutex::new(BTreeMap::new()),
            recent: Mutex::new(Vec::new()),
        }
    }

    fn join(&'static self) -> Member {
        let id = self.members.fetch_add(1, Ordering::Relaxed);
        Member { budget: self, id }
    }

    /// Records a call of `pool`. Returns how many full calls all recent ones add up to.
    fn record(&self, pool: u64, part: f64) -> usize {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        recent.retain(|call| call.until > now && (call.pool != pool || call.part > part));
        if recent.iter().all(|call| call.pool != pool) {
            let until = now + IDLE_MAX;
            recent.push(Recent { pool, part, until });
        }
        recent.iter().map(|call| call.part).sum::<f64>() as usize
    }
}

/// One destination.
pub struct Member {
    budget: &'static Budget,
    id: u64,
}

impl Member {
    /// Adds a destination to those of this process.
    pub fn join() -> Self {
        PROCESS.join()
    }

    /// Begins a call that has `messages` to send, in a pool that wants `wanted` requests at a time.
    pub fn begin(&self, pool: &str, messages: usize, wanted: usize) -> Call {
        let mut hasher = DefaultHasher::new();
        (self.id, pool).hash(&mut hasher);
        let (budget, pool) = (self.budget, hasher.finish());
        let (pooled, calls) = {
            let mut calls = budget.calls.lock().unwrap_or_else(PoisonError::into_inner);
            let pooled = calls.entry(pool).or_default();
            *pooled += messages;
            (*pooled, calls.len())
        };
        let recent = match pooled.min(wanted) {
            ..=CONCURRENCY_MIN => 0,
            requests => budget.record(pool, requests as f64 / wanted as f64),
        };
        let concurrency = (wanted * FULL_CALLS / calls.max(recent))
            .max(CONCURRENCY_MIN)
            .min(wanted);
        Call {
            budget,
            pool,
            messages,
            concurrency,
        }
    }
}

/// A call in progress, until it is dropped.
pub struct Call {
    budget: &'static Budget,
    pool: u64,
    messages: usize,
    /// Its pool's part of the wanted concurrency.
    pub concurrency: usize,
}

impl Drop for Call {
    fn drop(&mut self) {
        let mut calls = self
            .budget
            .calls
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        match calls.get_mut(&self.pool) {
            Some(pooled) if *pooled > self.messages => *pooled -= self.messages,
            _ => drop(calls.remove(&self.pool)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrency_shrinks_only_among_many_calls_and_never_grows() {
        static BUDGET: Budget = Budget::new();
        let calls: Vec<Call> = (0..1_000)
            .map(|_| BUDGET.join().begin("server", 1, 16))
            .collect();
        let shares = [1, 64, 128, 1_000].map(|n| calls[n - 1].concurrency);
        assert_eq!(shares, [16, 16, 8, 2]);
        assert_eq!(BUDGET.join().begin("server", 100, 1).concurrency, 1);
    }

    #[test]
    fn calls_of_one_pool_count_as_one() {
        static BUDGET: Budget = Budget::new();
        let member = BUDGET.join();
        let last_share = |pool: fn(usize) -> String| {
            let calls: Vec<Call> = (0..1_000).map(|n| member.begin(&pool(n), 1, 16)).collect();
            calls[999].concurrency
        };
        assert_eq!(last_share(|n| n.to_string()), 2);
        assert_eq!(last_share(|_| "shared".to_owned()), 16);
    }

    #[tokio::test(start_paused = true)]
    async fn ended_calls_count_while_their_connections_are_open() {
        static BUDGET: Budget = Budget::new();
        let call = |messages| BUDGET.join().begin("server", messages, 16).concurrency;
        let shares: Vec<usize> = (0..1_000).map(|_| call(100)).collect();
        assert_eq!([1, 64, 128, 1_000].map(|n| shares[n - 1]), [16, 16, 8, 2]);
        tokio::time::advance(IDLE_MAX).await;
        assert_eq!(call(100), 16);
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_destination_keeps_its_concurrency_beside_light_traffic() {
        static BUDGET: Budget = Budget::new();
        for messages in [[2; 1_000].as_slice(), &[4; 200]].concat() {
            BUDGET.join().begin("server", messages, 16);
        }
        let busy = BUDGET.join();
        assert!((0..1_000).all(|_| busy.begin("server", 100, 16).concurrency == 16));
    }
}
