//! What `/livez`, `/readyz`, `/metrics` and `/ring` show of many stores.
//!
//! The relay's metrics keep their labels, and cover all stores together. Only five series have a
//! `store` label. They are rendered for each scrape, so that they end with their store.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use outbox_core::Clock;
use serde_json::{Value, json};

use super::set::{StoreHandle, StoreSet, StoreStatus, WakeState, lock};
use crate::monitoring::gauges::{Series, exported, neutral};
use crate::monitoring::health::Health;
use crate::monitoring::http::Monitored;
use crate::monitoring::telemetry;
use crate::options::RelayOptions;

const STATES: [&str; 5] = ["awake", "dormant", "waiting", "failing", "elsewhere"];

/// Gauges whose highest value is exported. The others are summed up.
const MAXIMA: [&str; 8] = [
    telemetry::RECONCILED,
    telemetry::BACKLOG_AGE,
    telemetry::LAG,
    telemetry::GAP_AGE,
    telemetry::OLDEST,
    telemetry::OUTAGE,
    telemetry::LEADING,
    telemetry::CHECK_STATE,
];

/// The most failing stores that `/readyz` names.
const NAMED_MAX: usize = 20;

pub(super) struct Monitor {
    stores: StoreSet,
    health: Health,
    clock: Arc<dyn Clock>,
    timeout: Duration,
    /// Every series that was exported, so that one without a store returns to 0.
    totals: Mutex<BTreeMap<Series, f64>>,
}

fn state(shown: &StoreStatus) -> &'static str {
    match shown.wake_state {
        WakeState::Dormant if !shown.is_served => "elsewhere",
        _ if shown.is_failing || shown.is_stopped => "failing",
        WakeState::Dormant => "dormant",
        WakeState::Waiting => "waiting",
        WakeState::Awake => "awake",
    }
}

fn counts(stores: &[Arc<StoreHandle>]) -> BTreeMap<&'static str, u32> {
    let mut counts: BTreeMap<_, _> = STATES.into_iter().map(|state| (state, 0)).collect();
    for store in stores {
        *counts.entry(state(&store.shown())).or_default() += 1;
    }
    counts
}

impl Monitor {
    pub fn new(options: &RelayOptions, health: &Health, stores: &StoreSet) -> Self {
        Self {
            stores: stores.clone(),
            health: health.clone(),
            clock: options.clock.clone(),
            timeout: options.lease_ttl * 3,
            totals: Mutex::default(),
        }
    }

    /// Sets the recorder's gauges from those of the stores.
    pub fn export(&self) {
        let (stores, mut totals) = (self.stores.handles(), lock(&self.totals));
        for (series, total) in totals.iter_mut() {
            *total = neutral(series);
        }
        for store in &stores {
            store.gauges.values(|series, value| {
                // The cursors of different stores have no sum.
                if series.0 != telemetry::CURSOR {
                    let total = totals.entry(series.clone()).or_insert(neutral(series));
                    *total = match series.0 {
                        name if MAXIMA.contains(&name) => total.max(value),
                        name if telemetry::EXACTNESS.contains(&name) => total.min(value),
                        _ => *total + value,
                    };
                }
            });
        }
        for (series, total) in &*totals {
            exported(series).set(*total);
        }
        for (state, count) in counts(&stores) {
            metrics::gauge!(telemetry::STORES, "state" => state).set(count);
        }
        metrics::counter!(telemetry::WAKES).increment(0);
        for result in ["ok", "failed"] {
            metrics::counter!(telemetry::VISITS, "result" => result).increment(0);
        }
    }
}

fn record(store: &StoreHandle) {
    let shown = store.shown().clone();
    if state(&shown) == "elsewhere" {
        return;
    }
    let waited = shown.waits_since.map(|since| since.elapsed().as_secs_f64());
    let (mut oldest, mut dead) = (waited.unwrap_or(0.0), 0.0);
    let mut oldest_waiting = oldest;
    store.gauges.values(|(name, _), value| match *name {
        telemetry::OLDEST | telemetry::LAG => oldest = oldest.max(value),
        telemetry::BACKLOG_AGE => oldest_waiting = oldest_waiting.max(value),
        telemetry::DEAD_NOW => dead += value,
        _ => {}
    });
    let labels = [("store", store.name.to_string())];
    metrics::gauge!(telemetry::STORE_FAILING, &labels).set(f64::from(state(&shown) == "failing"));
    metrics::gauge!(telemetry::STORE_OLDEST, &labels).set(oldest);
    metrics::gauge!(telemetry::STORE_BACKLOG_AGE, &labels).set(oldest_waiting);
    metrics::gauge!(telemetry::STORE_DEAD, &labels).set(dead);
    metrics::counter!(telemetry::STORE_SENT, &labels).absolute(store.sent.load(Ordering::Relaxed));
}

impl Monitored for Monitor {
    fn is_live(&self) -> bool {
        self.health.live(self.clock.boot(), self.timeout)
    }

    /// Ready while any store responds. A broken tenant must not take the relay out of service.
    fn readiness(&self) -> (bool, Value) {
        let stores = self.stores.handles();
        let responds = |store: &Arc<StoreHandle>| {
            let is_failing = store.shown().is_failing;
            !is_failing && store.server.is_up()
        };
        // The first deployment has no tenant yet.
        let ready = stores.is_empty() || stores.iter().any(responds);
        let failing = stores.iter().filter(|s| state(&s.shown()) == "failing");
        let failing: Vec<&str> = failing.map(|s| &*s.name).take(NAMED_MAX).collect();
        let counts = counts(&stores);
        (
            ready,
            json!({ "ready": ready, "stores": counts, "failing": failing }),
        )
    }

    fn ring_store(&self, store: &str) -> bool {
        self.stores.ring(store)
    }

    fn metrics(&self) -> String {
        self.export();
        let recorder = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || {
            telemetry::describe();
            self.stores.handles().iter().for_each(|store| record(store));
        });
        recorder.handle().render()
    }
}
