//! A store that cannot be visited or opened: when it is tried again, and when it is alerted.

use std::time::Duration;

use outbox_core::{AlertKind, StoreError};
use tokio::time::Instant;

use super::set::StoreHandle;
use crate::alerts::Alerts;
use crate::monitoring::text::cut;
use crate::options::Backoff;

/// The wait after a store's first failure. It doubles up to the interval of the visits.
const RETRY_FIRST: Duration = Duration::from_secs(1);

/// What has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Visit,
    /// A visit that succeeds does not end this failure.
    Wake,
}

/// The failures of one store since it last worked.
#[derive(Debug)]
pub(super) struct Failure {
    pub step: Step,
    since: Instant,
    count: u32,
}

impl Failure {
    /// Adds a failure to those in `slot`.
    pub fn add<'a>(
        slot: &'a mut Option<Self>,
        step: Step,
        store: &StoreHandle,
        error: &StoreError,
    ) -> &'a Self {
        match error {
            StoreError::Outage(_) => store.server.was_silent(&store.name, error),
            _ if slot.is_none() => tracing::warn!(%error, "cannot use the store"),
            _ => {}
        }
        tracing::debug!(%error, ?step, "the store has failed");
        store.shown().is_failing = true;
        let (since, count) = slot
            .take()
            .map_or((Instant::now(), 0), |f| (f.since, f.count));
        slot.insert(Self {
            step,
            since,
            count: count.saturating_add(1),
        })
    }

    /// Returns whether another outage of the store is its own. Ask before the attempt, so that an
    /// attempt that began during the server's outage does not count.
    pub fn is_own(&self, store: &StoreHandle) -> bool {
        store.server.blames_store(self.since)
    }

    /// Fires the store's alert if it has failed for `after`. `is_own`: see [`Failure::is_own`].
    pub fn alert(
        &self,
        (alerts, store): (&Alerts, &StoreHandle),
        error: &StoreError,
        after: Duration,
        is_own: bool,
    ) {
        let (kind, other) = match error {
            StoreError::Outage(_) => (AlertKind::Outage, AlertKind::Stopped),
            _ => (AlertKind::Stopped, AlertKind::Outage),
        };
        // The attempt may have waited for its turn since before the server's outage.
        let is_own = is_own && !store.server.is_down();
        if !self.has_lasted(after) || (kind == AlertKind::Outage && !is_own) {
            return;
        }
        let subject = subject(store);
        alerts.resolve(other, Some(&subject), || {
            "it now fails for another reason".to_owned()
        });
        let text = format!(
            "nothing is delivered: failed to {}",
            cut(&error.to_string())
        );
        match kind {
            AlertKind::Stopped => alerts.fire_reworded(kind, Some(&subject), text),
            _ => alerts.fire(kind, Some(&subject), || text),
        }
    }

    /// Ends the failure in `slot`, and its alert.
    pub fn end(slot: &mut Option<Self>, (alerts, store): (&Alerts, &StoreHandle)) {
        *slot = None;
        store.shown().is_failing = false;
        for kind in [AlertKind::Outage, AlertKind::Stopped] {
            alerts.resolve(kind, Some(&subject(store)), || "it works again".to_owned());
        }
    }

    pub fn has_lasted(&self, time: Duration) -> bool {
        self.since.elapsed() >= time
    }

    pub fn delay(&self, max: Duration) -> Duration {
        let initial = RETRY_FIRST;
        Backoff { initial, max }.delay(self.count)
    }
}

fn subject(store: &StoreHandle) -> String {
    format!("store:{}", store.name)
}
