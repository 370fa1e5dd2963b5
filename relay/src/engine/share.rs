//! The share of a destination's time that turns get: how many rows each takes, and the pause after it.
//!
//! New messages wait while a turn reads and writes the store, and at most brokers also while it
//! publishes. Turns are therefore sized by time. The unit is the shortest recent turn, which is the
//! round trips to the store and the broker that any message needs.

use std::time::Duration;

use tokio::time::Instant;

use crate::limits;

/// Fewest rows of a turn. With fewer, nearly all of its time would be round trips.
const ROWS_MIN: usize = 16;

/// A turn has at most this many times the rows of the last one that was measured.
const GROWTH_MAX: usize = 4;

/// Length of a turn after one in which most messages failed, in units.
const FAILING_UNITS: u32 = 2;

/// Length of a turn after one in which most messages were sent. More drain faster, and delay new
/// messages for longer.
const PASSING_UNITS: u32 = 4;

/// Shortest length of a turn while no new messages arrive. It equals the default `poll_idle`.
const QUIET_TURN: Duration = Duration::from_millis(50);

/// The pause after a failing turn, as a multiple of its length.
const PAUSE_FACTOR: u32 = 2;

/// Longest pause after a turn that kept pages from the broker.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Longest pause after a turn that overlapped with pages. They did not wait for its responses.
const OVERLAPPING_PAUSE_MAX: Duration = Duration::from_millis(20);

/// What recent turns of one kind have cost.
#[derive(Debug)]
pub(super) struct Share {
    unit: Option<Duration>,
    per_row: Duration,
    rows_max: usize,
    is_failing: bool,
    paused_until: Option<Instant>,
}

/// The limits of one turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slice {
    pub rows: usize,
    pub time: Duration,
    /// New messages were sent recently.
    pub is_busy: bool,
}

/// What a turn did.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spent {
    pub sent: usize,
    pub failed: usize,
    pub time: Duration,
    pub overlapped: bool,
}

impl Default for Share {
    fn default() -> Self {
        Self {
            unit: None,
            per_row: Duration::ZERO,
            rows_max: ROWS_MIN,
            is_failing: true,
            paused_until: None,
        }
    }
}

impl Share {
    /// Returns whether most messages of the last turn failed, or nothing is known yet.
    pub(super) fn is_failing(&self) -> bool {
        self.is_failing
    }

    /// Returns the end of the current pause, if there is one.
    pub(super) fn paused_until(&self) -> Option<Instant> {
        self.paused_until.filter(|until| *until > Instant::now())
    }

    /// Returns the limits of a turn that has `waited` for pages. Long pages earn it a long turn, so
    /// that it keeps its share under a backlog.
    pub(super) fn slice(&self, waited: Duration, is_busy: bool) -> Slice {
        let unit = self.unit.unwrap_or_default();
        let mut time = match self.is_failing {
            true => (unit * FAILING_UNITS).max(waited / 2),
            false => (unit * PASSING_UNITS).max(waited),
        };
        if !is_busy {
            time = time.max(QUIET_TURN);
        }
        let fitting = time.as_nanos().checked_div(self.per_row.as_nanos());
        let rows = fitting.map_or(self.rows_max, |n| n.min(self.rows_max as u128) as usize);
        Slice {
            rows: rows.clamp(ROWS_MIN, limits::EXCEPTION_ROWS_MAX),
            time,
            is_busy,
        }
    }

    /// Records a turn.
    pub(super) fn record(&mut self, slice: Slice, spent: Spent) {
        let rows = spent.sent + spent.failed;
        if rows == 0 {
            return;
        }
        // Only the smallest turns can show that the round trips have become longer.
        let unit_max = self.unit.map(|unit| match rows <= ROWS_MIN {
            true => unit * 2 + Duration::from_millis(1),
            false => unit,
        });
        self.unit = Some(unit_max.map_or(spent.time, |max| max.min(spent.time)));
        // A turn that found few rows and ended in time says little about the cost of a row.
        if rows >= slice.rows / 2 || spent.time > slice.time {
            self.per_row = spent.time / rows as u32;
            self.rows_max = rows * GROWTH_MAX;
        }
        // Turns stay that small until the unit has caught up.
        if rows <= ROWS_MIN && self.unit < Some(spent.time) {
            self.rows_max = ROWS_MIN;
        }
        self.is_failing = spent.failed > spent.sent;
        let pause = (spent.time * PAUSE_FACTOR).min(match spent.overlapped {
            true => OVERLAPPING_PAUSE_MAX,
            false => PAUSE_MAX,
        });
        self.paused_until = (self.is_failing && slice.is_busy).then(|| Instant::now() + pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Returns the rows of the 20th turn, when each takes `fixed` and 0.1 ms for each row.
    fn rows(share: &mut Share, fixed: Duration, waited: Duration, passes: bool) -> usize {
        for _ in 0..20 {
            let slice = share.slice(waited, true);
            let spent = Spent {
                sent: if passes { slice.rows } else { 0 },
                failed: if passes { 0 } else { slice.rows },
                time: fixed + MS / 10 * slice.rows as u32,
                overlapped: false,
            };
            share.record(slice, spent);
        }
        share.slice(waited, true).rows
    }

    #[tokio::test(start_paused = true)]
    async fn only_failing_turns_are_short_and_followed_by_a_pause() {
        let mut share = Share::default();
        assert!((32..=42).contains(&rows(&mut share, MS, Duration::ZERO, false)));
        assert!(share.paused_until().is_some());
        assert!((84..=94).contains(&rows(&mut share, MS, Duration::ZERO, true)));
        assert!(share.paused_until().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn turns_grow_with_the_round_trip_and_with_the_pages() {
        let mut share = Share::default();
        rows(&mut share, MS, Duration::ZERO, true);
        assert!(rows(&mut share, 100 * MS, Duration::ZERO, true) > 2_000);
        assert!(rows(&mut Share::default(), MS, 500 * MS, false) > 2_000);
    }
}
