//! What a relay is given so that it can be measured from outside: a clock, a recorder of its
//! gauges, and payloads that count themselves.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use outbox_core::{Clock, Pending};

use crate::memory::TestClock;
use crate::plan::{Millis, route_of};
use crate::trace::{Gauges, Weight};

/// A clock whose wall time can be set back.
pub struct WallClock {
    pub machine: TestClock,
    behind: AtomicU64,
}

impl WallClock {
    pub fn new(machine: TestClock) -> Arc<Self> {
        let behind = AtomicU64::new(0);
        Arc::new(Self { machine, behind })
    }

    pub fn set_back(&self, by: Millis) {
        self.behind.fetch_add(by, Ordering::SeqCst);
    }
}

impl Clock for WallClock {
    fn now(&self) -> DateTime<Utc> {
        self.machine.now() - Duration::from_millis(self.behind.load(Ordering::SeqCst))
    }

    fn boot(&self) -> Duration {
        self.machine.boot()
    }
}

/// One relay's gauges, by route and name.
#[derive(Default)]
pub struct Panel(Mutex<BTreeMap<usize, BTreeMap<String, Arc<AtomicU64>>>>);

impl Panel {
    pub fn read(&self, route: usize) -> Gauges {
        let routes = self.0.lock().expect("never poisoned");
        let read = |name| {
            let gauge = routes.get(&route).and_then(|gauges| gauges.get(name));
            gauge.map_or(0.0, |bits| f64::from_bits(bits.load(Ordering::SeqCst)))
        };
        Gauges {
            leading: read("outbox_relay_leading"),
            outage: read("outbox_relay_outage"),
            lag: read("outbox_relay_lag_seconds"),
            blocked_keys: read("outbox_relay_blocked_keys"),
        }
    }
}

impl Recorder for Panel {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        let Some(label) = key.labels().find(|label| label.key() == "destination") else {
            return Gauge::noop();
        };
        let mut routes = self.0.lock().expect("never poisoned");
        let gauges = routes.entry(route_of(label.value())).or_default();
        Gauge::from_arc(gauges.entry(key.name().to_owned()).or_default().clone())
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// Counts the messages whose payloads have not been dropped, and their bytes.
#[derive(Default)]
pub struct Scale(Arc<AtomicUsize>);

struct Counted {
    payload: Bytes,
    total: Arc<AtomicUsize>,
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.total.fetch_sub(self.payload.len(), Ordering::SeqCst);
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.payload
    }
}

impl Scale {
    /// Counts `messages` from now on, and returns the total.
    pub fn add<'a>(&self, messages: impl Iterator<Item = &'a mut Pending>) -> Weight {
        for message in messages {
            let (payload, total) = (std::mem::take(&mut message.payload), self.0.clone());
            total.fetch_add(payload.len(), Ordering::SeqCst);
            message.payload = Bytes::from_owner(Counted { payload, total });
        }
        Weight {
            messages: Arc::strong_count(&self.0) - 1,
            bytes: self.0.load(Ordering::SeqCst),
        }
    }
}
