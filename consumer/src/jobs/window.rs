//! How many of the queue's messages a process fetches: those that it can start soon. Pure.

use std::time::Duration;

/// A process holds about this much work beyond what is running.
const AHEAD: Duration = Duration::from_millis(250);

/// One slow batch must not dominate the average for long.
const SAMPLE_MAX: Duration = Duration::from_secs(1);

/// Fast handlers hold this many messages, or two batches for each worker.
const CAPACITY: usize = 256;

/// The most rows of one fetch.
const ROWS_MAX: usize = 4_096;

/// Nothing is fetched above these, not even for an idle worker.
const HELD_MAX: usize = 4 * ROWS_MAX;
const HELD_BYTES_MAX: usize = 64 * 1024 * 1024;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    workers: usize,
    batch: usize,
    /// The moving average of a worker's time for one batch.
    duration: Option<Duration>,
}

/// What a process holds of the queue, running or not.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    pub(crate) jobs: usize,
    pub(crate) bytes: usize,
    /// Workers for which no job is ready.
    pub(crate) idle: usize,
    /// The process has a broker's jobs, and none from the queue waits to take turns with them.
    pub(crate) misses_turns: bool,
}

impl Window {
    pub(crate) fn new(workers: usize, batch: usize) -> Self {
        Self {
            workers,
            batch,
            duration: None,
        }
    }

    pub(crate) fn sample(&mut self, time: Duration) {
        let time = time.min(SAMPLE_MAX);
        self.duration = Some(self.duration.map_or(time, |mean| (mean * 7 + time) / 8));
    }

    /// The handler has become slower than its samples show.
    pub(crate) fn reset(&mut self) {
        self.duration = None;
    }

    /// Returns how many messages to ask for.
    pub(crate) fn room(&self, load: Load) -> usize {
        if load.bytes > HELD_BYTES_MAX || load.jobs > HELD_MAX {
            return 0;
        }
        let slots = self.workers * self.batch;
        let capacity = slots
            .saturating_mul(self.turns())
            .min((2 * slots).clamp(CAPACITY, ROWS_MAX));
        let ahead = match self.turns() {
            1 => 0,
            _ if load.jobs <= capacity / 2 => capacity - load.jobs,
            _ => (load.idle * self.lane_rows()).min(capacity / 2),
        };
        let batches = load.idle.max(load.misses_turns.into());
        ahead.max(batches * self.batch).min(ROWS_MAX)
    }

    /// Returns the most messages to take of one lane.
    pub(crate) fn lane_rows(&self) -> usize {
        self.batch.saturating_mul(self.turns()).min(ROWS_MAX)
    }

    /// The batches that a worker starts within [`AHEAD`].
    fn turns(&self) -> usize {
        let ahead = |time: Duration| AHEAD.as_micros() / time.as_micros().max(1);
        1 + self.duration.map_or(0, ahead) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(batch: usize, millis: u64) -> Window {
        let mut window = Window::new(4, batch);
        window.sample(Duration::from_millis(millis));
        window
    }

    fn load(jobs: usize, idle: usize) -> Load {
        Load {
            jobs,
            idle,
            ..Load::default()
        }
    }

    #[test]
    fn slow_or_unknown_handler_gets_only_what_starts_at_once() {
        for window in [Window::new(4, 8), window(8, 300)] {
            let rooms = [load(0, 4), load(3, 1), load(4, 0)].map(|load| window.room(load));
            assert_eq!((rooms, window.lane_rows()), ([32, 8, 0], 8));
            let beside_a_broker = Load {
                misses_turns: true,
                ..load(0, 0)
            };
            assert_eq!(window.room(beside_a_broker), 8);
        }
    }

    #[test]
    fn faster_handler_fetches_further_ahead() {
        let windows = [
            window(1, 100),
            window(1, 0),
            window(256, 9),
            window(9_000, 0),
        ];
        assert_eq!(windows.map(|w| w.room(load(0, 4))), [12, 256, 2_048, 4_096]);
        assert_eq!([128, 129].map(|n| windows[1].room(load(n, 0))), [128, 0]);
    }

    #[test]
    fn idle_worker_gets_work_beside_hot_keys_until_memory_is_full() {
        let (window, bytes) = (window(1, 100), HELD_BYTES_MAX + 1);
        assert_eq!(window.room(load(500, 1)), 3);
        assert_eq!(window.room(load(HELD_MAX + 1, 1)), 0);
        assert_eq!(
            window.room(Load {
                bytes,
                ..load(1, 3)
            }),
            0
        );
    }
}
