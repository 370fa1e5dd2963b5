//! What the caller of a [`crate::MultiStoreRelay`] supplies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{Broker, Destination, Store, StoreError, Visit};

use crate::error::RelayError;
use crate::options::{Checks, StoreOptions};

/// One of many stores. It holds no connection. Its errors appear in alerts, and must contain no
/// secret.
#[async_trait]
pub trait StoreSource: Send + Sync {
    /// Names its database server, such as `db:5432`. The stores of one server share its limits,
    /// and the alert of its outage.
    fn server(&self) -> &str;

    /// Returns the destinations that the store is to have. A store that differs is opened.
    fn destinations(&self) -> &[Destination];

    /// See [`outbox_core::Visitable::visit`].
    ///
    /// # Errors
    /// As there.
    async fn visit(&self, instance: &str, valid_for: Duration) -> Result<Visit, StoreError>;

    /// Returns whether [`StoreSource::is_unchanged`] can ever be true.
    fn has_change_counter(&self) -> bool {
        false
    }

    /// Returns whether a visit would find what the last one found, as far as its server can tell
    /// without a connection to this store. It may lag by half of `visit_interval`, and may use one
    /// short connection.
    async fn is_unchanged(&self) -> bool {
        false
    }

    /// Connects, and runs [`Store::check`]. It declares the destinations if they differ, or leaves
    /// that to the relay through [`OpenedStore::options`]. The relay calls it for each wake, runs
    /// its guards, and ends the wake with [`Store::close`].
    ///
    /// Leave a destination with [`Start::End`](outbox_core::Start::End) to the relay, which starts
    /// it at the same time in all stores. Otherwise it skips a later store's first messages.
    ///
    /// # Errors
    /// If the store cannot be used. It must then have no connection.
    async fn open(&self) -> Result<OpenedStore, StoreError>;
}

/// A store that is awake.
#[non_exhaustive]
pub struct OpenedStore {
    /// The store.
    pub store: Arc<dyn Store>,
    /// A broker for each destination: see [`crate::SharedBroker`].
    pub brokers: BTreeMap<String, Arc<dyn Broker>>,
    /// See [`crate::Relay::with_checks`].
    pub checks: Option<Arc<dyn Checks>>,
    /// See [`crate::Relay::with_store_options`].
    pub options: StoreOptions,
}

impl std::fmt::Debug for OpenedStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenedStore").finish_non_exhaustive()
    }
}

impl OpenedStore {
    /// Returns a store with the built-in checks and the default options.
    pub fn new(store: Arc<dyn Store>, brokers: BTreeMap<String, Arc<dyn Broker>>) -> Self {
        Self {
            store,
            brokers,
            checks: None,
            options: StoreOptions::default(),
        }
    }
}

/// Options of a [`crate::MultiStoreRelay`]. Start from the default, and assign fields.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MultiStoreOptions {
    /// The longest time between two visits of a store, and so the longest wait of its first
    /// message. Default 28 s.
    pub visit_interval: Duration,
    /// Few stores are visited more often than that: this many times a second together, and each at
    /// most once a second. Of many stores, visits beyond this rate are skipped while a store
    /// [is unchanged](StoreSource::is_unchanged). Default 4. With 0, only `visit_interval` applies.
    pub visits_per_second: u32,
    /// A store becomes dormant after this long without a message. Default 10 s.
    pub idle_after: Duration,
    /// A busy store keeps its slot for at least this long while others wait. Default 2 s.
    pub time_slice: Duration,
    /// The most stores of one server that are awake. Default 11.
    pub awake_per_server: usize,
    /// The most stores that are awake. Default 128.
    pub awake_max: usize,
    /// The most visits to one server in progress, besides one for finding other relays. Default 4.
    pub visits_per_server: usize,
    /// For each store: see [`crate::Relay::with_max_size`]. Default `None`.
    pub max_bytes: Option<u64>,
}

impl Default for MultiStoreOptions {
    fn default() -> Self {
        Self {
            visit_interval: Duration::from_secs(28),
            visits_per_second: 4,
            idle_after: Duration::from_secs(10),
            time_slice: Duration::from_secs(2),
            awake_per_server: 11,
            awake_max: 128,
            visits_per_server: 4,
            max_bytes: None,
        }
    }
}

impl MultiStoreOptions {
    pub(super) fn check(&self) -> Result<(), RelayError> {
        let reject = |field, value: String, rule| Err(RelayError::Option { field, value, rule });
        let intervals = Duration::from_millis(100)..=Duration::from_hours(24);
        if !intervals.contains(&self.visit_interval) {
            let value = format!("{:?}", self.visit_interval);
            return reject("visit_interval", value, "it must be 100 ms to 24 h");
        }
        for (field, count) in [
            ("awake_per_server", self.awake_per_server),
            ("awake_max", self.awake_max),
            ("visits_per_server", self.visits_per_server),
        ] {
            if !(1..=65_536).contains(&count) {
                return reject(field, count.to_string(), "it must be 1 to 65,536");
            }
        }
        Ok(())
    }
}
