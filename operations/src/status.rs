//! The store at a glance.

use std::collections::BTreeMap;

use chrono::{TimeDelta, Utc};
use outbox_core::{
    Admin, ConsumerStatus, Counting, DestinationStatus, Figure, Reading, RelayStatus, Status,
    Tally, UnroutedStatus, empty_in,
};
use serde::{Serialize, Serializer};

use crate::Error;

/// The seconds over which the arrival rate is measured. The newest messages may not be committed
/// yet.
const MEASURED: i64 = 60;
const NEWEST: i64 = 10;

/// Waiting messages count as a backlog once the oldest is this many seconds old.
const BACKLOG_AGE_MIN: f64 = 10.0;

/// The time until a backlog is empty is stated only if this share of it is pending. The others
/// wait for a repair or a retry, whatever the rate.
const PENDING_SHARE_MIN: f64 = 0.9;

/// The store's status, with forecasts for its backlogs.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Overview {
    /// What the store reports.
    pub status: Status,
    /// What waits at each of its destinations, in the same order. JSON has it in the destination.
    pub tallies: Vec<Tally>,
    /// New messages each second, whatever their topic.
    pub arrived_per_second: f64,
    /// When the backlog of a destination will be gone, by its name; one that does not become smaller is left out.
    pub empty_in_seconds: BTreeMap<String, f64>,
}

/// Returns the store's status, with the arrival rate and the time until each backlog is empty.
pub async fn overview(admin: &dyn Admin) -> Result<Overview, Error> {
    overview_with(admin, Counting::Bounded).await
}

/// Like [`overview`], with the precision `counting`.
pub async fn overview_with(admin: &dyn Admin, counting: Counting) -> Result<Overview, Error> {
    let reading = admin.reading(counting).await?;
    Ok(Overview::of(reading, arrived(admin).await?))
}

/// Messages that were enqueued each second, over a minute.
async fn arrived(admin: &dyn Admin) -> Result<f64, Error> {
    let now = Utc::now();
    let [since, until] = [MEASURED + NEWEST, NEWEST].map(|ago| now - TimeDelta::seconds(ago));
    let arrived = if let Some(store) = admin.inspect() {
        // An extent also looks for the oldest message without a delivery record.
        let from = *store.seqs_between(Some(since), None).await?.start();
        let to = *store.seqs_between(Some(until), None).await?.start();
        crate::history::enqueued(store, from, to - 1).await?
    } else {
        let from = admin.extent(since, now).await?.from;
        let to = admin.extent(until, now).await?.from;
        (to - from).max(0).unsigned_abs()
    };
    Ok((arrived as f64 / MEASURED as f64 * 10.0).round() / 10.0)
}

impl Overview {
    /// Estimates when each backlog of `status` is empty at this arrival rate.
    pub fn new(status: Status, arrived_per_second: f64) -> Self {
        Self::of(status.into(), arrived_per_second)
    }

    /// Estimates when each backlog of `reading` is empty at this arrival rate.
    pub fn of(reading: Reading, arrived_per_second: f64) -> Self {
        let left = |d: &DestinationStatus, tally: &Tally| {
            d.oldest_pending_seconds
                .filter(|age| *age >= BACKLOG_AGE_MIN)
                .filter(|_| d.pending as f64 >= tally.waiting as f64 * PENDING_SHARE_MIN)?;
            let sent = d.lead.as_ref()?.sent_per_second;
            // Assume that its share of new messages equals its share of those after its cursor.
            let part = d.pending as f64 / (reading.last_seq - d.cursor).max(1) as f64;
            empty_in(tally.waiting, sent - arrived_per_second * part.min(1.0))
        };
        let empty_in_seconds = (reading.destinations())
            .filter_map(|(d, tally)| Some((d.name.clone(), left(d, tally)?.ceil())))
            .collect();
        Self {
            status: reading.status,
            tallies: reading.tallies,
            arrived_per_second,
            empty_in_seconds,
        }
    }

    /// Returns each destination with its tally.
    pub fn destinations(&self) -> impl Iterator<Item = (&DestinationStatus, &Tally)> {
        self.status.destinations.iter().zip(&self.tallies)
    }
}

impl Serialize for Overview {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Destination<'a> {
            #[serde(flatten)]
            status: &'a DestinationStatus,
            waiting: u64,
            waiting_exact: bool,
            oldest_waiting_seconds: Option<f64>,
            resending: u64,
            counts_exact: bool,
            estimated: &'a [Figure],
            reconciled_undecided: u64,
        }
        #[derive(Serialize)]
        struct Shown<'a> {
            last_seq: i64,
            destinations: Vec<Destination<'a>>,
            unrouted: &'a [UnroutedStatus],
            relays: &'a [RelayStatus],
            consumers: &'a [ConsumerStatus],
            arrived_per_second: f64,
            empty_in_seconds: &'a BTreeMap<String, f64>,
        }
        let destinations = self.destinations().map(|(status, tally)| Destination {
            status,
            waiting: tally.waiting,
            waiting_exact: tally.waiting_exact,
            oldest_waiting_seconds: tally.oldest_waiting_seconds,
            resending: tally.resending,
            counts_exact: tally.counts_exact,
            estimated: &tally.estimated,
            reconciled_undecided: tally.reconciled_undecided,
        });
        let shown = Shown {
            last_seq: self.status.last_seq,
            destinations: destinations.collect(),
            unrouted: &self.status.unrouted,
            relays: &self.status.relays,
            consumers: &self.status.consumers,
            arrived_per_second: self.arrived_per_second,
            empty_in_seconds: &self.empty_in_seconds,
        };
        shown.serialize(serializer)
    }
}
