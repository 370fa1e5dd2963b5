//! Groups what [`Alerts`] report, and passes the notices to the sinks.

use std::sync::Arc;

use outbox_core::{AlertKind, AlertOrigin, AlertSink, AlertState, Clock, Store};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::crowd::Crowd;
use super::delivery::{Notice, deliver};
use super::firing::{Firing, OpenStores};
use super::group::{Event, Groups};
use super::{Alerts, Counts, word};
use crate::limits;
use crate::monitoring::telemetry;
use crate::runtime::timeout::bounded_by;

/// Replaces [`limits::ALERT_QUEUE`] for many stores, whose alerts can all end at once.
const QUEUE_OF_STORES: usize = 32_768;

/// The longest that a notification waits for the store to record its alert.
const SAVE_WAIT_MAX: std::time::Duration = std::time::Duration::from_millis(500);

/// The task that groups alerts and passes them to the sinks. It ends when every [`Alerts`] is
/// dropped and their events are delivered.
pub(crate) struct Dispatcher {
    events: mpsc::Receiver<Event>,
    counts: Arc<Counts>,
    firing: Arc<Firing>,
    open_stores: Arc<OpenStores>,
    groups: Groups,
    crowd: Crowd,
    sinks: Vec<mpsc::Sender<Notice>>,
    tasks: JoinSet<()>,
    clock: Arc<dyn Clock>,
    /// The only store, if there is just one.
    store: Option<Arc<dyn Store>>,
    began: Instant,
}

impl Dispatcher {
    /// Returns a dispatcher for `sinks`, and the handle that reports to it.
    pub(crate) fn new(
        sinks: &[Arc<dyn AlertSink>],
        interval: std::time::Duration,
        clock: Arc<dyn Clock>,
        store: Option<Arc<dyn Store>>,
    ) -> (Alerts, Self) {
        let queue = store
            .as_ref()
            .map_or(QUEUE_OF_STORES, |_| limits::ALERT_QUEUE);
        let (events_in, events) = mpsc::channel(queue);
        let mut tasks = JoinSet::new();
        let mut senders = Vec::new();
        for sink in sinks {
            let (sender, receiver) = mpsc::channel(limits::SINK_QUEUE);
            tasks.spawn(deliver(sink.clone(), receiver));
            senders.push(sender);
        }
        let alerts = Alerts {
            events: events_in,
            counts: Arc::default(),
            firing: Arc::default(),
            open_stores: Arc::default(),
            outages: Arc::default(),
            cause: None,
            store: None,
        };
        let dispatcher = Self {
            events,
            counts: alerts.counts.clone(),
            firing: alerts.firing.clone(),
            open_stores: alerts.open_stores.clone(),
            groups: Groups::new(interval),
            crowd: Crowd::new(interval),
            sinks: senders,
            tasks,
            clock,
            store,
            began: Instant::now(),
        };
        (alerts, dispatcher)
    }

    /// Runs until every [`Alerts`] is dropped.
    pub(crate) async fn run(mut self) {
        loop {
            let next = self.groups.next().into_iter().chain(self.crowd.next());
            let next = next.min().map(|at| self.began + at);
            // Cancel-safe: `recv` and `notified` lose nothing, and each round sets a new timer.
            tokio::select! {
                biased;
                event = self.events.recv() => match event {
                    Some(event) => self.groups.add(event, self.began.elapsed()),
                    None => break,
                },
                () = self.counts.added.notified() => {}
                () = sleep_until(next) => {}
            }
            self.add_counts();
            let notices = self.groups.due(self.began.elapsed());
            let notices = self.drop_outdated(notices).await;
            if notices.iter().any(|n| n.state == AlertState::Firing) {
                self.until_saved().await;
            }
            let notices = self.crowd.pass(notices, self.began.elapsed());
            self.hand_out(notices);
        }
        // Notices that wait for the end of their interval are sent before the process exits.
        self.add_counts();
        let mut rest = self.crowd.pass(self.groups.flush(), self.began.elapsed());
        rest.extend(self.crowd.flush());
        self.hand_out(rest);
        self.sinks.clear();
        while self.tasks.join_next().await.is_some() {}
    }

    /// If this relay is killed, the next one can resolve only what was saved.
    async fn until_saved(&self) {
        let mut stores = self.open_stores.lock().clone();
        stores.extend(self.store.as_ref().map(|_| self.firing.clone()));
        for firing in stores {
            // The wait counts from the change, so the waits for stores that hang do not add up.
            let changed_at = firing.lock().changed_at;
            if let Some(at) = changed_at {
                let saved = tokio::time::timeout_at(at + SAVE_WAIT_MAX, firing.saved());
                saved.await.ok();
            }
        }
    }

    fn add_counts(&mut self) {
        for event in self.counts.take() {
            self.groups.add(event, self.began.elapsed());
        }
    }

    /// Leaves out messages that were dead and have been resent or discarded while their notice
    /// waited.
    async fn drop_outdated(&self, mut notices: Vec<Event>) -> Vec<Event> {
        let doubtful = |event: &Event| event.waited && event.kind == AlertKind::Dead;
        let Some(store) = self.store.as_ref().filter(|_| notices.iter().any(doubtful)) else {
            return notices;
        };
        let look = bounded_by(limits::ALERT_LOOK_MAX, "measure", store.tallies());
        let backlogs = look.await.unwrap_or_default();
        notices.retain_mut(|event| {
            let mut known = backlogs.iter();
            let now = known.find(|b| Some(&b.destination) == event.destination.as_ref());
            if let Some(backlog) = now.filter(|_| doubtful(event)) {
                event.count = event.count.min(backlog.dead);
            }
            event.count > 0
        });
        notices
    }

    fn hand_out(&mut self, mut notices: Vec<Event>) {
        let others = self.groups.still_firing(&notices);
        notices.extend(others.into_iter().inspect(|event| self.crowd.name(event)));
        for event in notices {
            let origin = AlertOrigin::new(event.store.as_deref(), event.cause.as_deref());
            let alert = event.into_alert(self.clock.now());
            let (kind, state) = (word(alert.kind), word(alert.state));
            metrics::counter!(telemetry::ALERTS, "kind" => kind, "state" => state).increment(1);
            for sink in &self.sinks {
                if sink.try_send((alert.clone(), origin.clone())).is_err() {
                    metrics::counter!(telemetry::ALERTS_DROPPED).increment(1);
                }
            }
        }
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
