//! What operators are told, grouped and rate-limited, and where it goes.
//!
//! Whoever sees something tells [`Alerts`], which never waits: states go through a queue, and things that happen in
//! crowds are summed up, so that none is left out of the count. A task groups what comes in
//! (`group`) and hands notices to each sink's own task, so that a slow webhook delays nobody.

mod command;
mod crowd;
mod delivery;
mod dispatcher;
mod group;
mod outages;
mod webhook;

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use outbox_core::{Alert, AlertKind, AlertOrigin, AlertState, FiringAlert};
use tokio::sync::{Notify, mpsc};

pub use command::CommandSink;
pub(crate) use dispatcher::Dispatcher;
use group::{Event, Key};
use outages::BrokerOutages;
pub use webhook::{InvalidWebhook, WebhookFormat, WebhookSink};

use crate::monitoring::telemetry;

/// Begins the subject of a check's alert. No destination's name can.
pub(crate) const SUBJECT_PREFIX: &str = "check:";

/// Firing alerts that a relay reports to the store.
const REPORTED_MAX: usize = 50;

/// A map that iterates in the same order in every run. Only operators choose its keys.
type RepeatableMap<K, V> = HashMap<K, V, BuildHasherDefault<DefaultHasher>>;

/// The end everybody holds. Cheap to clone; no call waits.
#[derive(Clone)]
pub(crate) struct Alerts {
    events: mpsc::Sender<Event>,
    counts: Arc<Counts>,
    firing: Arc<Firing>,
    outages: Arc<BrokerOutages>,
    cause: Cause,
    /// For one of many stores: its name, and the alerts of the process.
    store: Option<(Arc<str>, Arc<Alerts>)>,
}

/// Tells apart the alerts of one kind and destination.
type Cause = Option<Arc<str>>;

/// An alert of one store: its kind, destination and cause.
type Identity = (AlertKind, Option<String>, Cause);

/// What has happened since the dispatcher looked last: one sum for each kind and destination.
#[derive(Default)]
struct Counts {
    sums: Mutex<RepeatableMap<Key, Event>>,
    added: Notify,
}

impl Counts {
    fn take(&self) -> Vec<Event> {
        let mut sums = self.sums.lock().unwrap_or_else(PoisonError::into_inner);
        sums.drain().map(|(_, event)| event).collect()
    }
}

/// What fires now, so that "still so" and "still not so" cost nothing.
#[derive(Default)]
struct Firing {
    count: AtomicUsize,
    /// With the text that each began with.
    set: Mutex<RepeatableMap<Identity, String>>,
}

