//! Reads the state of delivery and of the consumers. No call here fails or writes: what cannot be
//! read is recorded with its cause.

use std::collections::BTreeMap;

use chrono::{DateTime, SecondsFormat, Utc};
use outbox_core::fleet::Roster;
use outbox_core::{
    Admin, AlertKind, Count, DeliveryState, ExceptionFilter, ExceptionRow, Figure, FiringAlert,
    OpenAlert, Reading, Served, Status, StoreError, Tally, Visitor,
};
use serde::Serialize;

use super::ObservedInbox;
use super::restored::{self, Landmark};
use crate::locks::unless_blocked;
use crate::repair::cause::cause;

/// Destinations whose waiting messages are read. The others are reported without cause and age.
const DESTINATIONS_MAX: usize = 20;

/// Retrying messages that are read of each destination, oldest first.
const RETRYING_MAX: usize = 200;

/// The input of [`judge`](super::judge). Every error completes "failed to …".
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Observed {
    /// When it was read.
    pub at: DateTime<Utc>,
    /// The store's status. Its consumers are those of `inboxes` and those that a relay watches.
    pub status: Result<Status, String>,
    /// Why each destination retries, by its name.
    pub retrying: BTreeMap<String, Retrying>,
    /// The age of each destination's oldest waiting message, by its name.
    pub oldest_seconds: BTreeMap<String, f64>,
    /// The alerts that live relays report.
    pub alerts: Result<Vec<FiringAlert>, String>,
    /// The consumers' inboxes.
    pub inboxes: Vec<ObservedInbox>,
    /// The relays that [visit](crate::visits) the store.
    pub visitors: Vec<Visitor>,
    /// The leader of each destination. Read only for a store with visitors.
    pub(super) served: Option<Vec<Served>>,
    /// The landmark of each consumer.
    pub(super) landmarks: BTreeMap<String, Landmark>,
    /// The declarations and the relays' configurations, if the store keeps them.
    pub(super) roster: Option<Roster>,
    /// The tallies that were read with the status, if any were.
    counted: Option<Vec<Tally>>,
}

/// The oldest retrying messages of a destination.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Retrying {
    /// The age of the oldest.
    pub oldest_seconds: f64,
    /// The last error of the first one that has failed itself, or else of the oldest.
    pub error: String,
    /// The topic of that message.
    pub topic: String,
    /// How many other causes their errors have.
    pub other_causes: usize,
    /// How many were read.
    #[serde(skip)]
    pub(super) read: u64,
    /// How many of those are held.
    #[serde(skip)]
    pub(super) held: u64,
}

impl Retrying {
    /// Splits [`Tally::retrying`] into the messages that use attempts, and the held ones, which are
    /// postponed. Both are estimates if only the oldest were read.
    pub fn split(&self, tally: &Tally) -> (Count, Count) {
        let all = tally.get(Figure::Retrying);
        if self.held == 0 {
            return (all, Count::default());
        }
        let held = all.value.saturating_mul(self.held) / self.read;
        let part = |value| Count::new(value, all.is_exact && all.value <= RETRYING_MAX as u64);
        (part(all.value - held), part(held))
    }
}

/// Returns the losses that a broker has reported to a relay that has since ended. No other relay
/// can see their repair, so they stay open for an hour.
async fn unwatched_losses(admin: &dyn Admin, firing: &[FiringAlert]) -> Vec<FiringAlert> {
    let Some(store) = admin.open_alerts() else {
        return Vec::new();
    };
    // A login that was granted single tables may lack this one, and still gets its status.
    let open = store.read_alerts().await.unwrap_or_default();
    let is_watched = |open: &OpenAlert| {
        let is_same =
            |f: &FiringAlert| (&f.subject, &f.cause) == (&open.subject, &open.origin.cause);
        firing.iter().any(is_same)
    };
    let is_loss = |open: &OpenAlert| {
        (open.kind, open.origin.cause.as_deref()) == (AlertKind::Losses, Some("broker"))
    };
    let unwatched = open
        .into_iter()
        .filter(|open| is_loss(open) && !is_watched(open));
    let alert = |open: OpenAlert| {
        let name = open.subject.as_deref().unwrap_or_default();
        let text = format!(
            "the broker of destination {name:?} reported a loss at {}, and its relay ended before \
             it saw the repair. Hint: run the command in that alert, or `outbox reconcile -d {name} \
             --since 24h --resend`. This warning ends an hour after the report",
            open.at.to_rfc3339_opts(SecondsFormat::Secs, true)
        );
        FiringAlert::new(open.kind, open.subject, text).with_cause(Some("unwatched"))
    };
    unwatched.map(alert).collect()
}

/// Like [`observe_reading`], for a status without tallies. It misses some waiting messages.
#[doc(hidden)]
pub async fn observe(
    admin: &dyn Admin,
    status: Result<Status, String>,
    inboxes: Vec<ObservedInbox>,
) -> Observed {
    Observed::new(status, inboxes).complete(admin).await
}

/// Completes `reading` with the causes of waiting messages, the relays' alerts and `inboxes`.
pub async fn observe_reading(
    admin: &dyn Admin,
    reading: Result<Reading, String>,
    mut inboxes: Vec<ObservedInbox>,
) -> Observed {
    for inbox in inboxes.iter_mut().filter(|_| reading.is_ok()) {
        let times = std::mem::take(&mut inbox.enqueue_times);
        super::count_from_sending(admin, &mut inbox.standings, &times).await;
    }
    Observed::of(reading, inboxes).complete(admin).await
}

