//! Timers on a thread of their own, because a checkpoint can occupy the maintenance thread for many
//! seconds.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, oneshot};

use crate::limits::FLUSH_INTERVAL;
use crate::tables::shared::Shared;
use crate::tables::transaction::Step;
use crate::writer::Request;

/// The retry interval for aborting timed-out transactions while the log rejects writes.
const TIME_OUT_RETRY_MS: i64 = 1000;

/// Asks the writer for what is due.
pub(crate) struct Deadlines {
    shared: Arc<Shared>,
    /// Does not keep the writer alive.
    requests: mpsc::WeakSender<Request>,
    times: Mutex<Times>,
    /// Wakes the thread.
    wake: Condvar,
}

#[derive(Default)]
struct Times {
    /// When the WAL has to be synced, for records that were acknowledged before.
    flush_at: Option<Instant>,
    /// When the next transaction times out, in ms of wall time.
    deadline_ms: Option<i64>,
    closed: bool,
}

/// Why the thread wakes up.
enum Due {
    Closed,
    /// Records that were acknowledged before have to be synced.
    Flush,
    /// A transaction times out.
    TimeOut,
}

impl Deadlines {
    pub fn new(shared: Arc<Shared>, requests: mpsc::WeakSender<Request>) -> Self {
        let times = Times {
            deadline_ms: shared.tables().transactions.next_deadline_ms(),
            ..Times::default()
        };
        Self {
            shared,
            requests,
            times: Mutex::new(times),
            wake: Condvar::new(),
        }
    }

    /// Does what is due until [`Deadlines::close`]: the body of a thread.
    pub fn run(&self) {
        loop {
            match self.wait() {
                Due::Closed => return,
                Due::Flush => self.flush(),
                Due::TimeOut => self.start_time_outs(crate::wall_ms()),
            }
        }
    }

    /// Ends [`Deadlines::run`].
    pub fn close(&self) {
        self.times().closed = true;
        self.wake.notify_one();
    }

    /// The writer calls this with the next transaction deadline.
    pub fn transactions_due(&self, deadline_ms: Option<i64>) {
        let mut times = self.times();
        let sooner = match (deadline_ms, times.deadline_ms) {
            (Some(new), Some(old)) => new < old,
            (new, _) => new.is_some(),
        };
        times.deadline_ms = deadline_ms;
        if sooner {
            self.wake.notify_one();
        }
    }

    /// The writer calls this after each frame, with whether the WAL is fully synced.
    pub fn wal_grew(&self, synced: bool) {
        let mut times = self.times();
        if synced {
            times.flush_at = None;
        } else if times.flush_at.is_none() {
            times.flush_at = Some(Instant::now() + FLUSH_INTERVAL);
            self.wake.notify_one();
        }
    }

    /// Asks the writer to sync the WAL.
    fn flush(&self) {
        self.times().flush_at = None;
        if let Some(requests) = self.requests.upgrade() {
            // It fails when the log is being closed, which makes everything durable.
            let _ = requests.blocking_send(Request::Flush);
        }
    }

    /// Asks for the end of the transactions that have timed out, without waiting for it.
    fn start_time_outs(&self, now_ms: i64) {
        let ids = self.shared.tables().transactions.timed_out(now_ms);
        self.times().deadline_ms = Some(now_ms + TIME_OUT_RETRY_MS);
        let Some(requests) = self.requests.upgrade() else {
            return;
        };
        for id in ids {
            tracing::warn!(
                transactional_id = &*id,
                "aborted a transaction that timed out"
            );
            let (reply, _) = oneshot::channel();
            let step = Step::TimeOut { id, now_ms };
            // If the queue is full, the next attempt sends it.
            let _ = requests.try_send(Request::Step { step, reply });
        }
    }

    /// Waits until there is something to do.
    fn wait(&self) -> Due {
        let mut times = self.times();
        loop {
            let now = Instant::now();
            let to_flush = times.flush_at.map(|at| at.saturating_duration_since(now));
            let to_time_out = times.deadline_ms.map(|at| {
                let ms = at.saturating_sub(crate::wall_ms()).max(0);
                Duration::from_millis(ms.unsigned_abs())
            });
            if times.closed {
                return Due::Closed;
            }
            if to_flush == Some(Duration::ZERO) {
                return Due::Flush;
            }
            if to_time_out == Some(Duration::ZERO) {
                return Due::TimeOut;
            }
            let left = to_flush.into_iter().chain(to_time_out).min();
            times = match left {
                Some(left) => {
                    let woken = self.wake.wait_timeout(times, left);
                    woken.unwrap_or_else(PoisonError::into_inner).0
                }
                None => {
                    let woken = self.wake.wait(times);
                    woken.unwrap_or_else(PoisonError::into_inner)
                }
            };
        }
    }

    fn times(&self) -> MutexGuard<'_, Times> {
        self.times.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
