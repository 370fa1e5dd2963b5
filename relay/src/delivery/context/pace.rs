//! When a destination reads the store.
//!
//! The destinations of a relay share one schedule of polls, and those that are idle take turns. The
//! one whose poll succeeds reads its page at once, and then wakes the others. An idle relay thus
//! costs one timer and one statement at a time, however many destinations it leads.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outbox_core::Seq;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::limits;
use crate::runtime::signal::Signal;

/// The resolution of tokio's timers.
const TIMER_TICK: Duration = Duration::from_millis(1);

/// A store's minimum poll interval is this times the number of awake stores. That bounds the polls
/// of a process to 5,000 a second, and adds 2 ms of latency with ten stores.
const POLL_SPACING: Duration = Duration::from_micros(200);

/// Backoff of the poll: quick while there is traffic, slow when there is none.
#[derive(Debug)]
struct Schedule {
    busy: Duration,
    idle: Duration,
    /// Replaces `idle` when the last message is old.
    dormant: Duration,
    delay: Duration,
    /// When a read last found something.
    hit_at: Option<Instant>,
    started: Instant,
    next: Instant,
    /// The end of the last page that the other destinations were woken for.
    announced: Seq,
    /// The budget and each awake store hold a clone.
    polling: Arc<()>,
}

impl Schedule {
    fn new(busy: Duration, idle: Duration, dormant: Duration) -> Self {
        let now = Instant::now();
        Self {
            busy,
            idle,
            dormant: dormant.max(idle),
            delay: busy,
            hit_at: None,
            started: now,
            next: now,
            announced: 0,
            polling: Arc::default(),
        }
    }

    fn wait(&self) -> Duration {
        let others = Arc::strong_count(&self.polling).saturating_sub(2);
        let others = u32::try_from(others).unwrap_or(u32::MAX);
        self.delay.max(POLL_SPACING.saturating_mul(others))
    }

    /// A read that `began` then found something. The wait counts from there, because messages have
    /// arrived during the read.
    fn hit(&mut self, began: Instant) {
        (self.delay, self.hit_at) = (self.busy, Some(began));
        self.next = after(began, self.wait());
    }

    /// A poll found nothing. After a wait of a second the next is `idle`, so that the store may
    /// sleep.
    fn miss(&mut self) {
        let now = Instant::now();
        self.next = after(now, self.wait());
        let quiet = now - self.hit_at.unwrap_or(self.started);
        let longest = match quiet < limits::POLL_DORMANT_AFTER {
            true => self.idle,
            false => self.dormant,
        };
        if self.hit_at.is_none() || quiet >= limits::POLL_HOT {
            self.delay = match self.delay * 2 {
                longer if longer > limits::POLL_WITHOUT_BELL => longest,
                longer => longer.min(longest),
            };
        }
    }

    /// Starts the backoff again.
    fn restart(&mut self) {
        self.delay = self.busy;
        self.next = self.next.min(after(Instant::now(), self.delay));
    }
}

/// Returns the deadline for a wait. The timer rounds up, and then sleeps whole ticks, so a wait
/// below a tick would often take two. Such a wait ends with the next tick instead.
fn after(from: Instant, wait: Duration) -> Instant {
    match wait < TIMER_TICK {
        true => from + wait.min(Duration::from_micros(1)),
        false => from + wait,
    }
}

/// The polls of one relay.
#[derive(Debug)]
pub(crate) struct Polls {
    schedule: Mutex<Schedule>,
    /// The idle destinations in order. Only the first one has a timer.
    queue: tokio::sync::Mutex<()>,
    rescheduled: Notify,
    /// Counts how often all destinations were woken to read a page.
    news: Signal,
}

impl Polls {
    /// Polls at once, then between `busy` and `idle` apart, and `dormant` after a long silence.
    pub(crate) fn new(busy: Duration, idle: Duration, dormant: Duration, polling: Arc<()>) -> Self {
        Self {
            schedule: Mutex::new(Schedule {
                polling,
                ..Schedule::new(busy, idle, dormant)
            }),
            queue: tokio::sync::Mutex::default(),
            rescheduled: Notify::new(),
            news: Signal::default(),
        }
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
    async fn turn(&self) {
        let _first = self.queue.lock().await;
        loop {
            let next = self.schedule().next;
            tokio::select! {
                biased;
                () = self.rescheduled.notified() => continue,
                () = sleep_until(next) => {}
            }
            // The result of the poll sets the next time. This one holds if the poll hangs or fails.
            self.schedule().next = Instant::now() + limits::POLL_TURN_MAX;
            return;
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
    /// When it polls for itself, unless it has read before.
    own: Option<Instant>,
}

impl Pace {
    pub(crate) fn new(polls: Arc<Polls>) -> Self {
        polls.reschedule(Schedule::restart);
        let news = polls.news.clone();
        let seen = news.count();
        Self {
            polls,
            news,
            seen,
            has_turn: false,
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
    pub(crate) async fn woken(&mut self) {
        tokio::select! {
            biased;
            _ = self.news.after(self.seen) => {}
            () = self.polls.turn() => self.has_turn = true,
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
        let is_ahead = found && through > self.polls.schedule().announced;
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
            schedule.next = schedule.next.max(after(read.began, waking));
            // It may go down: after a failover seqs are used again.
            schedule.announced = through;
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

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn waits(schedule: &mut Schedule, count: usize) -> Vec<u128> {
        let wait = |_| {
            schedule.miss();
            (schedule.next - Instant::now()).as_millis()
        };
        (0..count).map(wait).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn poll_backs_off_only_when_the_last_message_is_old() {
        let mut schedule = Schedule::new(MS, 25 * MS, 80 * MS);
        assert_eq!(waits(&mut schedule, 7), [1, 2, 4, 8, 16, 25, 25]);
        schedule.hit(Instant::now());
        assert_eq!(waits(&mut schedule, 3), [1, 1, 1]);
        tokio::time::advance(limits::POLL_HOT).await;
        assert_eq!(waits(&mut schedule, 3), [1, 2, 4]);
        assert_eq!(waits(&mut schedule, 4), [8, 16, 25, 25]);
        tokio::time::advance(limits::POLL_DORMANT_AFTER).await;
        assert_eq!(waits(&mut schedule, 4), [25, 50, 80, 80]);
        schedule.hit(Instant::now());
        assert_eq!(waits(&mut schedule, 2), [1, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn sleepy_poll_goes_from_a_second_to_its_limit() {
        let mut schedule = Schedule::new(300 * MS, Duration::from_hours(1), Duration::ZERO);
        assert_eq!(waits(&mut schedule, 3), [300, 600, 3_600_000]);
    }
}
