//! One alert for a broker's outage, however many stores have messages for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The stores that wait for the broker of each destination.
#[derive(Debug, Default)]
pub(super) struct BrokerOutages(Mutex<BTreeMap<String, BTreeSet<Arc<str>>>>);

impl BrokerOutages {
    pub fn add(&self, destination: &str, store: &Arc<str>) {
        let mut outages = self.lock();
        let stores = outages.entry(destination.to_owned()).or_default();
        stores.insert(store.clone());
    }

    /// Returns whether `store` was the last one to wait.
    pub fn remove(&self, destination: &str, store: &str) -> bool {
        let mut outages = self.lock();
        let stores = outages.get_mut(destination);
        stores.is_some_and(|stores| stores.remove(store) && stores.is_empty())
    }

    pub fn contains(&self, store: &str) -> bool {
        self.lock().values().any(|stores| stores.contains(store))
    }

    pub fn destinations(&self) -> Vec<String> {
        self.lock().keys().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, BTreeSet<Arc<str>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
