//! How long a message waits without using an attempt.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use chrono::Utc;
use outbox_core::{Inbox, Record};

use super::{LOGGER, State};
use crate::backoff::outage_pause;
use crate::handler::Postponement;
use crate::limits::DELAY_MAX;
use crate::monitoring::throttle::Throttle;
use crate::settings::UnknownTypePolicy;

/// A longer delay is logged.
const DELAY_USUAL_MAX: Duration = Duration::from_secs(86_400);

/// A message of an unknown type waits this long for a deploy, before it uses attempts.
const DEPLOY_MAX: Duration = Duration::from_secs(15 * 60);
const UNKNOWN_WAIT_MIN: Duration = Duration::from_secs(1);
const UNKNOWN_WAIT_MAX: Duration = Duration::from_secs(30);

/// Further unknown types get no warning.
const WARNED_TYPES_MAX: usize = 100;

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
    /// The unknown types that have had their warning.
    types: Mutex<BTreeSet<String>>,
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
    /// Returns whether a record without a handler is retried. Warns once for each type if the user
    /// has not chosen that.
    pub(crate) fn retries_unknown_type(&self, record: &Record) -> bool {
        if let Some(policy) = self.settings.on_unknown_type {
            return policy == UnknownTypePolicy::Retry;
        }
        let (types, event_type) = (self.delay_warnings.types.lock(), record.event_type());
        let mut types = types.unwrap_or_else(PoisonError::into_inner);
        if types.len() < WARNED_TYPES_MAX && types.insert(event_type.to_owned()) {
            tracing::warn!(
                target: LOGGER,
                consumer = self.consumer(), event_type,
                "no handler for this event type, so its key waits while the message is retried. \
                 Hint: add a handler, ignore the type, or set on_unknown_type to DeadLetter"
            );
        }
        true
    }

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
