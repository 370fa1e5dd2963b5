//! Failures in a row at one target, and when they are more than bad luck.

use std::sync::Arc;
use std::time::Duration;

use outbox_core::{RetryPolicy, Seq};
use tokio::time::Instant;
use uuid::Uuid;

/// A target that fails 30 % of its requests fails this many in a row once in two million tries.
const FAILURES_SIGNIFICANT: u32 = 12;

/// Fewer failures are significant after this long. Each may be a timeout.
const STREAK_MAX: Duration = Duration::from_secs(30);

/// A held message alerts after this long, however many attempts its retry policy has.
const HOLD_UNREPORTED_MAX: Duration = Duration::from_secs(300);

/// Messages of a streak that are remembered, and that an alert names.
pub(super) const NAMED_MAX: usize = 5;

/// A message that is held, and its error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rejected {
    pub seq: Seq,
    pub id: Uuid,
    pub topic: Arc<str>,
    pub error: Arc<str>,
}

impl Rejected {
    /// Returns its error after its topic.
    pub fn cause(&self) -> String {
        let topic = format!("topic {:?}: ", self.topic);
        [&topic, self.error.trim_start_matches(&topic)].concat()
    }
}

/// Failures without evidence since the last message passed at a target.
#[derive(Debug)]
pub(super) struct Streak {
    since: Instant,
    failures: u32,
    /// The target has reported an outage, so its messages are not at fault.
    pub is_declared: bool,
    /// An earlier relay has held one of its messages for long.
    pub is_old: bool,
    /// One of its messages had not failed before the last pass.
    pub has_new_message: bool,
    pub first_messages: Vec<Rejected>,
}

impl Streak {
    pub fn new(since: Instant) -> Self {
        Self {
            since,
            failures: 0,
            is_declared: false,
            is_old: false,
            has_new_message: false,
            first_messages: Vec::new(),
        }
    }

    pub fn add(&mut self, rejected: Rejected, is_declared: bool) {
        (self.failures, self.is_declared) = (self.failures.saturating_add(1), is_declared);
        let messages = &mut self.first_messages;
        match messages.iter().position(|known| known.seq == rejected.seq) {
            Some(index) => messages[index] = rejected,
            None if messages.len() < NAMED_MAX => messages.push(rejected),
            None => {}
        }
    }

    /// Returns from when it is worth an alert, unless a message passes first.
    pub fn significant_at(&self, outage_after: Duration, retry: &RetryPolicy) -> Option<Instant> {
        self.since.checked_add(
            match self.is_declared || self.failures >= FAILURES_SIGNIFICANT {
                _ if self.is_old => Duration::ZERO,
                true => outage_after,
                false => exhaustion(retry).min(STREAK_MAX).max(outage_after),
            },
        )
    }
}

/// Returns how long a message is held before it alerts by itself: the shortest time in which its
/// attempts would have run out.
pub(super) fn exhaustion(retry: &RetryPolicy) -> Duration {
    let limit = retry
        .max_age
        .unwrap_or(Duration::MAX)
        .min(HOLD_UNREPORTED_MAX);
    // No more are added up, which can only make the alert earlier.
    let Some(attempts) = retry.max_attempts.map(|attempts| attempts.min(64)) else {
        return limit;
    };
    let delays = (1..attempts).map(|failures| retry.delay(failures));
    let all = delays.fold(Duration::ZERO, Duration::saturating_add);
    all.min(limit * 1_000)
        .mul_f64(1.0 - retry.jitter.clamp(0.0, 1.0))
        .min(limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exhaustion_is_the_shortest_time_of_the_policy_and_at_most_five_minutes() {
        for (max_attempts, max_age, millis) in [
            (Some(1), None, 0),
            (Some(3), None, 1_500),
            (Some(12), None, 300_000),
            (Some(u32::MAX), None, 300_000),
            (None, None, 300_000),
            (None, Some(20), 20_000),
        ] {
            let retry = RetryPolicy {
                max_attempts,
                max_age: max_age.map(Duration::from_secs),
                ..RetryPolicy::default()
            };
            assert_eq!(exhaustion(&retry).as_millis(), millis, "{retry:?}");
        }
    }
}