impl Observed {
    pub(super) fn new(mut status: Result<Status, String>, inboxes: Vec<ObservedInbox>) -> Self {
        if let Ok(status) = &mut status {
            // A relay reports consumers only every 15 s, but may reach inboxes that this cannot.
            let read = inboxes.iter().flat_map(|inbox| &inbox.standings);
            let mut consumers: Vec<_> = read.cloned().collect();
            consumers.sort_by_key(|consumer| std::cmp::Reverse(consumer.unapplied_seconds()));
            consumers.append(&mut status.consumers);
            consumers.sort_by(|a, b| a.consumer.cmp(&b.consumer));
            consumers.dedup_by(|a, b| a.consumer == b.consumer);
            status.consumers = consumers;
        }
        let destinations = status.iter().flat_map(|status| &status.destinations);
        let pending =
            destinations.filter_map(|d| Some((d.name.clone(), d.oldest_pending_seconds?)));
        Self {
            at: Utc::now(),
            oldest_seconds: pending.collect(),
            status,
            retrying: BTreeMap::new(),
            alerts: Ok(Vec::new()),
            inboxes,
            visitors: Vec::new(),
            served: None,
            landmarks: BTreeMap::new(),
            roster: None,
            counted: None,
        }
    }

    pub(super) fn of(reading: Result<Reading, String>, inboxes: Vec<ObservedInbox>) -> Self {
        let tallies = reading.as_ref().map_or(Vec::new(), |r| r.tallies.clone());
        let age = |t: &Tally| Some((t.destination.clone(), t.oldest_waiting_seconds?));
        Self {
            oldest_seconds: tallies.iter().filter_map(age).collect(),
            counted: Some(tallies),
            ..Self::new(reading.map(|reading| reading.status), inboxes)
        }
    }

    async fn complete(mut self, admin: &dyn Admin) -> Self {
        if self.status.is_ok() {
            let read = async {
                self.visitors = admin.visitors().await?;
                if !self.visitors.is_empty() {
                    self.served = Some(admin.destinations().await?);
                }
                self.read_waiting(admin).await?;
                // A login that was granted single tables may lack those of these two.
                self.landmarks = restored::read(admin).await.unwrap_or_default();
                if let Some(fleet) = admin.fleet() {
                    self.roster = match fleet.roster().await {
                        Err(StoreError::Refused { .. }) => None,
                        roster => Some(roster?),
                    };
                }
                let mut alerts = admin.alerts().await?;
                alerts.extend(unwatched_losses(admin, &alerts).await);
                Ok::<_, crate::Error>(alerts)
            };
            let read = unless_blocked(admin, read).await.flatten();
            self.alerts = read.map_err(|error| error.to_string());
        }
        self
    }

    /// Returns what waits at each destination, in the order of the status.
    pub fn tallies(&self) -> Vec<Tally> {
        let derived = |d| {
            let mut tally = Tally::from(d);
            let oldest = self.oldest_seconds.get(&tally.destination).copied();
            tally.oldest_waiting_seconds = oldest.or(tally.oldest_waiting_seconds);
            tally
        };
        let destinations = self.status.iter().flat_map(|status| &status.destinations);
        (self.counted.clone()).unwrap_or_else(|| destinations.map(derived).collect())
    }

    /// Returns the relay that visits the store most often. If there is one, a destination without
    /// a leader is idle, not abandoned.
    pub fn visitor(&self) -> Option<&Visitor> {
        crate::visits::most_frequent(&self.visitors)
    }

    async fn read_waiting(&mut self, admin: &dyn Admin) -> Result<(), StoreError> {
        let is_counted = self.counted.is_some();
        let failing = |t: &Tally| t.retrying > 0 || t.parked > 0 && !is_counted;
        let tallies = self.tallies().into_iter().filter(failing);
        for tally in tallies.take(DESTINATIONS_MAX) {
            let name = tally.destination;
            let retrying = rows(admin, &name, DeliveryState::Retrying, RETRYING_MAX).await?;
            let age = |row: &ExceptionRow| outbox_core::age(row.created_at, self.at).as_secs_f64();
            if !is_counted {
                let parked = rows(admin, &name, DeliveryState::Parked, 1).await?;
                for row in retrying.first().into_iter().chain(&parked) {
                    let oldest = self.oldest_seconds.entry(name.clone()).or_default();
                    *oldest = oldest.max(age(row));
                }
            }
            let error = |row: &ExceptionRow| row.last_error.clone().unwrap_or_default();
            let mut failed = retrying.iter().filter(|row| !row.is_untried());
            let mut causes: Vec<_> = failed.clone().map(|row| cause(&error(row))).collect();
            causes.sort();
            causes.dedup();
            let oldest = failed.next().or(retrying.first()).map(|row| Retrying {
                oldest_seconds: tally.oldest_retrying_seconds.unwrap_or(age(&retrying[0])),
                error: error(row),
                topic: row.topic.clone(),
                other_causes: causes.len().saturating_sub(1),
                read: retrying.len() as u64,
                held: retrying
                    .iter()
                    .filter(|row| crate::failures::is_held(row))
                    .count() as u64,
            });
            self.retrying.extend(oldest.map(|oldest| (name, oldest)));
        }
        Ok(())
    }
}

async fn rows(
    admin: &dyn Admin,
    destination: &str,
    state: DeliveryState,
    limit: usize,
) -> Result<Vec<ExceptionRow>, StoreError> {
    let filter = ExceptionFilter {
        destination: Some(destination.to_owned()),
        state: Some(state),
        after: None,
        limit,
    };
    Ok(admin.exceptions(&filter).await?.rows)
}
