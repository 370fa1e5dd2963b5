//! The contract of a store, as the operator sees it.

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use serde::Serialize;
use uuid::Uuid;

use crate::{
    CommitLedger, ConsumerStatus, DeliveryState, Destination, Edit, Edited, ExceptionCursor,
    Headers, LeadReport, Message, Operate, Reconciled, RelayReport, RequestAction, Seq, StoreError,
    TopicPattern, Unrouted,
};

/// What the operator's tools ask of a store. None of it needs, or disturbs, a running relay.
#[async_trait]
pub trait Admin: Operate + CommitLedger {
    /// Creates or upgrades the schema; answers the version it now has. Running it again does
    /// nothing.
    async fn migrate(&self) -> Result<u32, StoreError>;

    /// Makes the store's destinations be these: new ones are created, known ones updated (a
    /// change of patterns takes effect at the current last seq), others left alone.
    async fn declare(&self, destinations: &[Destination]) -> Result<(), StoreError>;

    /// The store's destinations as they were declared last, by name. Each relay that starts declares those of its
    /// file, so that of two files the later one is in force.
    async fn declared(&self) -> Result<Vec<Destination>, StoreError>;

    /// Backlog, age, rate and delivery records of each destination. It counts every record, and no
    /// message after a marker. [`Admin::reading`] has what waits, at a bounded cost.
    async fn status(&self) -> Result<Status, StoreError>;

    /// Returns the status, and what waits at each destination, from one snapshot.
    async fn reading(&self, _counting: crate::Counting) -> Result<crate::Reading, StoreError> {
        Ok(self.status().await?.into())
    }

    /// Delivery rows that match, by seq and destination.
    async fn exceptions(&self, filter: &ExceptionFilter) -> Result<ExceptionPage, StoreError>;

    /// One message with its state at every destination, by id; `None` when it is not retained.
    async fn message(&self, id: Uuid) -> Result<Option<MessageDetail>, StoreError>;

    /// Leaves a request for the leader of `destination`; answers how many messages it names.
    async fn request(
        &self,
        destination: &str,
        action: RequestAction,
        selection: &Selection,
    ) -> Result<u64, StoreError>;

    /// Has `destination` be sent something else in place of messages that are dead there, and asks for those again;
    /// answers how many they are. What is not dead is left alone. The messages stay as they were committed.
    ///
    /// # Errors
    /// When one of them is out of bounds: then none was edited.
    async fn edit(&self, destination: &str, edits: &[Edit]) -> Result<u64, StoreError>;

    /// What [`Admin::adopt`] would do.
    async fn adoption(&self) -> Result<Adoption, StoreError>;

    /// Declares that this store is now the one: a new history of it begins here, which no broker
    /// knows, and progress goes on where it stands. Answers the destinations.
    ///
    /// It does so for a store at home as well, for one that was set back does not always know it:
    /// then messages are sent again that were sent since.
    async fn adopt(&self) -> Result<Vec<String>, StoreError>;

    /// Notes that `destination` is delivered to the log with the id `log`, under the address that was
    /// declared. For addresses that mean another log on each machine: a folder's.
    ///
    /// # Errors
    /// [`StoreError::Refused`] when that address led to another log before, until the address is
    /// changed or the store adopted: what was sent is not in this one. And, whatever the address, while a
    /// relay that is alive delivers it to another log.
    async fn note_log(&self, destination: &str, log: Uuid) -> Result<(), StoreError>;

    /// What operators have decided, newest first.
    async fn audit(&self, filter: &AuditFilter) -> Result<Vec<Decision>, StoreError>;

    /// Notes what was found when the ledgers of `destination` were compared: [`Admin::status`] tells it.
    async fn note_reconciled(
        &self,
        destination: &str,
        found: &Reconciled,
    ) -> Result<(), StoreError>;

    /// Looks for everything that is known to hurt.
    async fn doctor(&self) -> Result<Vec<Finding>, StoreError>;

    /// Enqueues `messages` and moves the position of `source` from `from` to `to`, in one
    /// transaction.
    ///
    /// # Errors
    /// [`StoreError::Refused`] when the position is not `from`: somebody else imports the source.
    async fn import(
        &self,
        source: &str,
        from: u64,
        to: u64,
        messages: &[Message],
    ) -> Result<(), StoreError>;

    /// The position of `source`: 0 when it was never imported.
    async fn import_position(&self, source: &str) -> Result<u64, StoreError>;

    /// Returns the alerts that live relays have [reported](crate::Store::report_with_alerts).
    async fn alerts(&self) -> Result<Vec<crate::FiringAlert>, StoreError> {
        Ok(Vec::new())
    }

    /// Returns where relays keep their unresolved alerts. `None`: this store keeps none.
    fn open_alerts(&self) -> Option<&dyn crate::OpenAlerts> {
        None
    }

    /// Returns the relays whose last [visit](crate::Visitable::visit) is still valid. They serve
    /// this store without a heartbeat while it is idle.
    async fn visitors(&self) -> Result<Vec<crate::Visitor>, StoreError> {
        Ok(Vec::new())
    }

