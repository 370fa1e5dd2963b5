//! The gauges of one store. A relay for many stores exports their sums or maxima instead.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use metrics::Gauge;
use metrics::atomics::AtomicU64;
use tokio::time::Instant;

use super::telemetry;

/// A gauge's name, and the name and value of its label.
pub(crate) type Series = (&'static str, Option<(&'static str, Arc<str>)>);

#[derive(Debug, Default)]
struct Values {
    all: BTreeMap<Series, Arc<AtomicU64>>,
    surveyed_at: Option<Instant>,
}

/// Cheap to clone. The default passes every gauge to the recorder.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gauges(Option<Arc<Mutex<Values>>>);

impl Gauges {
    /// Returns gauges that only [`Gauges::values`] reads.
    pub fn private() -> Self {
        Self(Some(Arc::default()))
    }

    pub fn get(&self, name: &'static str, label: Option<(&'static str, &str)>) -> Gauge {
        let series = (name, label.map(|(label, value)| (label, value.into())));
        match self.lock() {
            Some(mut values) => Gauge::from_arc(values.all.entry(series).or_default().clone()),
            None => exported(&series),
        }
    }

    pub fn of_destination(&self, name: &'static str, destination: &str) -> Gauge {
        self.get(name, Some(("destination", destination)))
    }

    /// Records that the gauges of waiting messages were just set.
    pub fn surveyed(&self) {
        if let Some(mut values) = self.lock() {
            values.surveyed_at = Some(Instant::now());
        }
    }

    /// Calls `read` with each private gauge. A dormant store is not surveyed, but its oldest
    /// waiting message gets older.
    pub fn values(&self, mut read: impl FnMut(&Series, f64)) {
        let Some(values) = self.lock() else { return };
        let since = values.surveyed_at.map(|at| at.elapsed().as_secs_f64());
        for (series, value) in &values.all {
            let value = f64::from_bits(value.load(Ordering::Relaxed));
            let ages = series.0 == telemetry::BACKLOG_AGE && value > 0.0;
            read(series, value + since.filter(|_| ages).unwrap_or(0.0));
        }
    }

    /// Sets each private gauge to what it is without a store.
    pub fn reset(&self) {
        for (series, value) in self.lock().iter().flat_map(|values| &values.all) {
            value.store(neutral(series).to_bits(), Ordering::Relaxed);
        }
    }

    fn lock(&self) -> Option<MutexGuard<'_, Values>> {
        let values = self.0.as_ref()?;
        Some(values.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Returns the value of a gauge for no store at all.
pub(crate) fn neutral((name, _): &Series) -> f64 {
    f64::from(telemetry::EXACTNESS.contains(name))
}

/// Returns the recorder's gauge.
pub(crate) fn exported((name, label): &Series) -> Gauge {
    match label {
        Some((label, value)) => metrics::gauge!(*name, *label => value.to_string()),
        None => metrics::gauge!(*name),
    }
}
