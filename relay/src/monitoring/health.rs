//! The state behind `/livez` and `/readyz`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The state of a destination that this relay leads.
pub(crate) use outbox_core::LeadState as Led;
use outbox_core::{Clock, ConsumerStatus};
use serde::Serialize;
use tokio::time::Instant;

use crate::monitoring::http::Monitored;
use crate::runtime::wake_up::Bell;

/// The relay's health, which all its parts update. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Health(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// When the supervisor's loop last ran, on the boot clock.
    turned: Option<Duration>,
    /// When a heartbeat last succeeded.
    beat: Option<Duration>,
    led: BTreeMap<String, Led>,
    /// Messages that each lead has sent.
    sent: BTreeMap<String, Arc<AtomicU64>>,
    /// When a lead last ended while it was delivering, by destination.
    delivered_at: BTreeMap<String, Instant>,
    is_coordinator: bool,
    /// It leads nothing, and is not the coordinator.
    is_standby: bool,
    /// Another relay is alive.
    has_peers: bool,
    consumers: Vec<ConsumerStatus>,
}

/// The relay as `/livez` and `/readyz` see it.
pub(crate) struct Watched {
    pub health: Health,
    pub clock: Arc<dyn Clock>,
    /// The checks fail when the store or the loop has been silent for this long.
    pub silence_max: Duration,
    pub bell: Bell,
}

impl Monitored for Watched {
    fn is_live(&self) -> bool {
        self.health.live(self.clock.boot(), self.silence_max)
    }

    /// Ready if the store responds, and every destination led here can deliver.
    fn readiness(&self) -> (bool, serde_json::Value) {
        let answer = self.health.readiness(self.clock.boot(), self.silence_max);
        (answer.ready, serde_json::json!(answer))
    }

    fn ring(&self) -> bool {
        self.bell.ring();
        true
    }
}

/// The response of `/readyz`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Readiness {
    /// Whether everything this relay leads can be sent.
    pub ready: bool,
    /// Whether the store has responded recently.
    pub store: bool,
    /// Destinations that this relay leads or that stopped here.
    pub destinations: BTreeMap<String, Led>,
}

impl Health {
    pub(crate) fn turned(&self, now: Duration) {
        self.lock().turned = Some(now);
    }

    pub(crate) fn beat(&self, now: Duration) {
        self.lock().beat = Some(now);
    }

    pub(crate) fn set(&self, destination: &str, led: Led) {
        self.lock().led.insert(destination.to_owned(), led);
    }

    pub(crate) fn clear(&self, destination: &str) {
        let mut state = self.lock();
        let was_running = state.led.remove(destination) == Some(Led::Running);
        let sent = state.sent.remove(destination);
        // What a lead has sent before an outage says nothing about the outage's end.
        if was_running && sent.is_some_and(|n| n.load(Ordering::Relaxed) > 0) {
            (state.delivered_at).insert(destination.to_owned(), Instant::now());
        }
    }

    /// Returns when a lead last ended while it was delivering, by destination.
    pub(crate) fn delivered_at(&self) -> BTreeMap<String, Instant> {
        self.lock().delivered_at.clone()
    }

    /// Registers a new lead, which counts its sent messages in `total`.
    pub(crate) fn counts(&self, destination: &str, total: Arc<AtomicU64>) {
        self.lock().sent.insert(destination.to_owned(), total);
    }

    /// Every destination led here, or that stopped here, with how many messages it has sent.
    pub(crate) fn led(&self) -> BTreeMap<String, (Led, u64)> {
        let state = self.lock();
        let sent = |name| {
            state
                .sent
                .get(name)
                .map_or(0, |n| n.load(Ordering::Relaxed))
        };
        let led = state.led.iter();
        led.map(|(name, led)| (name.clone(), (led.clone(), sent(name))))
            .collect()
    }

    /// Whether `destination` is led here, or has stopped here.
    pub(crate) fn leads(&self, destination: &str) -> bool {
        self.lock().led.contains_key(destination)
    }

