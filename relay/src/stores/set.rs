//! The stores of a relay, and what other tasks see of each.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tokio::time::Instant;
use uuid::Uuid;

use super::server::Server;
use super::source::StoreSource;
use crate::leadership::membership::Membership;
use crate::monitoring::gauges::Gauges;
use crate::runtime::wake_up::Bell;

pub(super) type Sources = BTreeMap<String, Arc<dyn StoreSource>>;

/// A handle to the stores of a [`crate::MultiStoreRelay`]. Clones refer to the same relay.
#[derive(Clone, Default)]
pub struct StoreSet(Arc<Inner>);

#[derive(Default)]
struct Inner {
    sources: Mutex<Arc<Sources>>,
    problem: Mutex<Option<String>>,
    changed: Notify,
    handles: Mutex<BTreeMap<Arc<str>, Arc<StoreHandle>>>,
}

impl StoreSet {
    /// Replaces all stores. Their names must pass [`outbox_core::check_store_name`].
    ///
    /// - A store with the same `Arc` as before is not interrupted.
    /// - A store with another one finishes its in-flight messages, and is visited at once.
    /// - A store that is missing finishes its in-flight messages, and its alerts are resolved.
    pub fn replace(&self, stores: BTreeMap<String, Arc<dyn StoreSource>>) {
        *lock(&self.0.sources) = Arc::new(stores);
        self.0.changed.notify_one();
    }

    /// Fires an alert that the stores may be incomplete, or resolves it with `None`.
    pub fn set_problem(&self, problem: Option<String>) {
        *lock(&self.0.problem) = problem;
        self.0.changed.notify_one();
    }

    /// Reports that a message was committed in `store`. This relay delivers it, even if the store
    /// has another owner. Returns whether it has that store.
    pub fn ring(&self, store: &str) -> bool {
        if let Some(handles) = lock(&self.0.handles).get(store) {
            handles.ring();
        }
        self.sources().contains_key(store)
    }

    pub(super) fn sources(&self) -> Arc<Sources> {
        lock(&self.0.sources).clone()
    }

    pub(super) fn problem(&self) -> Option<String> {
        lock(&self.0.problem).clone()
    }

    /// Resolves after a change. Cancel-safe.
    pub(super) async fn changed(&self) {
        self.0.changed.notified().await;
    }

    /// Returns the stores that have a worker.
    pub(super) fn handles(&self) -> Vec<Arc<StoreHandle>> {
        lock(&self.0.handles).values().cloned().collect()
    }

    pub(super) fn show(&self, name: &Arc<str>, handles: Option<Arc<StoreHandle>>) {
        let mut all = lock(&self.0.handles);
        match handles {
            Some(handles) => all.insert(name.clone(), handles),
            None => all.remove(name),
        };
    }
}

impl fmt::Debug for StoreSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.sources().keys()).finish()
    }
}

/// What a store's worker is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum WakeState {
    #[default]
    Dormant,
    /// It waits for a slot.
    Waiting,
    Awake,
}

/// The state of a store, as its worker last set it.
#[derive(Clone, Debug, Default)]
pub(super) struct StoreStatus {
    pub wake_state: WakeState,
    /// This relay is responsible for it.
    pub is_served: bool,
    /// Its last visit or wake has failed.
    pub is_failing: bool,
    /// A destination needs an operator.
    pub is_stopped: bool,
    /// Since when it has waited for a slot with work.
    pub waits_since: Option<Instant>,
}

/// One store that has a worker.
pub(super) struct StoreHandle {
    pub name: Arc<str>,
    pub source: Arc<dyn StoreSource>,
    pub server: Arc<Server>,
    pub gauges: Gauges,
    pub sent: AtomicU64,
    /// Visits that have begun, including those as an anchor.
    pub visits: AtomicU64,
    /// Wakes its leads.
    pub bell: Bell,
    /// Asks for a visit now.
    pub nudge: Notify,
    pub membership: Arc<Membership>,
    /// It has passed the guards.
    pub is_guarded: AtomicBool,
    is_rung: AtomicBool,
    shown: Mutex<StoreStatus>,
}

impl StoreHandle {
    pub fn new(
        name: Arc<str>,
        source: Arc<dyn StoreSource>,
        server: Arc<Server>,
        (gauges, process): (Gauges, Uuid),
    ) -> Self {
        Self {
            name,
            source,
            server,
            gauges,
            sent: AtomicU64::new(0),
            visits: AtomicU64::new(0),
            bell: Bell::default(),
            nudge: Notify::new(),
            membership: Arc::new(Membership::new(process)),
            is_guarded: AtomicBool::new(false),
            is_rung: AtomicBool::new(false),
            shown: Mutex::default(),
        }
    }

    pub fn ring(&self) {
        self.is_rung.store(true, Ordering::SeqCst);
        self.bell.ring();
        self.nudge.notify_one();
    }

    /// Returns whether a wake-up notification has arrived since the last call.
    pub fn take_wake_up(&self) -> bool {
        self.is_rung.swap(false, Ordering::SeqCst)
    }

    pub fn shown(&self) -> MutexGuard<'_, StoreStatus> {
        lock(&self.shown)
    }
}

/// The guarded values are plain data: a panic elsewhere leaves nothing half-done in them.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
