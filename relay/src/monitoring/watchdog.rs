//! Reports a runtime thread that has not yielded for a second.
//!
//! A task that never yields blocks its thread, and a second one can stop the service while the
//! process stays alive. No task inside the runtime can report that reliably. So a separate thread
//! reads the runtime's counters: an active worker updates its busy time whenever it moves on to its
//! next tasks.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, RuntimeMetrics};

use crate::limits::{STALL, STALL_LOOK_INTERVAL};
use crate::logger;
use crate::monitoring::telemetry::{STALLED, STALLS};

/// Watches a runtime, of the relay or of any other daemon of the project, until it is dropped.
#[derive(Debug)]
pub struct Watchdog {
    /// Dropped to end the thread.
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Watchdog {
    /// Watches this runtime. What it finds goes to the log and to the metrics `outbox_runtime_…`.
    ///
    /// # Errors
    /// When no thread can be started.
    pub fn start(runtime: &Handle) -> std::io::Result<Self> {
        Self::start_with(runtime, |stalls| {
            if stalls.begun > 0 {
                tracing::error!(
                    target: logger::WATCHDOG,
                    workers = stalls.workers,
                    "a runtime thread has not yielded for {STALL:?}: a task is blocking it"
                );
            }
            metrics::counter!(STALLS).increment(stalls.begun);
            metrics::gauge!(STALLED).set(stalls.workers as f64);
        })
    }

    fn start_with(
        runtime: &Handle,
        on_check: impl Fn(Stalls) + Send + 'static,
    ) -> std::io::Result<Self> {
        let (stop, stopped) = channel();
        let metrics = runtime.metrics();
        let thread = std::thread::Builder::new()
            .name("watchdog".to_owned())
            .spawn(move || watch(&metrics, &stopped, &on_check))?;
        Ok(Self {
            stop: Some(stop),
            thread: Some(thread),
        })
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // A panic in it has been printed.
            let _ = thread.join();
        }
    }
}

fn watch(metrics: &RuntimeMetrics, stopped: &Receiver<()>, on_check: &dyn Fn(Stalls)) {
    let mut workers = vec![Worker::default(); metrics.num_workers()];
    while stopped.recv_timeout(STALL_LOOK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let now = Instant::now();
        let mut stalls = Stalls::default();
        for (index, worker) in workers.iter_mut().enumerate() {
            stalls.note(worker.check(Counts::of(metrics, index), now));
        }
        on_check(stalls);
    }
}

/// The result of one check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Stalls {
    /// Workers that do not yield now.
    workers: usize,
    /// How many of them have stalled since the last check.
    begun: u64,
}

impl Stalls {
    fn note(&mut self, found: Found) {
        self.workers += usize::from(found != Found::Running);
        self.begun += u64::from(found == Found::Stalls);
    }
}

/// The state of a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Found {
    /// It sleeps, or goes from task to task.
    Running,
    /// It has just reached the limit without yielding, which must be reported.
    Stalls,
    /// Its stall has been reported.
    StillStalls,
}

/// What the runtime counts for one worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    busy: Duration,
    /// How often it fell asleep and woke up: odd while it sleeps.
    sleeps: u64,
}

impl Counts {
    fn of(metrics: &RuntimeMetrics, worker: usize) -> Self {
        Self {
            busy: metrics.worker_total_busy_duration(worker),
            sleeps: metrics.worker_park_unpark_count(worker),
        }
    }
}

/// What is remembered of one worker.
#[derive(Clone, Debug, Default)]
struct Worker {
    seen: Counts,
    /// Since when its counters have been unchanged while it is awake.
    since: Option<Instant>,
    /// The checks since then. A process that was suspended as a whole has not stalled.
    checks: u32,
    reported: bool,
}

impl Worker {
    fn check(&mut self, counts: Counts, now: Instant) -> Found {
        let asleep = counts.sleeps % 2 == 1;
        if asleep || counts != self.seen {
            *self = Self {
                seen: counts,
                since: (!asleep).then_some(now),
                ..Self::default()
            };
            return Found::Running;
        }
        let since = *self.since.get_or_insert(now);
        self.checks += 1;
        let checks_min = (STALL.as_millis() / STALL_LOOK_INTERVAL.as_millis()) as u32;
        if now.duration_since(since) < STALL || self.checks < checks_min {
            return Found::Running;
        }
        match std::mem::replace(&mut self.reported, true) {
            false => Found::Stalls,
            true => Found::StillStalls,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// Checks these counts one interval apart, and returns how often each state was found.
    fn check(counts: impl Iterator<Item = (u64, u64)>) -> Vec<Found> {
        let (mut worker, start) = (Worker::default(), Instant::now());
        let counts = (1..).zip(counts).map(|(n, (busy, sleeps))| {
            let busy = Duration::from_millis(busy);
            worker.check(Counts { busy, sleeps }, start + STALL_LOOK_INTERVAL * n)
        });
        counts.collect()
    }

    #[test]
    fn a_worker_that_sleeps_or_goes_from_task_to_task_does_not_stall() {
        let asleep = check((0..50).map(|_| (7, 3)));
        let busy = check((0..50).map(|n| (n, 4)));
        let waking = check((0..50).map(|n| (7, 2 * n)));
        for found in [asleep, busy, waking].concat() {
            assert_eq!(found, Found::Running);
        }
    }

    #[test]
    fn a_worker_that_is_awake_and_adds_nothing_up_stalls_and_is_told_of_once() {
        let found = check((0..20).map(|_| (7, 4)));
        let reported = found.iter().filter(|f| **f == Found::Stalls);
        assert_eq!(reported.count(), 1);
        assert_eq!(found.last(), Some(&Found::StillStalls));
        let checks = found.iter().take_while(|f| **f == Found::Running).count();
        assert_eq!(
            checks,
            (STALL.as_millis() / STALL_LOOK_INTERVAL.as_millis()) as usize
        );
    }

    #[test]
    fn a_task_that_never_yields_is_found_while_the_others_go_on() {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .build()
            .expect("a runtime");
        let found = Arc::new(AtomicBool::new(false));
        let until = found.clone();
        let spins = runtime.spawn(async move {
            while !until.load(Ordering::Relaxed) {
                std::thread::yield_now();
            }
        });
        let watchdog = Watchdog::start_with(runtime.handle(), move |stalls| {
            if stalls.workers > 0 {
                found.store(true, Ordering::Relaxed);
            }
        });
        let watchdog = watchdog.expect("a thread");
        runtime.block_on(spins).expect("it was found");
        drop(watchdog);
    }
}
