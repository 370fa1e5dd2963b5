//! Alerts that follow from the store's state, and not from what a relay does.
//!
//! Each round surveys the store. It fires `lag`, resolves the alerts that count events, and takes
//! over the alerts of other relays (`takeover`). Between rounds, it saves this relay's alerts.

mod takeover;

use std::collections::BTreeSet;
use std::time::Duration;

use outbox_core::{AlertKind, AlertOrigin, Counting, OpenAlert, Reading, Tally};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::quiet::Quiet;
use super::survey;
use crate::alerts::{Alerts, Change, Identity};
use crate::leadership::lead::REPLACED_LOG;
use crate::leadership::scope::Scope;
use crate::leadership::store_relay::StoreRelay;
use crate::runtime::timeout::bounded_by;
use crate::{limits, logger};
use takeover::Takeover;

/// An event is in the store at most this long after it was counted.
const STORED_AFTER: Duration = Duration::from_secs(10);

/// An alert for events that leave nothing in the store resolves this long after the last one.
const EVENTS_OVER_AFTER: Duration = Duration::from_secs(3_600);

/// Keeps the alerts of one store. It holds no connection.
pub(crate) struct AlertKeeper {
    scope: Scope,
    /// The destinations whose backlog gauges this relay has set.
    gauged: BTreeSet<String>,
    takeover: Takeover,
    /// It runs beside the supervisor of the only store, for as long as the process does.
    is_daemon: bool,
}

impl AlertKeeper {
    pub(crate) fn new(scope: &Scope) -> Self {
        Self {
            scope: scope.clone(),
            gauged: BTreeSet::new(),
            takeover: Takeover::new(),
            is_daemon: false,
        }
    }

    /// Runs until `stop`. A round that is dropped then has only read, and a save is repeated.
    pub(crate) async fn run(
        mut self,
        relay: StoreRelay,
        mut quiet: Quiet,
        stop: CancellationToken,
    ) {
        self.is_daemon = true;
        let half_lag = relay.options.alerts.lag_after.map(|limit| limit / 2);
        let interval = half_lag.unwrap_or(Duration::MAX);
        let interval = interval.clamp(limits::TICK, limits::SURVEY_INTERVAL);
        let rounds = async {
            loop {
                let began = Instant::now();
                let is_needed = !self.scope.health.is_standby()
                    || !self.gauged.is_empty()
                    || self.scope.alerts.is_any_open();
                if (is_needed && quiet.is_over(&self.scope.health)) || self.takeover.is_urgent() {
                    self.round(&relay).await;
                }
                // A survey reads rows for each destination, so with many it must be rarer.
                let pause = began.elapsed() * limits::SURVEY_PAUSE_FACTOR;
                let least = if self.takeover.is_urgent() {
                    limits::TICK
                } else {
                    interval
                };
                let next = Instant::now() + pause.clamp(least, limits::SURVEY_INTERVAL_MAX);
                while Instant::now() < next {
                    save(&relay, &self.scope.alerts).await;
                    // Both arms are cancel-safe.
                    tokio::select! {
                        biased;
                        () = sleep_until(next) => {}
                        () = self.scope.alerts.changed() => {}
                    }
                }
            }
        };
        stop.run_until_cancelled(rounds).await;
        timeout(last_call_timeout(&relay), save(&relay, &self.scope.alerts))
            .await
            .ok();
    }

    /// Takes over alerts before the other jobs' first round, so that they can resolve them.
    pub(crate) async fn prepare(&mut self, relay: &StoreRelay) {
        if !self.takeover.has_read() {
            self.takeover.read(relay, &self.scope.alerts).await;
            if self.takeover.has_any()
                && let Some(reading) = read(relay).await
            {
                self.takeover.adopt(&self.view(relay, &reading));
            }
        }
    }

    /// Ends a wake or a single run: resolves what it has repaired, unless it must stop.
    pub(crate) async fn finish(&mut self, relay: &StoreRelay, stop: &CancellationToken) {
        let is_open = self.scope.alerts.is_any_open() || self.takeover.has_any();
        if is_open && !stop.is_cancelled() {
            timeout(last_call_timeout(relay), self.round(relay))
                .await
                .ok();
        }
    }

