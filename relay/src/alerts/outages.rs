//! One alert for a broker's outage, however many stores have messages for it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{Identity, RepeatableMap};

/// The stores that wait for the broker of each destination.
#[derive(Debug, Default)]
pub(super) struct BrokerOutages(Mutex<RepeatableMap<Identity, BTreeSet<Arc<str>>>>);

impl BrokerOutages {
    /// Returns whether `store` did not wait before.
    pub fn add(&self, outage: Identity, store: &Arc<str>) -> bool {
        self.lock().entry(outage).or_default().insert(store.clone())
    }

    /// Returns whether `store` was the last one to wait, or `None` if it did not wait.
    pub fn remove(&self, outage: &Identity, store: &str) -> Option<bool> {
        let mut outages = self.lock();
        let stores = outages.get_mut(outage)?;
        stores.remove(store).then_some(stores.is_empty())
    }

    /// Returns the outages that `store` waits for.
    pub fn of(&self, store: &str) -> Vec<Identity> {
        let outages = self.lock();
        let waited = outages.iter().filter(|(_, stores)| stores.contains(store));
        waited.map(|(outage, _)| outage.clone()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, RepeatableMap<Identity, BTreeSet<Arc<str>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
