//! The inboxes that the store and the configuration name, for a comparison that selects none.

use std::collections::BTreeMap;

use crate::commands::lifecycle::{location, other_databases};
use crate::config::{Settings, StoreSettings};
use crate::store::InboxAddress;

/// Returns the inboxes outside the store, each once. The flag is set for one that belongs to this
/// store alone.
pub fn other_inboxes(settings: &Settings) -> Vec<(StoreSettings, bool)> {
    let mut all = BTreeMap::new();
    for database in other_databases(settings) {
        all.insert(location(&database), (database, false));
    }
    for of in settings
        .reconciling
        .iter()
        .filter(|_| !settings.lacks("reconcile"))
    {
        for url in &of.inbox {
            let (url, schema) = (url.expose(), of.inbox_schema.as_ref());
            // The scheduled comparison reports an invalid address.
            if let Ok(address) = InboxAddress::of_store(url, schema, settings) {
                let (database, is_own) = (
                    address.into_settings(),
                    InboxAddress::is_per_store(url, schema),
                );
                all.entry(location(&database)).or_insert((database, is_own));
            }
        }
    }
    all.remove(&location(&settings.store));
    all.into_values().collect()
}