    /// Sets the backlog's gauges, and fires and resolves alerts.
    pub(crate) async fn round(&mut self, relay: &StoreRelay) {
        let began = Instant::now();
        let Some(tallies) = survey::measure(&*relay.store, &self.scope, &mut self.gauged).await
        else {
            return;
        };
        self.takeover.read(relay, &self.scope.alerts).await;
        let counted = self.scope.alerts.counted();
        let lag_after = relay.options.alerts.lag_after;
        let is_lagging = |tally: &&Tally| lag_after.is_some_and(|limit| age(tally) >= limit);
        let lagging: Vec<_> = tallies.iter().filter(is_lagging).collect();
        let needs_status = self.takeover.has_any()
            || counted.iter().any(|(id, _)| id.kind == AlertKind::Unrouted)
            || (!self.is_daemon && !lagging.is_empty());
        let reading = match needs_status {
            true => read(relay).await,
            false => None,
        };
        let tally = |id: &Identity| {
            let name = id.subject.as_ref()?;
            tallies.iter().find(|tally| tally.destination == *name)
        };
        self.scope.alerts.resolve_where(|id| {
            let (_, at) = counted.iter().find(|(counted, _)| counted == id)?;
            let quiet_for = began.saturating_duration_since(*at);
            events_end(id, quiet_for, &tallies, reading.as_ref())
        });
        // Without an operator's port, a store does not measure all that waits, and the lead alerts.
        if relay.store.admin_port().is_some() {
            for tally in lagging {
                let serves = |reading| self.view(relay, reading).serves(&tally.destination);
                let is_ours = match self.is_daemon {
                    true => self.scope.health.leads(&tally.destination),
                    false => reading.as_ref().is_some_and(serves),
                };
                if let Some(limit) = lag_after.filter(|_| is_ours) {
                    self.fire_lag(tally, limit);
                }
            }
            (self.scope.alerts).resolve_where(|id| backlog_end(id, tally(id)?, lag_after));
            self.compare_logs(relay).await;
        }
        if let Some(reading) = &reading {
            let view = self.view(relay, reading);
            self.takeover.adopt(&view);
            self.takeover.resolve(&view);
        }
    }

    fn view<'a>(&self, relay: &'a StoreRelay, reading: &'a Reading) -> takeover::View<'a> {
        takeover::View::new(relay, reading, &self.scope, self.is_daemon)
    }

    fn fire_lag(&self, tally: &Tally, limit: Duration) {
        let name = tally.destination.as_str();
        self.scope.alerts.fire(AlertKind::Lag, Some(name), || {
            format!(
                "destination {name:?} is lagging: its oldest message has waited {} s (threshold: \
                 {} s), and {} waiting",
                age(tally).as_secs(),
                limit.as_secs(),
                tally.count().messages_are()
            )
        });
    }

    /// Resolves the alert for a replaced log directory after `outbox adopt`.
    async fn compare_logs(&self, relay: &StoreRelay) {
        let alerts = self.scope.alerts.about(REPLACED_LOG);
        for (name, broker) in relay.brokers.current() {
            if alerts.is_firing(AlertKind::Losses, Some(&name))
                && let Some((log, admin)) = broker.local_log().zip(relay.store.admin_port())
                && bounded_by(
                    limits::STORE_CALL_MAX,
                    "note the broker log",
                    admin.note_log(&name, log),
                )
                .await
                .is_ok()
            {
                alerts.resolve(AlertKind::Losses, Some(&name), || {
                    format!("the store now knows the log directory of destination {name:?}")
                });
            }
        }
    }
}

/// Runs `work`, which is a wake or a single run. Saves each alert at once, and the rest at its end.
pub(crate) async fn while_saving<T>(
    relay: &StoreRelay,
    alerts: &Alerts,
    work: impl Future<Output = T>,
) -> T {
    let _saving = alerts.saving();
    let saves = async {
        loop {
            save(relay, alerts).await;
            alerts.changed().await;
        }
    };
    // A save that is dropped is repeated below.
    let done = tokio::select! {
        biased;
        done = work => done,
        never = saves => never,
    };
    let last = timeout(last_call_timeout(relay), save(relay, alerts));
    last.await.ok();
    done
}

