//! What the workers of all stores share.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use outbox_core::{StoreError, Visit};
use tokio::time::Instant;
use uuid::Uuid;

use super::members::Members;
use super::server::Server;
use super::set::{StoreHandle, StoreSet, lock};
use super::slots::Slots;
use super::source::{MultiStoreOptions, OpenedStore};
use super::starts::Starts;
use crate::leadership::scope::Scope;
use crate::leadership::store_relay::StoreRelay;
use crate::monitoring::telemetry;
use crate::options::{RelayOptions, StoreOptions};
use crate::runtime::timeout::bounded_by;

/// A visit's record is valid for this many intervals. After that, another relay serves the store.
const VALID_INTERVALS: u32 = 3;

/// An unchanged store is still visited once in this many intervals. Its record is valid for as
/// long.
const SKIPPED_MAX: u32 = 10;

/// However few the stores are, each regular visit costs a connection.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The timeout of a visit. A store that hangs keeps one of its server's few visits for this long.
const VISIT_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) struct Shared {
    pub options: RelayOptions,
    pub many: MultiStoreOptions,
    pub stores: StoreSet,
    /// That of the process.
    pub scope: Scope,
    pub members: Members,
    /// They bound the memory of the process.
    pub slots: Slots,
    pub starts: Starts,
    pub began: Instant,
    /// Tells this process from others of its name.
    pub process: Uuid,
    servers: Mutex<BTreeMap<String, Weak<Server>>>,
}

impl Shared {
    pub fn new(
        options: RelayOptions,
        many: MultiStoreOptions,
        stores: StoreSet,
        scope: Scope,
    ) -> Self {
        Self {
            members: Members::new(&options.instance),
            slots: Slots::new(many.awake_max),
            starts: Starts::new(stores.sources(), options.clock.now()),
            began: Instant::now(),
            process: Uuid::now_v7(),
            servers: Mutex::default(),
            options,
            many,
            stores,
            scope,
        }
    }

    /// Returns the relay of a store that has been opened.
    pub fn relay(&self, store: &StoreHandle, opened: OpenedStore) -> StoreRelay {
        if let Some(meeting) = self.members.meeting() {
            store.membership.meet(meeting);
        }
        StoreRelay {
            bell: store.bell.clone(),
            store_options: StoreOptions {
                name: Some(store.name.to_string()),
                ..opened.options
            },
            checks: opened.checks,
            max_bytes: self.many.max_bytes,
            membership: store.membership.clone(),
            ..StoreRelay::new(opened.store, opened.brokers, self.options.clone())
        }
    }

    /// Returns the server of that name. It ends with its last store.
    pub fn server(&self, name: &str) -> Arc<Server> {
        let mut servers = lock(&self.servers);
        if let Some(server) = servers.get(name).and_then(Weak::upgrade) {
            return server;
        }
        let server = Arc::new(Server::new(name, self));
        servers.retain(|_, server| server.strong_count() > 0);
        servers.insert(name.to_owned(), Arc::downgrade(&server));
        server
    }

    /// Returns the time between an owner's regular visits of a store.
    pub fn interval(&self) -> Duration {
        let interval = self.round().unwrap_or(Duration::MAX).max(INTERVAL_MIN);
        interval.min(self.many.visit_interval)
    }

    /// Returns how long visiting every store takes at `visits_per_second`.
    fn round(&self) -> Option<Duration> {
        let stores = u64::try_from(self.stores.sources().len()).unwrap_or(u64::MAX);
        Duration::from_secs(stores).checked_div(self.many.visits_per_second)
    }

    /// Returns the longest time between two visits of `store` while it is unchanged, if visits are
    /// skipped. Few stores do not need that, and their records expire sooner without it.
    pub fn skipping(&self, store: &StoreHandle) -> Option<Duration> {
        let interval = self.many.visit_interval;
        let round = self.round().filter(|_| store.source.has_change_counter())?;
        (round >= interval * 2).then(|| round.min(interval * SKIPPED_MAX))
    }

    /// Asks the store's server whether a visit can be skipped.
    pub async fn is_unchanged(&self, store: &StoreHandle) -> bool {
        let _permits = store.server.admit(false).await;
        let asked = tokio::time::timeout(VISIT_TIMEOUT, store.source.is_unchanged());
        asked.await.unwrap_or(false)
    }

    /// Returns how long the record of an ordinary visit is valid.
    pub fn validity(&self) -> Duration {
        (self.many.visit_interval * VALID_INTERVALS).max(self.options.lease_ttl)
    }

    /// Visits a store when its server has room.
    pub async fn visit(
        &self,
        store: &StoreHandle,
        valid_for: Duration,
    ) -> Result<Visit, StoreError> {
        let is_failing = store.shown().is_failing;
        let _permits = store.server.admit(is_failing).await;
        self.visit_now(store, valid_for, VISIT_TIMEOUT).await
    }

    pub async fn visit_now(
        &self,
        store: &StoreHandle,
        valid_for: Duration,
        timeout: Duration,
    ) -> Result<Visit, StoreError> {
        store.visits.fetch_add(1, Ordering::SeqCst);
        let visit = store.source.visit(&self.options.instance, valid_for);
        let visit = bounded_by(timeout, "visit", visit).await;
        self.starts.note(&store.name, &visit);
        let result = if visit.is_ok() { "ok" } else { "failed" };
        metrics::counter!(telemetry::VISITS, "result" => result).increment(1);
        // Any response shows that the server is up, even a rejection.
        if !matches!(visit, Err(StoreError::Outage(_))) {
            store.server.responded();
        }
        visit
    }
}
