//! A store's state at one moment, as `outbox status` shows it.

use serde::Serialize;

use crate::delivery::Unrouted;
use crate::health::{ConsumerStatus, LeadReport, Reconciled, RelayStatus};
use crate::message::Seq;

/// The store at a glance.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Status {
    /// Last seq taken.
    pub last_seq: Seq,
    /// One for each destination, by name.
    pub destinations: Vec<DestinationStatus>,
    /// Messages that no route covers, by topic.
    pub unrouted: Vec<UnroutedStatus>,
    /// Relays with a recent heartbeat, by name.
    pub relays: Vec<RelayStatus>,
    /// Consumers, as the relay that watches them sees them.
    pub consumers: Vec<ConsumerStatus>,
}

/// As [`Unrouted`], for `--json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UnroutedStatus {
    /// The topic.
    pub topic: String,
    /// How many.
    pub count: u64,
    /// The first of them.
    pub first: Seq,
    /// The last of them.
    pub last: Seq,
}

impl From<Unrouted> for UnroutedStatus {
    fn from(u: Unrouted) -> Self {
        Self {
            topic: u.topic,
            count: u.count,
            first: u.first,
            last: u.last,
        }
    }
}

/// One destination at a glance.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct DestinationStatus {
    /// Its name.
    pub name: String,
    /// Its effective topic patterns.
    pub patterns: Vec<String>,
    /// Broker URL without secrets.
    pub broker: String,
    /// The relay that holds its lease. A dead relay holds it until another takes over.
    pub owner: Option<String>,
    /// That relay's report; `None` if its heartbeats have stopped, or it has not reported yet.
    #[serde(flatten, serialize_with = "super::deprecated::lead_and_rate")]
    pub lead: Option<LeadReport>,
    /// Lease epoch.
    pub epoch: i64,
    /// It is paused.
    pub paused: bool,
    /// Every seq at or below is accounted for, except for gaps.
    pub cursor: Seq,
    /// Messages that are due and that no relay has tried yet, those in gaps included.
    pub pending: u64,
    /// Whether `pending` is an exact count. A large backlog is estimated.
    pub pending_exact: bool,
    /// Seconds since the oldest of them became due; `None` when there is none.
    pub oldest_pending_seconds: Option<f64>,
    /// Open gaps.
    pub gaps: u64,
    /// Delivery records in the state `retrying`.
    pub retrying: u64,
    /// Delivery records in the state `parked`.
    pub parked: u64,
    /// Keys whose messages wait behind a failed one.
    pub blocked_keys: u64,
    /// Of those, keys with a marker.
    pub parked_keys: u64,
    /// Delivery records in the state `scheduled`, and unread messages that are not due.
    pub scheduled: u64,
    /// Delivery records in the state `dead`.
    pub dead: u64,
    /// Delivery records in the state `expired`.
    pub expired: u64,
    /// The result of its last scheduled reconciliation, if any.
    pub reconciled: Option<Reconciled>,
}
