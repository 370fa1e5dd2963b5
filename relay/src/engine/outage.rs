//! An outage of the whole broker: when to try again, and what operators are told.
//!
//! The state outlives jobs and sessions. Otherwise each retried row would restart the backoff and
//! the alert's delay.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outbox_core::AlertKind;
use tokio::time::Instant;

use super::Context;
use super::changes::cut;
use crate::health::Led;
use crate::limits;
use crate::options::Backoff;

/// The current outage, if there is one.
#[derive(Debug, Default)]
pub(crate) struct Outage(Mutex<Option<Ongoing>>);

#[derive(Debug)]
struct Ongoing {
    since: Instant,
    failures: u32,
    retry_at: Instant,
    text: String,
}

/// A call that ended in an outage.
pub(super) struct Interruption<'a> {
    pub text: &'a str,
    pub began: Instant,
    /// The broker acknowledged some messages first.
    pub sent_some: bool,
    /// The call set a message aside, so the next call has other messages.
    pub set_aside: bool,
    /// The share of the backoff to wait, from 0.5 to 1.
    pub jitter: f64,
}

impl Outage {
    fn lock(&self) -> MutexGuard<'_, Option<Ongoing>> {
        // Plain data: a panic elsewhere leaves nothing half-done in it.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn since(&self) -> Option<Instant> {
        self.lock().as_ref().map(|outage| outage.since)
    }

    /// Returns when the broker may be called again.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.lock().as_ref().map(|outage| outage.retry_at)
    }
}

impl Context {
    pub(crate) fn in_outage(&self) -> bool {
        self.progress.outage.since().is_some()
    }

    /// Ends the current backoff, which says nothing about a new broker.
    pub(crate) fn retry_now(&self) {
        if let Some(outage) = self.progress.outage.lock().as_mut() {
            (outage.retry_at, outage.failures) = (Instant::now(), 0);
        }
    }

    /// Records a failed call. Logs once for each outage.
    pub(super) fn interrupted(&self, call: &Interruption<'_>) {
        let (text, now) = (cut(call.text), Instant::now());
        let mut guard = self.progress.outage.lock();
        let outage = guard.get_or_insert_with(|| {
            tracing::warn!(destination = %self.name, error = text, "outage: broker unavailable");
            self.meters.outages.increment(1);
            Ongoing {
                since: call.began,
                failures: 0,
                retry_at: now,
                text: String::new(),
            }
        });
        if call.sent_some {
            (outage.since, outage.failures) = (now, 0);
        }
        outage.failures = outage.failures.saturating_add(1);
        // At a reachable broker the first calls search for a bad message, and need no long waits.
        let failures = match self.broker.is_unreachable() {
            true => outage.failures,
            false => outage
                .failures
                .saturating_sub(limits::ISOLATION_QUICK_CALLS),
        };
        let lasted = match call.set_aside {
            true => Duration::ZERO,
            false => now - outage.since,
        };
        let delay = next_try(self.options.outage_backoff, failures, lasted);
        outage.retry_at = now + delay.mul_f64(call.jitter);
        outage.text.clone_from(&text);
        drop(guard);
        self.meters.outage.set(1.0);
        let text = format!("broker unavailable: {text}");
        self.health.set(&self.name, Led::Outage { text });
        self.watch_outage();
    }

    /// Fires the alert once the outage has lasted. A broker's leader election should page nobody.
    pub(super) fn watch_outage(&self) {
        let outage = self.progress.outage.lock();
        let lasts = |outage: &&Ongoing| outage.since.elapsed() >= self.options.alerts.outage_after;
        if let Some(Ongoing { text, .. }) = outage.as_ref().filter(lasts) {
            self.alerts.fire(AlertKind::Outage, Some(&self.name), || {
                format!(
                    "destination {:?}: broker unavailable: {text}. No messages are lost and no \
                     retry attempts are used",
                    self.name
                )
            });
        }
    }

    /// Ends the outage, if there is one. The alert continues while some messages are held.
    pub(super) fn recovered(&self) {
        if self.progress.outage.lock().take().is_none() {
            return;
        }
        tracing::info!(destination = %self.name, "broker available again");
        self.meters.outage.set(0.0);
        if !self.is_failing() {
            self.health.set(&self.name, Led::Running);
        }
        if self.held.oldest().is_none() {
            self.takes_all();
        }
    }
}

/// When a broker that takes nothing is asked again.
fn next_try(backoff: Backoff, failures: u32, lasted: Duration) -> Duration {
    match lasted < limits::GIVEN_UP_AFTER {
        true => backoff.delay(failures),
        false => limits::HELD_RETRY_MAX,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_is_dead_for_days_is_asked_seldom() {
        let backoff = Backoff::default();
        let after = |lasted| next_try(backoff, 1_000, lasted);
        assert_eq!(after(Duration::from_hours(23)), backoff.max);
        assert_eq!(after(Duration::from_hours(25)), Duration::from_mins(5));
    }
}
