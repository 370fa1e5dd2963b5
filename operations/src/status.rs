//! The store at a glance.

use std::collections::BTreeMap;

use chrono::{TimeDelta, Utc};
use outbox_core::{Admin, DestinationStatus, Status, StoreError, empty_in};
use serde::Serialize;

use crate::Error;

/// How long messages are counted to tell how many come, in seconds; the newest of them may not be committed yet.
const MEASURED: i64 = 60;
const NEWEST: i64 = 10;

/// A backlog whose oldest message is younger, in seconds, is on its way.
const BACKLOG_AGE_MIN: f64 = 10.0;

/// The store at a glance, and where that leads.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Overview {
    /// What the store reports.
    #[serde(flatten)]
    pub status: Status,
    /// New messages each second, whatever their topic.
    pub arrived_per_second: f64,
    /// When the backlog of a destination will be gone, by its name; one that does not become smaller is left out.
    pub empty_in_seconds: BTreeMap<String, f64>,
}

/// Returns the store's status, with the arrival rate and the time until each backlog is empty.
pub async fn overview(admin: &dyn Admin) -> Result<Overview, Error> {
    Ok(Overview::new(admin.status().await?, arrived(admin).await?))
}

/// Messages that were enqueued each second, over a minute.
async fn arrived(admin: &dyn Admin) -> Result<f64, StoreError> {
    let now = Utc::now();
    let first = async |ago| admin.extent(now - TimeDelta::seconds(ago), now).await;
    let (from, to) = (first(MEASURED + NEWEST).await?, first(NEWEST).await?);
    let arrived = (to.from - from.from).max(0) as f64 / MEASURED as f64;
    Ok((arrived * 10.0).round() / 10.0)
}

impl Overview {
    /// Estimates when each backlog of `status` is empty at this arrival rate.
    pub fn new(status: Status, arrived_per_second: f64) -> Self {
        let left = |d: &DestinationStatus| {
            d.oldest_pending_seconds
                .filter(|age| *age >= BACKLOG_AGE_MIN)?;
            let sent = d.lead.as_ref()?.sent_per_second;
            // Of what comes it has the same part as of what waits.
            let part = d.pending as f64 / (status.last_seq - d.cursor).max(1) as f64;
            empty_in(d.pending, sent - arrived_per_second * part.min(1.0))
        };
        let destinations = status.destinations.iter();
        let empty_in_seconds = destinations
            .filter_map(|d| Some((d.name.clone(), left(d)?.ceil())))
            .collect();
        Self {
            status,
            arrived_per_second,
            empty_in_seconds,
        }
    }
}
