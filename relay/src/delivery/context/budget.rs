//! The memory and the store calls that all destinations of a process share.

use std::sync::Arc;

use outbox_core::PageLimit;
use tokio::sync::Semaphore;

use crate::limits;

/// One for each process.
#[derive(Debug)]
pub(crate) struct Budget {
    /// Calls of sessions. The wait for a permit does not count towards a call's timeout.
    pub calls: Semaphore,
    full_page: PageLimit,
    /// Each destination that holds pages holds a clone.
    paging: Arc<()>,
    /// Counts the awake stores: each holds a clone.
    pub polling: Arc<()>,
}

/// Counts a destination among those that share the memory for pages, until it is dropped.
#[derive(Debug)]
pub(crate) struct Paging {
    _counted: Arc<()>,
}

impl Budget {
    pub fn new(full_page: PageLimit) -> Self {
        Self {
            calls: Semaphore::new(limits::STORE_CALLS_AT_ONCE),
            full_page,
            paging: Arc::default(),
            polling: Arc::default(),
        }
    }

    pub fn paging(&self) -> Paging {
        Paging {
            _counted: self.paging.clone(),
        }
    }

    /// Returns a destination's share of [`limits::FULL_PAGES`].
    pub fn page_limit(&self) -> PageLimit {
        // A store may prepare a statement for each limit, so there should be few.
        let destinations = (Arc::strong_count(&self.paging) - 1).next_power_of_two();
        let parts = destinations.div_ceil(limits::FULL_PAGES);
        let rows = (self.full_page.rows / parts).max(limits::WINDOW_FLOOR);
        let bytes = (self.full_page.bytes / parts).max(limits::WINDOW_BYTES_FLOOR);
        PageLimit {
            rows: self.full_page.rows.min(rows),
            bytes: self.full_page.bytes.min(bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_shrink_only_while_many_destinations_hold_some() {
        let budget = Budget::new(PageLimit::default());
        let full = PageLimit::default();
        let mut paging: Vec<Paging> = (0..1_000).map(|_| budget.paging()).collect();
        assert_eq!(budget.page_limit().rows, 64);
        paging.truncate(limits::FULL_PAGES);
        assert_eq!(budget.page_limit(), full);
    }
}
