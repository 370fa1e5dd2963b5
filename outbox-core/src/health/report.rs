//! The reports that relays and consumers store for operator tools.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

/// A relay's state. Stores keep it as JSON, and readers ignore unknown fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RelayReport {
    /// It counts as dead after this many seconds without a heartbeat.
    pub lease_ttl_seconds: f64,
    /// Destinations that it leads, and those that have stopped there.
    pub destinations: BTreeMap<String, LeadReport>,
    /// Consumers that it watches: one relay does so for all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub consumers: Vec<ConsumerStatus>,
}

/// The state of one destination at the relay that leads it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LeadReport {
    /// `opening`, `running`, `outage` or `stopped`.
    #[serde(flatten)]
    pub state: LeadState,
    /// Messages that the broker has acknowledged each second, over the last few seconds.
    pub sent_per_second: f64,
}

/// Returns the report of `owner` on `destination`, if that relay is alive and leads it. Otherwise
/// returns that of a live relay that has stopped the destination and released its lease.
pub fn lead_of(
    relays: &[(RelayStatus, RelayReport)],
    owner: Option<&str>,
    destination: &str,
) -> Option<LeadReport> {
    let alive = || relays.iter().filter(|(relay, _)| relay.alive);
    let Some((_, report)) = alive().find(|(relay, _)| Some(&*relay.instance) == owner) else {
        let mut told = alive().filter_map(|(_, report)| report.destinations.get(destination));
        let stopped = told.find(|lead| matches!(lead.state, LeadState::Stopped { .. }));
        return stopped.cloned();
    };
    // A relay that has just claimed it has not reported yet.
    Some(
        report
            .destinations
            .get(destination)
            .cloned()
            .unwrap_or_default(),
    )
}

/// The progress that a consumer's process stores in its inbox.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ConsumerReport {
    /// When its oldest unapplied record was enqueued, or when its source became unreadable,
    /// whichever is earlier. `None`: nothing waits.
    pub waits_since: Option<DateTime<Utc>>,
    /// Records that wait for it in its source; `None` if unknown.
    pub waiting: Option<u64>,
    /// Records processed per second, over the last few seconds.
    pub applied_per_second: Option<f64>,
    /// Records arriving per second.
    pub arrived_per_second: Option<f64>,
}

/// The progress of a consumer, across all its processes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConsumerStatus {
    /// Its name.
    pub consumer: String,
    /// Age of the oldest message that waits for it, in seconds; `None`: none does.
    pub behind_seconds: Option<u64>,
    /// Seconds since any of its processes reported; `None` while they report regularly.
    pub silent_seconds: Option<u64>,
    /// Messages that wait for it; `None` if unknown.
    pub waiting: Option<u64>,
    /// Messages processed per second, over the last few seconds.
    pub applied_per_second: Option<f64>,
    /// Messages arriving per second.
    pub arrived_per_second: Option<f64>,
}

/// A consumer's processes report every ten seconds. One that is silent for this long has stopped.
const SILENT_SECONDS: f64 = 30.0;

impl ConsumerStatus {
    /// Returns the status of consumer `name`, from the ages of its last report and its oldest
    /// message.
    pub fn new(name: String, silent_seconds: f64, behind_seconds: Option<f64>) -> Self {
        // Clocks differ, and a message in flight does not count as backlog.
        let whole = |seconds: f64| (seconds >= 1.0).then_some(seconds as u64);
        Self {
            consumer: name,
            behind_seconds: behind_seconds.and_then(whole),
            silent_seconds: (silent_seconds > SILENT_SECONDS).then_some(silent_seconds as u64),
            ..Self::default()
        }
    }

    /// Returns how long a sent message may have waited without being applied, in seconds.
    pub fn unapplied_seconds(&self) -> u64 {
        self.behind_seconds.max(self.silent_seconds).unwrap_or(0)
    }

    /// Returns the seconds until the backlog is empty at the current rates. `None`: unknown, or
    /// never.
    pub fn empty_in_seconds(&self) -> Option<f64> {
        let gain = self.applied_per_second? - self.arrived_per_second?;
        empty_in(self.waiting?, gain)
    }
}

/// Returns the seconds until a backlog of `waiting` is empty, if it shrinks by `gain` per second.
#[doc(hidden)]
pub fn empty_in(waiting: u64, gain: f64) -> Option<f64> {
    (gain > 0.0).then(|| waiting as f64 / gain)
}

/// Returns the consumers in the report of the relay that watches them.
pub fn consumers_of(relays: &[(RelayStatus, RelayReport)]) -> Vec<ConsumerStatus> {
    let alive = relays.iter().filter(|(relay, _)| relay.alive);
    let mut told = alive.map(|(_, report)| &report.consumers);
    told.find(|consumers| !consumers.is_empty())
        .cloned()
        .unwrap_or_default()
}

