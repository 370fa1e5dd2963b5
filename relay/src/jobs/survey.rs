//! Gauges that are read from the store: each destination's backlog, its age, and its dead messages.

use std::collections::BTreeSet;

use outbox_core::{Figure, Store, Tally};

use crate::leadership::scope::Scope;
use crate::monitoring::telemetry;
use crate::runtime::timeout::bounded_by;
use crate::{limits, logger};

/// Sets the gauges of the destinations that this relay leads, and of those without a leader. A
/// paused destination has a backlog too, which no other relay would report. The gauges of another
/// relay's destinations are 0 here.
///
/// Returns the tallies of all destinations, or `None` if the store could not be read.
pub(crate) async fn measure(
    store: &dyn Store,
    scope: &Scope,
    shown: &mut BTreeSet<String>,
) -> Option<Vec<Tally>> {
    let asked = bounded_by(limits::STORE_CALL_MAX, "measure", store.tallies());
    let tallies = match asked.await {
        Ok(tallies) => tallies,
        Err(error) => {
            tracing::debug!(target: logger::SURVEY, %error, "failed to read the backlog");
            return None;
        }
    };
    let led = scope.health.led();
    for tally in &tallies {
        let name = &tally.destination;
        if led.contains_key(name) || tally.owner.is_none() {
            shown.insert(name.clone());
            show(scope, tally);
        } else if shown.remove(name) {
            show(scope, &Tally::new(name));
        }
    }
    scope.gauges.surveyed();
    Some(tallies)
}

fn show(scope: &Scope, tally: &Tally) {
    let age = |seconds: Option<f64>| seconds.unwrap_or(0.0);
    let is_dead_exact = tally.get(Figure::Dead).is_exact;
    for (name, value) in [
        (telemetry::BACKLOG, tally.waiting as f64),
        (telemetry::BACKLOG_EXACT, f64::from(tally.waiting_exact)),
        (telemetry::BACKLOG_AGE, age(tally.oldest_waiting_seconds)),
        (telemetry::PENDING, tally.pending as f64),
        (telemetry::OLDEST, age(tally.oldest_pending_seconds)),
        (telemetry::DEAD_NOW, tally.dead as f64),
        (telemetry::DEAD_EXACT, f64::from(is_dead_exact)),
    ] {
        let gauge = scope.gauges.of_destination(name, &tally.destination);
        gauge.set(value);
    }
}
