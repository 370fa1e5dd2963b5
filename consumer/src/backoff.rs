//! The backoff during an outage, and its jitter.

use std::time::Duration;

use outbox_core::RetryPolicy;

use crate::limits;

/// The pause after this many (≥ 1) failures to reach something, with jitter.
pub(crate) fn outage_pause(failures: u32) -> Duration {
    let policy = RetryPolicy {
        initial: Duration::from_millis(50),
        max: limits::OUTAGE_PAUSE_MAX,
        max_attempts: None,
        ..RetryPolicy::default()
    };
    policy.jittered(failures, &mut jitter_rng())
}

/// The source of jitter.
#[cfg(not(test))]
pub(crate) fn jitter_rng() -> impl rand::Rng {
    rand::rng()
}

/// The same in every run, so that a test's seed repeats all of it.
#[cfg(test)]
pub(crate) fn jitter_rng() -> impl rand::Rng {
    <rand::rngs::StdRng as rand::SeedableRng>::seed_from_u64(1)
}
