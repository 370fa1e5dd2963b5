//! Decides when one store is visited, and when it wakes.
//!
//! It is synchronous, does no I/O, and takes the time as an argument. The store's worker reports
//! what has happened, and does what it returns.

use std::time::Duration;

use tokio::time::Instant;

use crate::limits;
use crate::monitoring::situation::{Phase, Situation};
use crate::options::Backoff;

/// A store is visited again after this part of the time that it has been idle.
const IDLE_DIVISOR: u32 = 4;

/// The shortest wait of a visit that follows from traffic or from a wake that sent nothing.
const WAIT_MIN: Duration = Duration::from_millis(250);

/// The shortest time between two visits, however many wake-up notifications arrive.
pub(super) const VISIT_SPACING: Duration = Duration::from_millis(50);

/// The n-th relay after a store's owner visits it once in n times this many intervals.
const BACKUP_INTERVALS: u32 = 4;

/// A store that only an operator can repair is opened once in this many intervals.
const STOPPED_INTERVALS: u32 = 4;

/// The time, and the interval of an owner's visits, which follows the number of stores.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub at: Instant,
    pub interval: Duration,
}

/// What is known of a store after a visit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Found {
    pub has_work: bool,
    /// A relay holds one of its leases.
    pub is_led: bool,
    /// A writer has reported a message since the last visit.
    pub is_rung: bool,
    /// Its last wake has failed, or a destination needs an operator.
    pub is_broken: bool,
}

/// What follows a visit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Sleep,
    Work,
    /// It wakes for an inspection, if one is due or [`Schedule::is_unwell`].
    MayInspect,
}

/// After a visit that found no work, regular visits are skipped while the store is unchanged.
#[derive(Debug)]
struct Skipping {
    /// The number of that visit. The store's counter refers to the last one, also as an anchor.
    visit: u64,
    until: Instant,
    has_begun: bool,
}

#[derive(Debug)]
pub(super) struct Schedule {
    /// Regular visits count from this time, shifted by `phase`.
    origin: Instant,
    phase: u64,
    /// The configured interval, which bounds [`Now::interval`].
    interval_max: Duration,
    /// How many relays come before this one for the store.
    rank: usize,
    /// This relay owns the store, or those before it do not visit it.
    serves: bool,
    /// Its last wake has delivered, and no other relay has asked for the store since it began.
    is_relied_on: bool,
    /// When it last sent a message, or got a wake-up notification.
    active_at: Option<Instant>,
    /// Wakes in a row that have sent nothing.
    fruitless_wakes: u32,
    /// When the next wake may begin.
    backoff_until: Instant,
    is_unwell: bool,
    skipping: Option<Skipping>,
}

impl Schedule {
    pub fn new(origin: Instant, phase: u64, interval_max: Duration, is_unwell: bool) -> Self {
        Self {
            origin,
            phase,
            interval_max,
            rank: 0,
            serves: false,
            is_relied_on: false,
            active_at: None,
            fruitless_wakes: 0,
            backoff_until: origin,
            is_unwell,
            skipping: None,
        }
    }

    pub fn is_owner(&self) -> bool {
        self.rank == 0
    }

    pub fn serves(&self) -> bool {
        self.serves
    }

    /// Returns whether only a wake can show that the store's alerts are over.
    pub fn is_unwell(&self) -> bool {
        self.is_unwell
    }

    /// Returns whether this relay has just become the owner.
    pub fn ranked(&mut self, rank: usize) -> bool {
        // It may still serve from before another relay came and went, and so know nothing recent.
        let was_owner = self.is_owner() && self.serves;
        self.rank = rank;
        let is_new = self.is_owner() && !was_owner;
        self.serves |= is_new;
        is_new
    }

    /// The store's alerts were left to another relay.
    pub fn stood_down(&mut self) {
        self.is_unwell = false;
    }