/// Writes what has fired or resolved. After a failure, the next call does.
async fn save(relay: &StoreRelay, alerts: &Alerts) {
    let changes = alerts.unsaved();
    if changes.is_empty() {
        return;
    }
    let (mut fired, mut resolved) = (Vec::new(), Vec::new());
    for (id, change) in &changes {
        let (list, store) = match change {
            Change::Fired(store) => (&mut fired, store.as_deref()),
            Change::Resolved => (&mut resolved, None),
        };
        let origin = AlertOrigin::new(store, id.cause.as_deref());
        let (instance, now) = (relay.options.instance.clone(), relay.options.clock.now());
        list.push(OpenAlert::new(
            (id.kind, id.subject.clone()),
            origin,
            instance,
            now,
        ));
    }
    let admin = relay.store.admin_port();
    if let Some(store) = admin.as_deref().and_then(|admin| admin.open_alerts()) {
        let save = store.save_alerts(&fired, &resolved);
        if let Err(error) = bounded_by(limits::STORE_CALL_MAX, "save alerts", save).await {
            return tracing::debug!(target: logger::SURVEY, %error, "failed to save the alerts");
        }
    }
    alerts.saved(changes);
}

fn last_call_timeout(relay: &StoreRelay) -> Duration {
    relay.options.shutdown_grace / limits::SETTLE_RESERVE_DIVISOR
}

pub(super) async fn read(relay: &StoreRelay) -> Option<Reading> {
    let admin = relay.store.admin_port()?;
    let reading = admin.reading(Counting::Bounded);
    (bounded_by(limits::STORE_CALL_MAX, "read the status", reading).await).ok()
}

fn age(tally: &Tally) -> Duration {
    let seconds = tally.oldest_waiting_seconds.unwrap_or(0.0);
    Duration::try_from_secs_f64(seconds).unwrap_or_default()
}

/// Returns the text that resolves an alert about waiting messages, if `tally` shows that it is
/// over.
fn backlog_end(id: &Identity, tally: &Tally, lag_after: Option<Duration>) -> Option<String> {
    let name = &tally.destination;
    match id.kind {
        AlertKind::Lag if lag_after.is_none_or(|limit| age(tally) < limit / 2) => {
            Some(format!("destination {name:?} has caught up"))
        }
        // Scheduled messages keep a lead from seeing that the alert of the lead before it is over.
        AlertKind::Outage if is_held(id) && tally.pending + tally.retrying == 0 => {
            Some(format!("destination {name:?} no longer holds messages"))
        }
        _ => None,
    }
}

fn is_held(id: &Identity) -> bool {
    id.cause().starts_with("held:")
}

/// Returns the text that resolves an alert for events, if they are over. `quiet_for` is the time
/// from the last event until the store was read.
fn events_end(
    id: &Identity,
    quiet_for: Duration,
    tallies: &[Tally],
    reading: Option<&Reading>,
) -> Option<String> {
    let name = id.subject.as_deref()?;
    let tally = tallies.iter().find(|tally| tally.destination == name);
    match (id.kind, tally, reading) {
        _ if quiet_for < STORED_AFTER => None,
        (AlertKind::Dead, Some(tally), _) => {
            (tally.dead == 0).then(|| format!("no messages are dead at destination {name:?}"))
        }
        (AlertKind::Dead, None, _) if !tallies.is_empty() => {
            Some(format!("destination {name:?} was removed"))
        }
        (AlertKind::Unrouted, _, Some(reading)) => {
            // The store counts them only when the cursor passes them.
            let oldest = tally.and_then(|tally| tally.oldest_pending_seconds);
            let is_stored = oldest < Some(quiet_for.as_secs_f64());
            (is_stored && reading.unrouted.is_empty())
                .then(|| "no messages are unrouted any more".to_owned())
        }
        _ => (quiet_for >= EVENTS_OVER_AFTER)
            .then(|| format!("destination {name:?}: this has not happened again for an hour")),
    }
}