/// Whether messages flow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum LeadState {
    /// A session is being opened.
    #[default]
    Opening,
    /// Delivery works, whether or not there are messages.
    Running,
    /// Nothing is delivered, because the broker or the store is unavailable.
    Outage {
        /// Why not.
        text: String,
    },
    /// It needs an operator.
    Stopped {
        /// Why.
        text: String,
    },
}

/// The result of a destination's scheduled reconciliation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reconciled {
    /// When it was done.
    pub at: DateTime<Utc>,
    /// Messages that were compared.
    pub committed: u64,
    /// Of those, missing in some ledger.
    pub missing: u64,
    /// In some ledger, and never committed.
    pub unexpected: u64,
    /// Dead-lettered by the relay or by a consumer.
    pub dead: u64,
}

impl Reconciled {
    /// Returns whether nothing is missing, unexpected or dead.
    pub fn is_well(&self) -> bool {
        self.missing + self.unexpected + self.dead == 0
    }
}

/// What waits at a destination now. Large backlogs are estimated from a sample, so that the query
/// is cheap.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Backlog {
    /// The destination.
    pub destination: String,
    /// The holder of its lease.
    pub owner: Option<String>,
    /// Messages that no relay has tried yet. They have no delivery record.
    pub pending: u64,
    /// Whether `pending` is an exact count.
    pub exact: bool,
    /// Age of the oldest of them in seconds; `None` when there is none.
    pub oldest_seconds: Option<f64>,
    /// Messages that are dead.
    pub dead: u64,
}

/// A sample of the message table, from which a backlog is estimated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    /// The waiting messages in the sample.
    pub found: u64,
    /// Positions that were read to find them.
    pub read: u64,
    /// All positions of the range.
    pub all: u64,
}

impl Sample {
    /// How many wait in all, and whether they were counted or estimated.
    pub fn total(self) -> (u64, bool) {
        if self.read >= self.all {
            return (self.found, true);
        }
        let share = self.found as f64 / self.read.max(1) as f64;
        ((share * self.all as f64).round() as u64, false)
    }
}

/// A relay at a glance.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RelayStatus {
    /// Its name.
    pub instance: String,
    /// Seconds since its last heartbeat.
    pub silent_seconds: f64,
    /// Its last heartbeat is within its lease TTL.
    pub alive: bool,
}

impl RelayStatus {
    /// Returns a relay's status. Older relays report no lease TTL, and get a default.
    pub fn new(instance: String, silent_seconds: f64, report: &RelayReport) -> Self {
        let ttl = match report.lease_ttl_seconds {
            ttl if ttl > 0.0 => ttl,
            _ => LEASE_TTL_UNKNOWN,
        };
        Self {
            instance,
            silent_seconds,
            alive: silent_seconds < ttl,
        }
    }
}

/// The lease TTL in seconds of a relay that reports none.
const LEASE_TTL_UNKNOWN: f64 = 30.0;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_of_the_log_stands_for_the_rest_only_where_there_is_one() {
        let sample = |found, read, all| Sample { found, read, all }.total();
        assert_eq!(sample(7, 10, 10), (7, true));
        assert_eq!(sample(0, 0, 0), (0, true));
        assert_eq!(sample(50, 100, 1_000), (500, false));
        assert_eq!(sample(0, 100, 1_000), (0, false));
    }

    #[test]
    fn a_consumer_that_says_nothing_counts_as_behind() {
        let status = |silent, behind| ConsumerStatus::new("billing".to_owned(), silent, behind);
        assert_eq!(status(9.0, None).unapplied_seconds(), 0);
        assert_eq!(status(9.0, Some(0.4)).behind_seconds, None);
        assert_eq!(status(9.0, Some(90.0)).unapplied_seconds(), 90);
        assert_eq!(status(600.0, None).unapplied_seconds(), 600);
        assert_eq!(status(600.0, Some(900.0)).unapplied_seconds(), 900);
    }

    #[test]
    fn a_backlog_is_gone_only_when_more_is_applied_than_comes() {
        let status = |applied, arrived| ConsumerStatus {
            waiting: Some(1_000),
            applied_per_second: Some(applied),
            arrived_per_second: Some(arrived),
            ..ConsumerStatus::default()
        };
        assert_eq!(status(30.0, 10.0).empty_in_seconds(), Some(50.0));
        assert_eq!(status(10.0, 10.0).empty_in_seconds(), None);
        assert_eq!(ConsumerStatus::default().empty_in_seconds(), None);
    }

    #[test]
    fn a_report_of_another_version_says_what_it_has_in_common() {
        let json = r#"{"lease_ttl_seconds": 5, "moon": 1, "destinations": {"a":
            {"state": "outage", "text": "refused", "tide": 2}}}"#;
        let report: RelayReport = serde_json::from_str(json).expect("readable");
        let text = "refused".to_owned();
        assert_eq!(report.destinations["a"].state, LeadState::Outage { text });
        let again = serde_json::to_string(&report).expect("JSON");
        assert_eq!(
            serde_json::from_str::<RelayReport>(&again).ok(),
            Some(report)
        );
    }
}