    pub fn visit_begins(&mut self, now: Now, is_rung: bool) {
        self.skipping = None;
        if is_rung {
            self.active_at = Some(now.at);
        }
    }

    /// `is_attended`: one of the `rank` relays before this one visits the store.
    pub fn visited(&mut self, rank: usize, is_attended: bool) {
        (self.rank, self.serves) = (rank, !is_attended);
    }

    pub fn next(&mut self, now: Now, found: Found) -> Next {
        let is_relied_on = std::mem::take(&mut self.is_relied_on);
        if !self.serves {
            // A relay that holds the leases finds the message by itself.
            return match (found.is_rung || is_relied_on) && found.has_work && !found.is_led {
                true => Next::Work,
                false => Next::Sleep,
            };
        }
        if !found.has_work && !self.is_unwell {
            self.end_backoff(now);
        }
        // A wake-up notification overrides the backoff only for a store that works.
        if now.at < self.backoff_until && (!found.is_rung || found.is_broken) {
            return Next::Sleep;
        }
        match found.has_work {
            true => Next::Work,
            false => Next::MayInspect,
        }
    }

    /// The visit with the number `visit`, which `began` then, has found no work. Later ones may be
    /// skipped for up to `period`.
    pub fn allow_skipping(&mut self, now: Now, visit: u64, began: Instant, period: Duration) {
        self.skipping = (!self.is_unwell).then(|| Skipping {
            visit,
            until: self.in_phase(now, period).min(began + period),
            has_begun: false,
        });
    }

    /// Returns the visit since which the store must be unchanged, if the one due now may be
    /// skipped.
    pub fn skippable_since(&self, now: Now) -> Option<u64> {
        let skipping = self.skipping.as_ref()?;
        (now.at < skipping.until).then_some(skipping.visit)
    }

    pub fn skipped(&mut self) {
        if let Some(skipping) = &mut self.skipping {
            skipping.has_begun = true;
        }
    }

    /// A wake has ended in `situation`. It last sent a message at `sent_at`.
    pub fn woke(&mut self, now: Now, situation: &Situation, sent_at: Option<Instant>) {
        self.active_at = self.active_at.max(sent_at);
        self.is_unwell = !situation.stopped.is_empty() || situation.phase == Phase::Failing;
        if sent_at.is_some() || situation.phase == Phase::Busy {
            self.end_backoff(now);
        } else {
            let stopped = situation.stopped.len();
            self.back_off(now, stopped > 0 && stopped == situation.destinations.len());
        }
    }

    /// The wake has delivered, and has not handed the store over. So what the next visit finds is
    /// this relay's to send, even if another one serves the store.
    pub fn kept_the_store(&mut self) {
        self.is_relied_on = true;
    }

    /// An outage ends without an operator, so it delays the next wake by at most one interval.
    pub fn wake_failed(&mut self, now: Now, is_outage: bool) {
        self.is_unwell = true;
        self.back_off(now, !is_outage);
    }

    /// Returns the time of a visit besides the regular ones. A message or timer is due in `due_in`.
    pub fn extra_visit(&self, now: Now, due_in: Option<Duration>) -> Option<Instant> {
        if !self.serves {
            return None;
        }
        // Nothing can wake it before the end of its backoff.
        if self.backoff_until > now.at {
            return Some(self.backoff_until);
        }
        let idle_for = self.active_at.map(|at| now.at - at);
        let after_traffic = idle_for.map(|idle| now.at + WAIT_MIN.max(idle / IDLE_DIVISOR));
        let due = due_in.and_then(|wait| now.at.checked_add(wait.max(VISIT_SPACING)));
        after_traffic.into_iter().chain(due).min()
    }

    pub fn regular_visit(&self, now: Now) -> Instant {
        self.in_phase(now, self.period(now))
    }