impl Firing {
    fn lock(&self) -> MutexGuard<'_, RepeatableMap<Identity, String>> {
        self.set.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Alerts {
    /// Returns a handle for the alerts that have `cause`: a short stable word or name.
    pub(crate) fn about(&self, cause: &str) -> Self {
        self.with_cause(Some(cause.into()))
    }

    fn with_cause(&self, cause: Cause) -> Self {
        Self {
            cause,
            ..self.clone()
        }
    }

    fn identity(&self, kind: AlertKind, destination: Option<&str>) -> Identity {
        (kind, destination.map(str::to_owned), self.cause.clone())
    }

    /// Returns the alerts of one of many stores.
    pub(crate) fn for_store(&self, name: &Arc<str>) -> Self {
        Self {
            firing: Arc::default(),
            store: Some((name.clone(), Arc::new(self.clone()))),
            ..self.clone()
        }
    }

    /// Fires the outage of a destination's broker. Many stores share one such alert, which ends
    /// with the outage of the last of them.
    pub(crate) fn fire_for_broker(&self, destination: &str, text: impl FnOnce() -> String) {
        let Some((store, process)) = &self.store else {
            return self.fire(AlertKind::Outage, Some(destination), text);
        };
        let outage = (destination.to_owned(), self.cause.clone());
        self.outages.add(outage, store);
        let process = process.with_cause(self.cause.clone());
        process.fire(AlertKind::Outage, Some(destination), text);
    }

    /// Returns the alerts of the process, if this store was the last to wait for a broker.
    fn ends_for_broker(&self, kind: AlertKind, destination: Option<&str>) -> Option<Self> {
        let (store, process) = self.store.as_ref().filter(|_| kind == AlertKind::Outage)?;
        let outage = (destination?.to_owned(), self.cause.clone());
        let was_last = self.outages.remove(&outage, store);
        was_last.then(|| process.with_cause(outage.1))
    }

    /// Returns the outages of brokers that this store waits for, if it is one of many.
    fn broker_outages(&self) -> Vec<Identity> {
        let outages = (self.store.iter()).flat_map(|(store, _)| self.outages.of(store));
        let identity = |(destination, cause)| (AlertKind::Outage, Some(destination), cause);
        outages.map(identity).collect()
    }

    /// Returns every alert of this store that is firing, alone or for its broker.
    fn all(&self) -> Vec<Identity> {
        let mut all = self.broker_outages();
        all.extend(self.firing.lock().keys().cloned());
        all
    }

    /// Returns whether an alert of this store is firing, alone or for its broker.
    pub(crate) fn is_any_firing(&self) -> bool {
        !self.all().is_empty()
    }

    /// Takes this store out of the outages of brokers.
    pub(crate) fn leave_brokers(&self) {
        for (kind, destination, _) in self.broker_outages() {
            self.leave(kind, destination.as_deref());
        }
    }

    /// Ends every alert of this store: resolves it with `text`, or leaves it to another relay.
    pub(crate) fn end_all(&self, text: Option<&str>) {
        for (kind, subject, cause) in self.all() {
            let alerts = self.with_cause(cause);
            match text {
                Some(text) => alerts.resolve(kind, subject.as_deref(), || text.to_owned()),
                None => alerts.leave_one(kind, subject.as_deref()),
            }
        }
    }

    /// A state began. Said once until it is resolved.
    pub(crate) fn fire(
        &self,
        kind: AlertKind,
        destination: Option<&str>,
        text: impl FnOnce() -> String,
    ) {
        let key = self.identity(kind, destination);
        if self.firing.lock().contains_key(&key) {
            return;
        }
        let text = text();
        let mut set = self.firing.lock();
        // Without room in the queue, it is said when it is next looked at.
        if !set.contains_key(&key) && self.send(kind, AlertState::Firing, destination, text.clone())
        {
            set.insert(key, text);
            self.firing.count.store(set.len(), Ordering::Relaxed);
        }
    }

    /// Like [`Alerts::fire`], and again whenever the text changes.
    pub(crate) fn fire_changed(&self, kind: AlertKind, destination: Option<&str>, text: String) {
        let key = self.identity(kind, destination);
        self.firing
            .lock()
            .retain(|k, old| *k != key || *old == text);
        self.fire(kind, destination, || text);
    }

    /// A state ended, if it had begun.
    pub(crate) fn resolve(
        &self,
        kind: AlertKind,
        destination: Option<&str>,
        text: impl Fn() -> String,
    ) {
        if let Some(process) = self.ends_for_broker(kind, destination) {
            process.resolve_own(kind, destination, &text);
        }
        self.resolve_own(kind, destination, &text);
    }

    fn resolve_own(&self, kind: AlertKind, destination: Option<&str>, text: &dyn Fn() -> String) {
        self.end(kind, destination, || {
            self.send(kind, AlertState::Resolved, destination, text())
        });
    }

    /// Leaves an alert to another relay, if it had begun. A handle without a cause leaves all causes.
    pub(crate) fn leave(&self, kind: AlertKind, destination: Option<&str>) {
        for (of, subject, cause) in self.all() {
            let is_meant = self.cause.is_none() || self.cause == cause;
            if is_meant && (of, subject.as_deref()) == (kind, destination) {
                self.with_cause(cause).leave_one(kind, destination);
            }
        }
    }

    fn leave_one(&self, kind: AlertKind, destination: Option<&str>) {
        if let Some(process) = self.ends_for_broker(kind, destination) {
            process.resolve_own(kind, destination, &|| {
                let name = destination.unwrap_or_default();
                format!("destination {name:?}: no store of this relay waits for the broker")
            });
        }
        self.end(kind, destination, || {
            let event = Event {
                left: true,
                ..self.event(kind, AlertState::Resolved, destination, String::new())
            };
            self.events.try_send(event).is_ok()
        });
    }

    /// Returns the firing alerts for the store. Those of checks are left out: a reader runs the
    /// checks itself, and would otherwise see a problem after it was fixed.
    pub(crate) fn firing(&self) -> Vec<FiringAlert> {
        let set = self.firing.lock();
        let is_check = |subject: &String| subject.starts_with(SUBJECT_PREFIX);
        let own = set
            .iter()
            .filter(|((_, subject, _), _)| !subject.as_ref().is_some_and(is_check));
        own.take(REPORTED_MAX)
            .map(|((kind, subject, cause), text)| {
                FiringAlert::new(*kind, subject.clone(), text.clone()).with_cause(cause.as_deref())
            })
            .collect()
    }

    /// Something happened `count` times; `text` is about the last of them.
    pub(crate) fn count(&self, kind: AlertKind, destination: &str, count: u64, text: String) {
        let mut sums = self
            .counts
            .sums
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let event = self.event(kind, AlertState::Firing, Some(destination), String::new());
        let sum = (sums.entry(event.key())).or_insert(Event { count: 0, ..event });
        sum.count = sum.count.saturating_add(count);
        sum.text = text;
        drop(sums);
        self.counts.added.notify_one();
    }

    fn event(
        &self,
        kind: AlertKind,
        state: AlertState,
        destination: Option<&str>,
        text: String,
    ) -> Event {
        Event {
            store: self.store.as_ref().map(|(name, _)| name.clone()),
            cause: self.cause.clone(),
            ..event(kind, state, destination, text)
        }
    }

    /// Ends a firing alert, unless `announce` finds no room in the queue.
    fn end(&self, kind: AlertKind, destination: Option<&str>, announce: impl FnOnce() -> bool) {
        if self.firing.count.load(Ordering::Relaxed) == 0 {
            return;
        }
        let (key, mut set) = (self.identity(kind, destination), self.firing.lock());
        if set.contains_key(&key) && announce() {
            set.remove(&key);
            self.firing.count.store(set.len(), Ordering::Relaxed);
        }
    }

    /// Answers whether there was room for it.
    fn send(
        &self,
        kind: AlertKind,
        state: AlertState,
        destination: Option<&str>,
        text: String,
    ) -> bool {
        let event = self.event(kind, state, destination, text);
        let taken = self.events.try_send(event).is_ok();
        if !taken {
            metrics::counter!(telemetry::ALERTS_DROPPED).increment(1);
        }
        taken
    }
}

/// Something that is so, or happened once.
fn event(kind: AlertKind, state: AlertState, destination: Option<&str>, text: String) -> Event {
    Event {
        kind,
        state,
        destination: destination.map(str::to_owned),
        store: None,
        cause: None,
        count: 1,
        text,
        waited: false,
        left: false,
    }
}

/// Exports the counter of each kind of alert at 0.
pub(crate) fn register_counters() {
    use AlertKind as Kind;
    for kind in [
        Kind::Dead,
        Kind::Outage,
        Kind::StuckGap,
        Kind::Lag,
        Kind::Unrouted,
        Kind::DefaultPartition,
        Kind::UnexpectedDuplicate,
        Kind::Losses,
        Kind::Unapplied,
        Kind::Undecided,
        Kind::Stopped,
    ] {
        let state = word(AlertState::Firing);
        metrics::counter!(telemetry::ALERTS, "kind" => word(kind), "state" => state).increment(0);
    }
}

/// Returns an alert as JSON, with the fields of its origin.
fn to_json(alert: &Alert, origin: &AlertOrigin) -> serde_json::Result<Vec<u8>> {
    #[derive(serde::Serialize)]
    struct Json<'a> {
        #[serde(flatten)]
        alert: &'a Alert,
        #[serde(flatten)]
        origin: &'a AlertOrigin,
    }
    serde_json::to_vec(&Json { alert, origin })
}

