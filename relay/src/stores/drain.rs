//! The last relay with many stores delivers what it can before it stops, and logs the rest.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout_at};

use super::set::StoreHandle;
use super::shared::Shared;
use super::worker::served;

/// The pause between two visits of a store that still has work.
const VISIT_INTERVAL: Duration = Duration::from_millis(250);

/// The most stores that the log output names.
const NAMES_MAX: usize = 10;

/// Resolves when no store has work, or at `until`. The stores' workers must still be running.
pub(super) async fn run(shared: &Shared, until: Instant) {
    let drain = async |store: Arc<StoreHandle>| {
        let is_empty = timeout_at(until, drain(shared, &store)).await;
        (is_empty != Ok(true)).then(|| store.name.clone())
    };
    let left = join_all(shared.stores.handles().into_iter().map(drain)).await;
    let left: Vec<_> = left.into_iter().flatten().collect();
    if !left.is_empty() {
        tracing::warn!(
            stores = left.len(),
            first = left[..left.len().min(NAMES_MAX)].join(", "),
            "stopping while stores may have a backlog, which waits for the next relay. Hint: start \
             one, or run `outbox relay --once`"
        );
    }
}

/// Wakes the store while it has work. Returns whether nothing waits there.
async fn drain(shared: &Shared, store: &StoreHandle) -> bool {
    loop {
        if store.shown().is_failing {
            return false;
        }
        let Ok(visit) = shared.visit(store, Duration::ZERO).await else {
            return false;
        };
        if !served(&visit, store).any(|found| found.has_work) {
            return !served(&visit, store).any(|found| found.has_waiting);
        }
        if store.shown().is_stopped || shared.scope.alerts.has_broker_outage() {
            return false;
        }
        store.ring();
        sleep(VISIT_INTERVAL).await;
    }
}
