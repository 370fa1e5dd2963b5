//! The checks of delivery for a store that a relay [visits](crate::visits). They replace those that
//! expect a heartbeat and a leader.

use std::time::Duration;

use outbox_core::store_rules::{destinations_finding, finding};
use outbox_core::{
    DestinationStatus, Finding, Served, Severity, Status, Tally, Visitor, relays_finding_with,
    standstill_finding_with,
};

use crate::text::duration;

/// A message is never overdue sooner, however frequent the visits are.
const OVERDUE_MIN: Duration = Duration::from_secs(60);

pub(super) fn relays(status: &Status, tallies: &[Tally], visitor: Option<&Visitor>) -> Finding {
    let is_idle = status.relays.iter().all(|relay| !relay.alive);
    let Some(Visitor { instance, age, .. }) = visitor.filter(|_| is_idle) else {
        return relays_finding_with(status, tallies);
    };
    if status.destinations.is_empty() && status.last_seq > 0 {
        let text = format!(
            "relay {instance} visits the store, but has declared no destination in it, so nothing \
             is delivered"
        );
        let hint = "check that relay's log output for this store".to_owned();
        return finding("relays", &text, Some((Severity::Error, hint)));
    }
    let ago = duration(age.as_secs_f64());
    let text = format!("the store is idle, and relay {instance} visited it {ago} ago");
    finding("relays", &text, None)
}

pub(super) fn standstill(
    d: &DestinationStatus,
    tally: &Tally,
    status: &Status,
    visitor: Option<&Visitor>,
) -> Option<Finding> {
    let Some(visitor) = visitor.filter(|_| !d.paused && d.lead.is_none()) else {
        return standstill_finding_with(d, tally, status);
    };
    let overdue = visitor.valid_for.max(OVERDUE_MIN).as_secs_f64();
    // Retrying and parked messages do not keep a store awake.
    d.oldest_pending_seconds.filter(|age| *age >= overdue)?;
    let text = format!(
        "destination {:?} has {} waiting, the oldest for {}: relay {} visits the store, but does \
         not lead this destination",
        d.name,
        tally.count().of("message"),
        duration(tally.oldest_waiting_seconds?),
        visitor.instance
    );
    let hint = "check that relay's log output for this store, and that its configuration has this \
         destination";
    let problem = (Severity::Error, hint.to_owned());
    Some(finding("waiting", &text, Some(problem)))
}

/// Reports a destination that the relay left out when it last served the store. The time since
/// then does not count, because no destination of an idle store has a leader.
pub(super) fn destinations(served: &[Served], status: &Status) -> Finding {
    let active = served.iter().filter(|d| !d.paused);
    let store_idle = active.map(|d| d.idle_seconds.unwrap_or(0.0));
    let store_idle = store_idle.reduce(f64::min).unwrap_or(0.0);
    let mut served = served.to_vec();
    for one in &mut served {
        let mut all = status.destinations.iter();
        let lags = all.any(|d| d.name == one.name && d.cursor < status.last_seq);
        let idle = one.idle_seconds.filter(|_| lags);
        one.idle_seconds = idle.map(|seconds| seconds - store_idle);
    }
    destinations_finding(&served)
}
