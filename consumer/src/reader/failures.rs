//! Failures in a row.

use chrono::{DateTime, Utc};

/// The number of failures since the last success, and when they began.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    count: u32,
    since: Option<DateTime<Utc>>,
}

impl Failures {
    /// Records a failure, and returns the new count.
    pub(crate) fn add(&mut self) -> u32 {
        self.since.get_or_insert_with(Utc::now);
        self.count = self.count.saturating_add(1);
        self.count
    }

    /// Records a success, and returns whether failures preceded it.
    pub(crate) fn end(&mut self) -> bool {
        std::mem::take(self).count > 0
    }

    /// Returns whether it has failed twice in a row.
    pub(crate) fn is_repeated(&self) -> bool {
        self.count >= 2
    }

    /// Returns the time of the first failure, or `None` after a success.
    pub(crate) fn since(&self) -> Option<DateTime<Utc>> {
        self.since
    }
}