    /// Returns the time between two regular visits.
    pub fn period(&self, now: Now) -> Duration {
        let rank = u32::try_from(self.rank.clamp(1, 1_000)).unwrap_or(1);
        match self.serves {
            // The other half is for the counter's lag.
            true if self.skipping.as_ref().is_some_and(|s| s.has_begun) => now.interval / 2,
            true => now.interval,
            false => self.interval_max * BACKUP_INTERVALS * rank,
        }
    }

    /// Delays the next wake after one that sent nothing. Otherwise stores with an open gap or an
    /// unavailable broker would wake in a loop. The first one delays nothing.
    fn back_off(&mut self, now: Now, needs_operator: bool) {
        let initial = WAIT_MIN;
        let max = match needs_operator {
            true => limits::STOPPED_RETRY.max(now.interval * STOPPED_INTERVALS),
            false => now.interval,
        };
        let wait = match self.fruitless_wakes {
            0 => Duration::ZERO,
            count => Backoff { initial, max }.delay(count),
        };
        self.fruitless_wakes = self.fruitless_wakes.saturating_add(1);
        self.backoff_until = now.at + wait;
    }

    fn end_backoff(&mut self, now: Now) {
        (self.fruitless_wakes, self.backoff_until) = (0, now.at);
    }

    /// Returns the next of the times that are `period` apart. Each store has its own phase, so that
    /// the visits spread evenly.
    fn in_phase(&self, now: Now, period: Duration) -> Instant {
        let period = u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
        let elapsed = u64::try_from((now.at - self.origin).as_millis()).unwrap_or(0);
        let wait = period - (elapsed + period - self.phase % period) % period;
        self.origin + Duration::from_millis(elapsed + wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visited(rank: usize) -> (Schedule, Now) {
        let (at, interval) = (Instant::now(), Duration::from_secs(10));
        let mut schedule = Schedule::new(at, 3_000, interval, false);
        schedule.visited(rank, rank > 0);
        (schedule, Now { at, interval })
    }

    fn work(is_rung: bool) -> Found {
        Found {
            has_work: true,
            is_rung,
            ..Found::default()
        }
    }

    #[test]
    fn ring_ends_the_backoff_only_of_a_store_that_works() {
        let (mut schedule, now) = visited(0);
        schedule.wake_failed(now, false);
        assert_eq!(schedule.next(now, work(false)), Next::Work);
        schedule.wake_failed(now, false);
        assert_eq!(schedule.next(now, work(false)), Next::Sleep);
        assert_eq!(schedule.extra_visit(now, None), Some(now.at + WAIT_MIN));
        let mut rung = work(true);
        assert_eq!(schedule.next(now, rung), Next::Work);
        rung.is_broken = true;
        assert_eq!(schedule.next(now, rung), Next::Sleep);
    }

    #[test]
    fn only_a_failure_that_needs_an_operator_delays_a_wake_beyond_the_interval() {
        let (mut schedule, now) = visited(0);
        for _ in 0..20 {
            schedule.woke(now, &Situation::default(), None);
            assert!(schedule.backoff_until <= now.at + now.interval);
        }
        schedule.wake_failed(now, true);
        assert_eq!(schedule.backoff_until, now.at + now.interval);
        schedule.wake_failed(now, false);
        assert!(schedule.backoff_until > now.at + now.interval);
    }

    #[test]
    fn owner_visits_at_once_when_a_relay_before_it_has_come_and_gone() {
        let (mut schedule, _) = visited(0);
        assert!(!schedule.ranked(0));
        assert!(!schedule.ranked(1));
        assert!(schedule.ranked(0));
        assert!(!schedule.ranked(0));
    }

    #[test]
    fn backup_relay_wakes_only_a_rung_store_without_a_leader() {
        let (mut schedule, now) = visited(2);
        assert_eq!(schedule.period(now), Duration::from_secs(80));
        assert_eq!(schedule.next(now, work(false)), Next::Sleep);
        let mut rung = work(true);
        assert_eq!(schedule.next(now, rung), Next::Work);
        rung.is_led = true;
        assert_eq!(schedule.next(now, rung), Next::Sleep);
    }
}
