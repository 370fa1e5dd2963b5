//! Bounds the connections of all webhook destinations of a process together.
//!
//! Each concurrent request needs a connection, with a file descriptor and about 25 KiB. No call
//! waits for another one here, so a slow receiver cannot stop the others.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Up to this many calls at a time get their full concurrency. More divide theirs.
const FULL_CALLS: usize = 64;

/// The concurrency that a call keeps however many others there are.
const CONCURRENCY_MIN: usize = 2;

static CALLS: AtomicUsize = AtomicUsize::new(0);

/// A call in progress, until it is dropped.
pub struct Call {
    /// The calls in progress when it began, including itself.
    calls: usize,
}

impl Call {
    pub fn begin() -> Self {
        let calls = CALLS.fetch_add(1, Ordering::Relaxed) + 1;
        Self { calls }
    }

    /// Returns this call's part of the `wanted` concurrency.
    pub fn concurrency(&self, wanted: usize) -> usize {
        share(wanted, self.calls)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        CALLS.fetch_sub(1, Ordering::Relaxed);
    }
}

fn share(wanted: usize, calls: usize) -> usize {
    (wanted * FULL_CALLS / calls)
        .max(CONCURRENCY_MIN)
        .min(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrency_shrinks_only_among_many_calls_and_never_grows() {
        let shares = [1, 64, 128, 1_000].map(|calls| share(16, calls));
        assert_eq!(shares, [16, 16, 8, 2]);
        assert_eq!(share(1, 1_000), 1);
    }
}