    /// Returns how many messages this relay's current leads have sent.
    pub(crate) fn sent(&self) -> u64 {
        let state = self.lock();
        state.sent.values().map(|n| n.load(Ordering::Relaxed)).sum()
    }

    pub(crate) fn set_coordinator(&self, is_coordinator: bool) {
        self.lock().is_coordinator = is_coordinator;
    }

    /// Returns whether this relay runs the jobs that only one relay needs to run.
    pub(crate) fn is_coordinator(&self) -> bool {
        self.lock().is_coordinator
    }

    pub(crate) fn set_standby(&self, is_standby: bool) {
        self.lock().is_standby = is_standby;
    }

    /// Returns whether other relays do all the work, so that this one should spare the store.
    pub(crate) fn is_standby(&self) -> bool {
        self.lock().is_standby
    }

    pub(crate) fn set_peers(&self, has_peers: bool) {
        self.lock().has_peers = has_peers;
    }

    /// Returns whether another relay is alive, and could take a lease over.
    pub(crate) fn has_peers(&self) -> bool {
        self.lock().has_peers
    }

    /// Returns the cause of the destination's outage, if it has one.
    pub(crate) fn outage_of(&self, destination: &str) -> Option<String> {
        match self.lock().led.get(destination)? {
            Led::Outage { text } => Some(text.clone()),
            _ => None,
        }
    }

    /// Records the lag of the consumers that this relay watches.
    pub(crate) fn consumers(&self, found: Vec<ConsumerStatus>) {
        self.lock().consumers = found;
    }

    pub(crate) fn watched(&self) -> Vec<ConsumerStatus> {
        self.lock().consumers.clone()
    }

    /// Returns whether a heartbeat has succeeded within `time`.
    pub(crate) fn has_recent_heartbeat(&self, now: Duration, time: Duration) -> bool {
        within(self.lock().beat, now, time)
    }

    /// Returns whether the supervisor's loop has run within `ttl`.
    pub(crate) fn live(&self, now: Duration, ttl: Duration) -> bool {
        within(self.lock().turned, now, ttl)
    }

    pub(crate) fn readiness(&self, now: Duration, ttl: Duration) -> Readiness {
        let state = self.lock();
        let store = within(state.beat, now, ttl);
        let flows = state.led.values().all(|led| *led == Led::Running);
        Readiness {
            ready: store && flows,
            store,
            destinations: state.led.clone(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // The state is plain data: a panic elsewhere leaves nothing half-done in it.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn within(at: Option<Duration>, now: Duration, ttl: Duration) -> bool {
    at.is_some_and(|at| now.saturating_sub(at) < ttl)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lead_that_ends_in_an_outage_has_not_delivered() {
        let (health, text) = (Health::default(), "down".to_owned());
        for (name, led) in [("up", Led::Running), ("down", Led::Outage { text })] {
            health.counts(name, Arc::new(AtomicU64::new(1)));
            health.set(name, led);
            health.clear(name);
        }
        assert_eq!(Vec::from_iter(health.delivered_at().into_keys()), ["up"]);
    }

    const TTL: Duration = Duration::from_secs(5);

    #[test]
    fn a_destination_in_outage_is_not_ready_and_says_why() {
        let (health, now) = (Health::default(), Duration::from_secs(100));
        assert!(!health.readiness(now, TTL).ready, "no beat yet");
        health.beat(now);
        assert!(health.readiness(now, TTL).ready);
        let text = "refused".to_owned();
        health.set("orders", Led::Outage { text });
        let answer = health.readiness(now, TTL);
        assert!(!answer.ready && answer.store);
        let json = serde_json::to_string(&answer).expect("plain data");
        assert!(json.contains(r#""orders":{"state":"outage","text":"refused"}"#));
        health.set("orders", Led::Running);
        assert!(health.readiness(now, TTL).ready);
        assert!(
            !health.readiness(now + TTL, TTL).ready,
            "the store fell silent"
        );
    }
}
