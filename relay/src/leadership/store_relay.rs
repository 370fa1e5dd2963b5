//! What a relay has for one open store.

use std::sync::Arc;
use std::time::Duration;

use outbox_core::Store;
use outbox_core::fleet::{RelayConfig, Retention};
use outbox_operations::difference::Configured;
use uuid::Uuid;

use super::membership::Membership;
use crate::brokers::set::{BrokerSet, Brokers};
use crate::options::{Checks, Reconciling, RelayOptions, StoreOptions};
use crate::runtime::clock::StoreClock;
use crate::runtime::wake_up::Bell;

#[derive(Clone)]
pub(crate) struct StoreRelay {
    pub store: Arc<dyn Store>,
    pub brokers: BrokerSet,
    /// Their clock is `clock`.
    pub options: Arc<RelayOptions>,
    pub clock: Arc<StoreClock>,
    pub bell: Bell,
    pub poll_dormant: Duration,
    /// Only for the one store of a daemon, because each long poll occupies a connection.
    pub long_polls: bool,
    pub store_options: StoreOptions,
    /// Replaces the built-in checks.
    pub checks: Option<Arc<dyn Checks>>,
    pub max_bytes: Option<u64>,
    pub membership: Arc<Membership>,
}

impl StoreRelay {
    pub fn new(store: Arc<dyn Store>, brokers: Brokers, mut options: RelayOptions) -> Self {
        let clock = Arc::new(StoreClock::new(options.clock));
        options.clock = clock.clone();
        // Larger pages could leave more messages unsettled than a broker deduplicates.
        options.page.rows = options.page.rows.min(outbox_core::limits::PAGE_ROWS_MAX);
        Self {
            store,
            brokers: BrokerSet::new(brokers),
            options: Arc::new(options),
            clock,
            bell: Bell::default(),
            poll_dormant: Duration::ZERO,
            long_polls: false,
            store_options: StoreOptions::default(),
            checks: None,
            max_bytes: None,
            membership: Arc::new(Membership::new(Uuid::now_v7())),
        }
    }

    /// Makes `destinations` and `brokers` the configuration that this relay publishes.
    pub fn configure(&self, destinations: &[Configured], brokers: Brokers) {
        let store = self.store_options.name.as_deref();
        let named = |one: &Configured| (one.destination.name.clone(), one.settings(store));
        let mut config = RelayConfig {
            destinations: destinations.iter().map(named).collect(),
            retention: self.retention(),
            ..RelayConfig::default()
        };
        let others = brokers
            .keys()
            .filter(|name| !config.destinations.contains_key(*name));
        config.unchecked = others.cloned().collect();
        self.membership.configure(config, brokers);
    }

    /// Returns the history that this relay would keep; `None` if it runs no maintenance.
    pub fn retention(&self) -> Option<Retention> {
        Some(Retention {
            time: self.options.maintenance.as_ref()?.retention,
            max_bytes: self.max_bytes,
        })
    }

    /// Returns the scheduled reconciliations of this store.
    pub fn reconciling(&self) -> impl Iterator<Item = &Reconciling> {
        let own = &self.store_options.reconciling;
        self.options.reconciling.iter().chain(own)
    }
}
