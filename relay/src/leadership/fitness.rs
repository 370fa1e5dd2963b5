//! The destinations that this relay probably cannot deliver. It claims those last.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use outbox_core::Broker;
use tokio::time::{Instant, sleep, timeout};

use super::store_relay::StoreRelay;
use crate::limits;

/// A relay that has given a lease up claims it last for this long, unless it delivers meanwhile.
/// Afterwards a relay that is still broken can cost one more handover.
const GAVE_UP_FOR: Duration = Duration::from_secs(600);

/// Brokers that are checked at a time.
const CHECKS_AT_ONCE: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doubt {
    /// The broker has failed its check since the relay's start.
    Unreachable,
    GaveUpAt(Instant),
}

#[derive(Debug, Default)]
pub(crate) struct Fitness(Mutex<BTreeMap<String, Doubt>>);

impl Fitness {
    pub fn gave_up(&self, destination: &str) {
        let doubt = Doubt::GaveUpAt(Instant::now());
        self.lock().insert(destination.to_owned(), doubt);
    }

    /// Records that the destination has delivered here, or has got another broker.
    pub fn clear(&self, destination: &str) {
        self.lock().remove(destination);
    }

    pub fn is_in_doubt(&self, destination: &str) -> bool {
        self.lock()
            .get(destination)
            .is_some_and(|doubt| match doubt {
                Doubt::Unreachable => true,
                Doubt::GaveUpAt(at) => at.elapsed() < GAVE_UP_FOR,
            })
    }

    /// Checks each broker until it has passed. A replica with a wrong password is then known before
    /// it has held up a destination.
    pub async fn check(&self, relay: &StoreRelay) {
        let mut names: Vec<String> = relay.brokers.current().into_keys().collect();
        while !names.is_empty() {
            let brokers = relay.brokers.current();
            let checks = names
                .iter()
                .filter_map(|name| Some((name.clone(), brokers.get(name)?.clone())));
            let checks: Vec<_> = checks
                .map(
                    |(name, broker)| async move { (!passes_check(&*broker).await).then_some(name) },
                )
                .collect();
            let results: Vec<_> = stream::iter(checks)
                .buffered(CHECKS_AT_ONCE)
                .collect()
                .await;
            names = results.into_iter().flatten().collect();
            self.set_unreachable(&names);
            sleep(limits::STOPPED_RETRY).await;
        }
    }

    fn set_unreachable(&self, names: &[String]) {
        let mut all = self.lock();
        all.retain(|_, doubt| *doubt != Doubt::Unreachable);
        for name in names {
            all.entry(name.clone()).or_insert(Doubt::Unreachable);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Doubt>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) async fn passes_check(broker: &dyn Broker) -> bool {
    let checked = timeout(limits::BROKER_CHECK_MAX, broker.check()).await;
    matches!(checked, Ok(Ok(())))
}
