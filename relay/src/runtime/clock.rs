//! The store's clock.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::Clock;

/// The store's wall clock, which this machine's boot clock continues between heartbeats. Messages
/// thus expire and become due by the clock that their writers share, even if the local one is
/// wrong.
pub(crate) struct StoreClock {
    machine: Arc<dyn Clock>,
    /// The last reading of the store's clock, and the boot clock at that time.
    read: Mutex<Option<(DateTime<Utc>, Duration)>>,
}

impl StoreClock {
    pub(crate) fn new(machine: Arc<dyn Clock>) -> Self {
        Self {
            machine,
            read: Mutex::default(),
        }
    }

    /// Records the store's time. `None` means that it has no clock of its own.
    pub(crate) fn set(&self, now: Option<DateTime<Utc>>) {
        let read = now.map(|now| (now, self.boot()));
        *self.read.lock().unwrap_or_else(PoisonError::into_inner) = read;
    }
}

impl Clock for StoreClock {
    fn now(&self) -> DateTime<Utc> {
        let read = *self.read.lock().unwrap_or_else(PoisonError::into_inner);
        match read {
            Some((now, boot)) => now + self.boot().saturating_sub(boot),
            None => self.machine.now(),
        }
    }

    fn boot(&self) -> Duration {
        self.machine.boot()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::BootClock;

    #[test]
    fn an_hour_that_this_machine_is_ahead_is_nothing_to_the_store() {
        let clock = StoreClock::new(Arc::new(BootClock));
        let real = Utc::now();
        assert!((clock.now() - real).num_seconds().abs() < 60);
        let behind = real - Duration::from_secs(3_600);
        clock.set(Some(behind));
        assert!((clock.now() - behind).num_seconds() < 60);
        clock.set(None);
        assert!((clock.now() - real).num_seconds().abs() < 60);
    }
}