/// The word serde writes for a plain enum.
fn word(value: impl serde::Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(word)) => word,
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits;

    /// Room for one, and the other end.
    fn narrow() -> (Alerts, mpsc::Receiver<Event>) {
        let (events, inbox) = mpsc::channel(1);
        let alerts = Alerts {
            events,
            counts: Arc::default(),
            firing: Arc::default(),
            outages: Arc::default(),
            cause: None,
            store: None,
        };
        (alerts, inbox)
    }

    #[test]
    fn a_state_that_found_no_room_is_said_when_it_is_next_looked_at() {
        let (alerts, mut inbox) = narrow();
        let outage = || alerts.fire(AlertKind::Outage, Some("d"), || "it began".to_owned());
        let recovery = || alerts.resolve(AlertKind::Outage, Some("d"), || "it ended".to_owned());
        let mut said = || inbox.try_recv().ok().map(|event| event.text);
        let other = |name| alerts.fire(AlertKind::Lag, Some(name), || "other".to_owned());
        other("a");
        outage();
        assert_eq!(said().as_deref(), Some("other"));
        outage();
        assert_eq!(said().as_deref(), Some("it began"));
        other("b");
        recovery();
        assert_eq!(said().as_deref(), Some("other"));
        recovery();
        assert_eq!(said().as_deref(), Some("it ended"));
        recovery();
        assert_eq!(said(), None);
    }

    #[test]
    fn however_many_happen_at_once_all_are_counted_and_states_keep_their_room() {
        let (alerts, mut inbox) = narrow();
        for number in 1..=limits::ALERT_QUEUE * 3 {
            alerts.count(AlertKind::Dead, "d", 1, format!("number {number}"));
        }
        alerts.fire(AlertKind::Outage, Some("d"), || "it began".to_owned());
        assert!(inbox.try_recv().is_ok());
        let counted = alerts.counts.take();
        assert_eq!(counted.len(), 1);
        assert_eq!(counted[0].count, limits::ALERT_QUEUE as u64 * 3);
        assert_eq!(counted[0].text, "number 3072");
    }
}
