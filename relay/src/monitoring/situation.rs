//! How far the delivery of a store is, for a relay that ends it when nothing is left to do.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// What a destination is doing. A store's phase is the greatest of its destinations'.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// Nothing is due, or nothing that this relay could do.
    Idle,
    /// Messages wait for the broker or the store to recover.
    Failing,
    Busy,
    /// The lease is not claimed, or no session is open yet.
    #[default]
    Starting,
}

/// The phase of one destination, across its leads.
#[derive(Debug, Default)]
pub(crate) struct Activity(Mutex<Reached>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Reached {
    pub phase: Phase,
    /// Everything that was committed and due when the first lead began is sent or has a delivery
    /// record.
    pub has_caught_up: bool,
    /// Why the destination needs an operator.
    pub stopped: Option<String>,
    pub sent: u64,
}

impl Activity {
    pub fn set(&self, is_caught_up: bool, is_failing: bool) {
        let mut reached = self.lock();
        reached.stopped = None;
        reached.has_caught_up |= is_caught_up;
        reached.phase = match (is_failing, is_caught_up) {
            (true, _) => Phase::Failing,
            (false, true) => Phase::Idle,
            (false, false) => Phase::Busy,
        };
    }

    pub fn stop(&self, cause: String) {
        let mut reached = self.lock();
        (reached.phase, reached.stopped) = (Phase::Idle, Some(cause));
    }

    /// Records that what was due at the start is done, although newer messages are in flight.
    pub fn pass_start(&self) {
        self.lock().has_caught_up = true;
    }

    pub fn add_sent(&self, count: u64) {
        self.lock().sent += count;
    }

    pub fn get(&self) -> Reached {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Reached> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The destinations of a store that are not paused, and that this relay has a broker for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Situation {
    pub phase: Phase,
    /// Messages that were sent since the supervisor started.
    pub sent: u64,
    /// The phase and the sent messages of the destinations that have not caught up yet.
    pub behind: (Phase, u64),
    /// Each destination, and whether it has caught up.
    pub destinations: Vec<(String, bool)>,
    /// Why destinations need an operator.
    pub stopped: Vec<String>,
}

impl Situation {
    pub fn of(destinations: impl Iterator<Item = (String, Reached)>) -> Self {
        let mut all = Self {
            phase: Phase::Idle,
            behind: (Phase::Idle, 0),
            ..Self::default()
        };
        for (name, reached) in destinations {
            all.phase = all.phase.max(reached.phase);
            all.sent += reached.sent;
            if !reached.has_caught_up {
                all.behind = (all.behind.0.max(reached.phase), all.behind.1 + reached.sent);
            }
            all.destinations.push((name, reached.has_caught_up));
            all.stopped.extend(reached.stopped);
        }
        all
    }
}