    /// Measures or estimates the disk use of the messages. `None`: this store cannot.
    async fn disk_use(&self) -> Result<Option<crate::DiskUse>, StoreError> {
        Ok(None)
    }

    /// Returns the size of the largest payload that the store accepts, in bytes.
    async fn payload_limit(&self) -> Result<usize, StoreError> {
        Ok(crate::limits::PAYLOAD_BYTES_MAX)
    }

    /// Sets that size, for every writer. Messages that are already stored are still delivered.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if `bytes` is not between 1 MiB and 16 MiB.
    async fn set_payload_limit(&self, bytes: usize) -> Result<(), StoreError> {
        Err(StoreError::Refused {
            problem: format!("it cannot have a payload limit of {bytes} bytes"),
            cure: "keep the default".to_owned(),
        })
    }

    /// Creates the triggers that reject a deletion of unsent messages, or drops them. Returns
    /// whether that changed anything.
    async fn set_protected(&self, _wanted: bool) -> Result<bool, StoreError> {
        Err(StoreError::Refused {
            problem: "it cannot protect unsent messages".to_owned(),
            cure: "deny clean-up jobs the privilege to delete messages".to_owned(),
        })
    }

    /// Returns the port for timers, if this store has one.
    fn timers(&self) -> Option<&dyn crate::TimerAdmin> {
        None
    }

    /// Returns the port for dedup keys, if this store has one.
    fn dedup(&self) -> Option<&dyn crate::DedupAdmin> {
        None
    }

    /// Returns the port for erasure, if this store has one.
    fn erasure(&self) -> Option<&dyn crate::Erase> {
        None
    }

    /// Returns the port for searches and history, if this store has one.
    fn inspect(&self) -> Option<&dyn crate::Inspect> {
        None
    }
}

/// A store that is about to be adopted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Adoption {
    /// Where it was last at home; `None` when no relay has ever opened it.
    pub was: Option<String>,
    /// Where it is now.
    pub is: String,
    /// Why a relay does not open it here; `None` when it does.
    pub problem: Option<String>,
    /// Where each destination goes on, by name.
    pub destinations: Vec<Standing>,
}

/// Where a destination stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Standing {
    /// Its name.
    pub name: String,
    /// Every seq at or below is accounted for.
    pub cursor: Seq,
}

/// The store at a glance.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Status {
    /// Last seq taken.
    pub last_seq: Seq,
    /// One for each destination, by name.
    pub destinations: Vec<DestinationStatus>,
    /// Messages that no route covers, by topic.
    pub unrouted: Vec<UnroutedStatus>,
    /// Relays that have beaten here lately, by name.
    pub relays: Vec<RelayStatus>,
    /// Consumers, as the relay that watches them sees them.
    pub consumers: Vec<ConsumerStatus>,
}

/// A relay at a glance.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RelayStatus {
    /// Its name.
    pub instance: String,
    /// Seconds since its last beat.
    pub silent_seconds: f64,
    /// It has beaten within its own lease's time.
    pub alive: bool,
}

impl RelayStatus {
    /// Of a relay that reports its time to live, or not: older programs do not.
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

/// Seconds after which a relay that does not say its time to live counts as dead.
const LEASE_TTL_UNKNOWN: f64 = 30.0;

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
    /// Topic patterns in force.
    pub patterns: Vec<String>,
    /// Broker URL without secrets.
    pub broker: String,
    /// Relay that holds its lease. A dead one does until another takes over.
    pub owner: Option<String>,
    /// What that relay says of it; `None` when it does not beat any more, or has said nothing yet.
    #[serde(flatten, serialize_with = "crate::deprecated::lead_and_rate")]
    pub lead: Option<LeadReport>,
    /// Lease epoch.
    pub epoch: i64,
    /// It is paused.
    pub paused: bool,
    /// Every seq at or below is accounted for, but for gaps.
    pub cursor: Seq,
    /// Messages that are due and that no relay has tried yet, those in gaps included.
    pub pending: u64,
    /// Whether `pending` was counted to the last one; a large one is estimated.
    pub pending_exact: bool,
    /// Seconds since the oldest of them became due; `None` when there is none.
    pub oldest_pending_seconds: Option<f64>,
    /// Open gaps.
    pub gaps: u64,
    /// Rows by state.
    pub retrying: u64,
    /// Rows by state.
    pub parked: u64,
    /// Keys whose messages wait behind a failed one.
    pub blocked_keys: u64,
    /// Of those, keys with a marker.
    pub parked_keys: u64,
    /// Rows by state, and unread messages that are not due.
    pub scheduled: u64,
    /// Rows by state.
    pub dead: u64,
    /// Rows by state.
    pub expired: u64,
    /// What was found when its ledgers were last compared on a schedule; `None`: they never were.
    pub reconciled: Option<Reconciled>,
}

