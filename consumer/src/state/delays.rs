//! How long a message waits without using an attempt.

use std::time::Duration;

use chrono::Utc;
use outbox_core::{Inbox, Record};

use super::{LOGGER, State};
use crate::backoff::outage_pause;
use crate::handler::Postponement;
use crate::limits::DELAY_MAX;
use crate::monitoring::throttle::Throttle;

/// A longer delay is logged.
const DELAY_USUAL_MAX: Duration = Duration::from_secs(86_400);

/// A message of an unknown type waits this long for a deploy, before it uses attempts.
const DEPLOY_MAX: Duration = Duration::from_secs(15 * 60);
const UNKNOWN_WAIT_MIN: Duration = Duration::from_secs(1);
const UNKNOWN_WAIT_MAX: Duration = Duration::from_secs(30);

/// The servers' texts for a serialization failure or a deadlock. Not every driver reveals the SQLSTATE.
const CONFLICTS: [&str; 4] = [
    "could not serialize access",
    "deadlock detected",
    "Deadlock found when trying to get lock",
    "Record has changed since last read",
];

#[derive(Default)]
pub(crate) struct DelayWarnings {
    absurd: Throttle,
    long: Throttle,
    unknown_type: Throttle,
}

/// Returns the wait for a process that knows the record's type, or `None` for an old record.
pub(crate) fn unknown_type_wait(record: &Record) -> Option<Postponement> {
    let age = (Utc::now() - record.timestamp).abs().to_std().ok()?;
    let wait = (age / 4).clamp(UNKNOWN_WAIT_MIN, UNKNOWN_WAIT_MAX);
    (age <= DEPLOY_MAX).then_some(Postponement::UnknownType(wait))
}

/// Returns a short wait if another transaction has caused `error`.
pub(crate) fn conflict_pause(error: &str) -> Option<Duration> {
    CONFLICTS
        .iter()
        .any(|text| error.contains(text))
        .then(|| outage_pause(1))
}

impl<I: Inbox> State<I> {
    /// Counts and logs a postponement. Returns it with its delay bounded.
    pub(crate) fn postponed(
        &self,
        records: usize,
        postponement: Postponement,
        error: &str,
    ) -> Postponement {
        let (consumer, warnings) = (self.consumer(), &self.delay_warnings);
        self.metrics.postponed.increment(records as u64);
        match postponement {
            Postponement::Unavailable => self.process.unavailable.warn(error),
            Postponement::RetryAfter(delay) if delay > DELAY_MAX => {
                if warnings.absurd.allows() {
                    tracing::warn!(
                        target: LOGGER,
                        consumer, ?delay,
                        "the handler asked for a delay of over 365 days, so max_backoff applies. \
                         Hint: pass a duration to retry_after, and not a timestamp"
                    );
                }
                return Postponement::RetryAfter(self.settings.retry.max);
            }
            Postponement::RetryAfter(delay)
                if delay > DELAY_USUAL_MAX && warnings.long.allows() =>
            {
                tracing::warn!(
                    target: LOGGER,
                    consumer, ?delay, error,
                    "the handler asked for a delay of over a day, and its key waits that long"
                );
            }
            Postponement::UnknownType(_) if warnings.unknown_type.allows() => tracing::warn!(
                target: LOGGER,
                consumer, error,
                "a message waits for a process that has its handler, and uses no attempt"
            ),
            Postponement::RetryAfter(delay) | Postponement::UnknownType(delay) => tracing::debug!(
                target: LOGGER,
                consumer, records, ?delay, error, "the handler asked for a delay"
            ),
        }
        postponement
    }
}
