//! Bounds the memory of cached rows, for each store and for the process.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The most memory that one store's cached rows take. A destination that lags by more reads them
/// again.
const STORE_BYTES_MAX: usize = 64 << 20;

/// The same for all stores together. Beyond it, a store keeps only the rows of its last statement.
const PROCESS_BYTES_MAX: usize = 2 * STORE_BYTES_MAX;

/// The bytes of one cache, which also count towards a total until this is dropped.
#[derive(Debug)]
pub(super) struct Budget {
    own: usize,
    total: &'static AtomicUsize,
}

impl Default for Budget {
    fn default() -> Self {
        static PROCESS: AtomicUsize = AtomicUsize::new(0);
        Self::within(&PROCESS)
    }
}

impl Budget {
    fn within(total: &'static AtomicUsize) -> Self {
        Self { own: 0, total }
    }

    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        self.own + bytes <= STORE_BYTES_MAX
            && self.total.load(Ordering::Relaxed) + bytes <= PROCESS_BYTES_MAX
    }

    pub(super) fn add(&mut self, bytes: usize) {
        self.own += bytes;
        self.total.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn remove(&mut self, bytes: usize) {
        self.own -= bytes;
        self.total.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for Budget {
    fn drop(&mut self) {
        self.remove(self.own);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stores_share_one_limit_and_a_closed_store_frees_its_part() {
        static TOTAL: AtomicUsize = AtomicUsize::new(0);
        let [mut first, mut second, third] = [(); 3].map(|()| Budget::within(&TOTAL));
        first.add(STORE_BYTES_MAX);
        assert!(!first.has_room_for(1));
        assert!(second.has_room_for(STORE_BYTES_MAX));
        second.add(STORE_BYTES_MAX);
        assert!(!third.has_room_for(1));
        drop(first);
        assert!(third.has_room_for(STORE_BYTES_MAX));
    }
}