/// Which delivery rows.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExceptionFilter {
    /// Of this destination only.
    pub destination: Option<String>,
    /// In this state only.
    pub state: Option<DeliveryState>,
    /// Behind this row: what the page before says.
    pub after: Option<ExceptionCursor>,
    /// At most so many; 0 counts as 100. A store may end a page earlier.
    pub limit: usize,
}

/// Some delivery rows, and where to go on.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExceptionPage {
    /// The rows.
    pub rows: Vec<ExceptionRow>,
    /// Behind the last of them; `None`: there are no more.
    pub next: Option<ExceptionCursor>,
}

/// A delivery row with the head of its message.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ExceptionRow {
    /// The destination.
    pub destination: String,
    /// The message's position.
    pub seq: Seq,
    /// The message's id.
    pub id: Uuid,
    /// Its topic.
    pub topic: String,
    /// Its key.
    pub key: Option<String>,
    /// The row's state.
    pub state: DeliveryState,
    /// Failed attempts.
    pub attempts: u32,
    /// When it is due.
    pub next_attempt: Option<DateTime<Utc>>,
    /// What the broker said last.
    pub last_error: Option<String>,
    /// Its key waits for it.
    pub blocks_key: bool,
    /// When it was enqueued.
    pub created_at: DateTime<Utc>,
    /// Since when the row is as it is: of a dead message, when it failed for good. `None`: nobody has noted it.
    pub updated_at: Option<DateTime<Utc>>,
}

/// One message, whole, with its state at every destination.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct MessageDetail {
    /// Its position.
    pub seq: Seq,
    /// Its id.
    pub id: Uuid,
    /// Its topic.
    pub topic: String,
    /// Its key.
    pub key: Option<String>,
    /// Its content type.
    pub content_type: String,
    /// Its headers.
    pub headers: Headers,
    /// Its body.
    #[serde(skip)]
    pub payload: bytes::Bytes,
    /// When it was enqueued.
    pub created_at: DateTime<Utc>,
    /// (destination, status): `pending`, `sent`, a [`DeliveryState`] word (`discarded` among them), or
    /// `unrouted`.
    pub statuses: Vec<(String, String)>,
    /// What destinations are sent in its place.
    #[serde(skip)]
    pub edits: Vec<Edited>,
}

/// Which messages a request names.
#[derive(Clone, Debug, PartialEq)]
pub enum Selection {
    /// These, by id. Unknown ids are not counted.
    Ids(Vec<Uuid>),
    /// These, by id, as long as somebody may decide about them: not those that were sent or discarded.
    Open(Vec<Uuid>),
    /// These, by position. Those that are not retained are not counted.
    Seqs(Vec<Seq>),
    /// These, by position, as long as they are dead or expired.
    Still(Vec<Seq>),
    /// Every dead (and, if so, expired) message of the destination, created in this window.
    Dead {
        /// Created at or after.
        since: Option<DateTime<Utc>>,
        /// Created before.
        until: Option<DateTime<Utc>>,
        /// Expired ones as well.
        expired: bool,
    },
    /// Every message whose route covers it, created in this window, whatever its state.
    Window {
        /// Created at or after.
        since: DateTime<Utc>,
        /// Created before.
        until: DateTime<Utc>,
        /// Of these topics only.
        topic: Option<TopicPattern>,
        /// Of this key only.
        key: Option<String>,
    },
}

/// Which decisions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditFilter {
    /// Made since.
    pub since: Option<DateTime<Utc>>,
    /// Made before the one with this id.
    pub before: Option<i64>,
    /// At most so many, the newest ones.
    pub limit: u32,
}

/// Something that an operator has decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Decision {
    /// Counts up.
    pub id: i64,
    /// When.
    pub at: DateTime<Utc>,
    /// By whom, as the database knows it; `None` where a store has no logins.
    pub login: Option<String>,
    /// From where; `None` on the same machine.
    pub address: Option<String>,
    /// `resend`, `discard`, `unblock`, `cancel`, `pause`, `resume`, `declare`, `rename`, `remove`, `adopt`, `retention`,
    /// `forget_unrouted` or `recover`.
    pub action: String,
    /// The destination, or whatever else it was about.
    pub subject: String,
    /// How many messages it named.
    pub messages: u64,
}

/// One thing the doctor found.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Finding {
    /// How bad.
    pub severity: Severity,
    /// Short name, stable: `xmin_held`, `sequence_cache`, ….
    pub check: String,
    /// One sentence with the numbers.
    pub text: String,
    /// What to do; empty when all is well.
    pub cure: String,
}

impl Finding {
    pub(crate) const UNKNOWN: &str = "unknown: ";

    /// Returns whether the check [could not be made](crate::store_rules::unknown_finding).
    pub fn is_unknown(&self) -> bool {
        self.text.starts_with(Self::UNKNOWN)
    }
}

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// As it should be.
    Ok,
    /// Look at it soon.
    Warning,
    /// Messages stop, or could be lost.
    Error,
}

/// Age from now, for status lines.
pub fn age(since: DateTime<Utc>, now: DateTime<Utc>) -> Duration {
    (now - since).to_std().unwrap_or_default()
}
