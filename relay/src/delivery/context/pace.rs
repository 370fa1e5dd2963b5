//! When a destination reads the store.
//!
//! The destinations of a relay share one schedule of polls, and those that are idle take turns. The
//! one whose poll succeeds reads its page at once, and then wakes the others. An idle relay thus
//! costs one timer and one statement at a time, however many destinations it leads.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outbox_core::{Seq, Store};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::long_poll::LongPoll;
use super::schedule::{Pauses, Schedule};
use crate::limits;
use crate::runtime::signal::Signal;

/// The polls of one relay.
#[derive(Debug)]
pub(crate) struct Polls {
    schedule: Mutex<Schedule>,
    /// The idle destinations in order. Only the first one has a timer, and the long poll.
    queue: tokio::sync::Mutex<LongPoll>,
    rescheduled: Notify,
    /// Counts how often all destinations were woken to read a page.
    news: Signal,
    /// The end of the last page that they were woken for.
    announced: AtomicI64,
}

impl Polls {
    /// Without `long_polled` it uses only ordinary polls.
    pub(crate) fn new(
        pauses: Pauses,
        polling: Arc<()>,
        long_polled: Option<Arc<dyn Store>>,
    ) -> Self {
        Self {
            schedule: Mutex::new(Schedule::new(pauses, polling)),
            queue: tokio::sync::Mutex::new(LongPoll::new(long_polled)),
            rescheduled: Notify::new(),
            news: Signal::default(),
            announced: AtomicI64::new(0),
        }
    }

    /// See [`LongPoll::finish`]. Call it once no destination polls any more.
    pub(crate) async fn finish(&self, limit: Duration) {
        self.queue.lock().await.finish(limit).await;
    }

    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        // Plain data: a panic elsewhere leaves nothing half-done in it.
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn reschedule(&self, change: impl FnOnce(&mut Schedule)) {
        change(&mut self.schedule());
        self.rescheduled.notify_one();
    }

    /// Resolves when the caller is to poll. Cancel-safe: the turn is taken only when this resolves.
    async fn turn(&self, position: Seq, has_gaps: bool) {
        let mut long_poll = self.queue.lock().await;
        loop {
            if let Some(step) = self.schedule().long_poll_step() {
                long_poll.begin(position, step);
            }
            // A long poll sees no late commit below the position.
            let next = self.schedule().next(long_poll.is_running() && !has_gaps);
            tokio::select! {
                biased;
                () = self.rescheduled.notified() => {}
                has_message = long_poll.ended() => if has_message {
                    self.schedule().wake();
                },
                () = sleep_until(next) => return self.schedule().begin(),
            }
        }
    }
}

/// Why a destination reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    /// It is its turn to poll for all.
    Turn,
    /// It needs a poll of its own.
    Own,
    /// There is more after its last page, or another destination has found something.
    News,
}

/// A read in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Read {
    reason: Reason,
    began: Instant,
}

impl Read {
    /// Returns whether a poll is to precede the page.
    pub(crate) fn polls(self) -> bool {
        self.reason != Reason::News
    }
}

/// One destination's part in the polls.
#[derive(Debug)]
pub(crate) struct Pace {
    polls: Arc<Polls>,
    news: Signal,
    /// The count of those wake-ups that its last page has covered.
    seen: u64,
    has_turn: bool,
    /// The end of its last page.
    position: Seq,
    /// When it polls for itself, unless it has read before.
    own: Option<Instant>,
}

impl Pace {
    pub(crate) fn new(polls: Arc<Polls>, position: Seq) -> Self {
        polls.reschedule(Schedule::restart);
        let news = polls.news.clone();
        let seen = news.count();
        Self {
            polls,
            news,
            seen,
            has_turn: false,
            position,
            own: None,
        }
    }

    /// Returns when the destination polls for itself, if it needs to.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.own
    }

    /// Returns whether the destination is to read now.
    pub(crate) fn is_due(&self) -> bool {
        self.has_turn || self.has_news() || self.own.is_some_and(|at| Instant::now() >= at)
    }

    fn has_news(&self) -> bool {
        self.news.count() > self.seen
    }

    /// Resolves when another destination has found messages, or it is this one's turn. Cancel-safe.
    pub(crate) async fn woken(&mut self, has_gaps: bool) {
        tokio::select! {
            biased;
            _ = self.news.after(self.seen) => {}
            () = self.polls.turn(self.position, has_gaps) => self.has_turn = true,
        }
    }

    /// Begins a read. `more`: there may be more after the last page.
    pub(crate) fn begin(&mut self, more: bool) -> Read {
        let reason = match std::mem::take(&mut self.has_turn) {
            true => Reason::Turn,
            false if more || self.has_news() => Reason::News,
            false => Reason::Own,
        };
        if reason == Reason::News {
            self.seen = self.news.count();
        }
        self.own = None;
        let began = Instant::now();
        Read { reason, began }
    }

    /// Records that the poll found nothing.
    pub(crate) fn missed(&self, read: Read) {
        if read.reason == Reason::Turn {
            self.polls.reschedule(Schedule::miss);
        }
    }

    /// Records a page that ends at `through`, and wakes the others if they may not have read it.
    ///
    /// They are also woken if a poll led to an empty page: a gap was due, and theirs are the same.
    pub(crate) fn paged(&mut self, read: Read, through: Seq, found: bool) {
        self.position = through;
        let is_ahead = found && through > self.polls.announced.load(Ordering::Relaxed);
        if !read.polls() && !is_ahead {
            return;
        }
        let others = self.polls.news.clones().saturating_sub(1);
        let waking = limits::WAKE_TIME.saturating_mul(u32::try_from(others).unwrap_or(u32::MAX));
        self.polls.reschedule(|schedule| {
            match found {
                true => schedule.hit(read.began),
                false => schedule.miss(),
            }
            schedule.hold(read.began, waking);
            // It may go down: after a failover seqs are used again.
            self.polls.announced.store(through, Ordering::Relaxed);
        });
        self.polls.news.raise();
        // Skips only its own wake-up. Those that arrived during this read still wake this
        // destination.
        self.seen += 1;
    }

    /// Polls within `wait`, whatever the other destinations do.
    pub(crate) fn poll_within(&mut self, wait: Duration) {
        let at = Instant::now() + wait;
        self.own = Some(self.own.map_or(at, |own| own.min(at)));
    }

    /// Handles a wake-up notification: a message may have been committed.
    pub(crate) fn notified(&self) {
        self.polls.reschedule(Schedule::restart);
    }
}
