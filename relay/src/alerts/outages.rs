//! One alert for a broker's outage, however many stores have messages for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::Cause;

/// A destination, and the cause of its broker's outage.
type Outage = (String, Cause);

/// The stores that wait for the broker of each destination.
#[derive(Debug, Default)]
pub(super) struct BrokerOutages(Mutex<BTreeMap<Outage, BTreeSet<Arc<str>>>>);

impl BrokerOutages {
    pub fn add(&self, outage: Outage, store: &Arc<str>) {
        self.lock().entry(outage).or_default().insert(store.clone());
    }

    /// Returns whether `store` was the last one to wait.
    pub fn remove(&self, outage: &Outage, store: &str) -> bool {
        let mut outages = self.lock();
        let stores = outages.get_mut(outage);
        stores.is_some_and(|stores| stores.remove(store) && stores.is_empty())
    }

    /// Returns the outages that `store` waits for.
    pub fn of(&self, store: &str) -> Vec<Outage> {
        let outages = self.lock();
        let waited = outages.iter().filter(|(_, stores)| stores.contains(store));
        waited.map(|(outage, _)| outage.clone()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Outage, BTreeSet<Arc<str>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
