//! The contract of a store, as the operator sees it.

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use serde::Serialize;
use uuid::Uuid;

use crate::admin::{CommitLedger, ExceptionCursor, Operate, Status};
use crate::delivery::{Destination, RequestAction};
use crate::health::{Finding, Reconciled};
use crate::message::{
    DeliveryState, Edit, Edited, Headers, Message, Seq, StoreError, TopicPattern,
};

/// The store operations behind operator tools. None needs or disturbs a running relay.
#[async_trait]
pub trait Admin: Operate + CommitLedger {
    /// Creates or upgrades the schema, and returns its version. It is idempotent.
    async fn migrate(&self) -> Result<u32, StoreError>;

    /// Creates or updates these destinations, and leaves all others unchanged. A change of patterns
    /// takes effect at the current last seq. Unlike a starting relay, this does not wait for the
    /// relays that run with other settings.
    async fn declare(&self, destinations: &[Destination]) -> Result<(), StoreError>;

    /// Returns the destinations as they were last declared, by name.
    async fn declared(&self) -> Result<Vec<Destination>, StoreError>;

    /// Backlog, age, rate and delivery records of each destination. It counts every record, and no
    /// message after a marker. [`Admin::reading`] has what waits, at a bounded cost.
    async fn status(&self) -> Result<Status, StoreError>;

    /// Returns the status, and what waits at each destination, from one snapshot.
    async fn reading(
        &self,
        _counting: crate::admin::Counting,
    ) -> Result<crate::admin::Reading, StoreError> {
        Ok(self.status().await?.into())
    }

    /// Returns the matching delivery records, by seq and destination.
    async fn exceptions(&self, filter: &ExceptionFilter) -> Result<ExceptionPage, StoreError>;

    /// One message with its state at every destination, by id; `None` when it is not retained.
    async fn message(&self, id: Uuid) -> Result<Option<MessageDetail>, StoreError>;

    /// Stores a request for the leader of `destination`, and returns the number of selected
    /// messages.
    async fn request(
        &self,
        destination: &str,
        action: RequestAction,
        selection: &Selection,
    ) -> Result<u64, StoreError>;

    /// Stores edited copies of messages that are dead at `destination`, requests their resend, and
    /// returns their number. It skips messages that are not dead. The original messages stay
    /// unchanged.
    ///
    /// # Errors
    /// An edit exceeds a limit. Then no edit is stored.
    async fn edit(&self, destination: &str, edits: &[Edit]) -> Result<u64, StoreError>;

    /// What [`Admin::adopt`] would do.
    async fn adoption(&self) -> Result<Adoption, StoreError>;

    /// Makes this store the authoritative one, and returns the names of its destinations. It starts
    /// a new incarnation, which no broker knows. Delivery resumes at the current cursors.
    ///
    /// This also applies to a store that was not copied or moved, because a store cannot always
    /// detect that it was restored from a backup. Messages that were sent since the backup are then
    /// sent again.
    async fn adopt(&self) -> Result<Vec<String>, StoreError>;

    /// Records that the declared address of `destination` leads to the broker log with the id
    /// `log`. This is for directories, whose path names a different log on each machine.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if that address led to another log before, because this one lacks
    /// the sent messages. That lasts until the address changes or the store is adopted. It also
    /// fails, whatever the address, while a live relay delivers the destination to another log.
    async fn note_log(&self, destination: &str, log: Uuid) -> Result<(), StoreError>;

    /// Returns the audit log, newest first.
    async fn audit(&self, filter: &AuditFilter) -> Result<Vec<Decision>, StoreError>;

    /// Records the result of a reconciliation of `destination`, for [`Admin::status`].
    async fn note_reconciled(
        &self,
        destination: &str,
        found: &Reconciled,
    ) -> Result<(), StoreError>;

    /// Checks the store for known problems.
    async fn doctor(&self) -> Result<Vec<Finding>, StoreError>;

    /// Enqueues `messages` and moves the position of `source` from `from` to `to`, in one
    /// transaction.
    ///
    /// # Errors
    /// [`StoreError::Refused`] when the position is not `from`: another process is importing the
    /// source.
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
    async fn alerts(&self) -> Result<Vec<crate::health::FiringAlert>, StoreError> {
        Ok(Vec::new())
    }

    /// Returns the sessions that block the store's users, or none if that cannot be found out. It
    /// waits for no lock, and needs no connection that a blocked call holds.
    async fn blockers(&self) -> Vec<crate::health::Blocker> {
        Vec::new()
    }

    /// Returns what relays have saved to notice a restored inbox, with each consumer's name.
    #[doc(hidden)]
    async fn landmarks(&self) -> Result<Vec<(String, String)>, StoreError> {
        Ok(Vec::new())
    }

    /// Replaces one consumer's landmark. By default the store keeps none.
    #[doc(hidden)]
    async fn save_landmark(&self, _consumer: &str, _state: &str) -> Result<(), StoreError> {
        Ok(())
    }

    /// Returns where relays keep their unresolved alerts. `None`: this store keeps none.
    fn open_alerts(&self) -> Option<&dyn crate::health::OpenAlerts> {
        None
    }

    /// Returns the relays whose last [visit](crate::Visitable::visit) is still valid. They serve
    /// this store without a heartbeat while it is idle.
    async fn visitors(&self) -> Result<Vec<crate::visit::Visitor>, StoreError> {
        Ok(Vec::new())
    }

    /// Measures or estimates the disk use of the messages. `None`: this store cannot.
    async fn disk_use(&self) -> Result<Option<crate::admin::DiskUse>, StoreError> {
        Ok(None)
    }

    /// Returns the size of the largest payload that the store accepts, in bytes.
    async fn payload_limit(&self) -> Result<usize, StoreError> {
        Ok(crate::message::limits::PAYLOAD_BYTES_MAX)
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

    /// Returns the port through which relays with different configurations agree. Without it, the
    /// relay that started last declares for all. A wrapper must forward it.
    #[doc(hidden)]
    fn fleet(&self) -> Option<&dyn crate::fleet::Fleet> {
        None
    }

    /// Returns the port for timers, if this store has one.
    fn timers(&self) -> Option<&dyn crate::admin::TimerAdmin> {
        None
    }

    /// Returns the port for dedup keys, if this store has one.
    fn dedup(&self) -> Option<&dyn crate::admin::DedupAdmin> {
        None
    }

    /// Returns the port for erasure, if this store has one.
    fn erasure(&self) -> Option<&dyn crate::admin::Erase> {
        None
    }

    /// Returns the port for searches and history, if this store has one.
    fn inspect(&self) -> Option<&dyn crate::admin::Inspect> {
        None
    }
}

/// A store that is about to be adopted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Adoption {
    /// Its last recorded location; `None` if no relay has ever opened it.
    pub was: Option<String>,
    /// Where it is now.
    pub is: String,
    /// Why a relay does not open it here; `None` when it does.
    pub problem: Option<String>,
    /// Where each destination resumes, by name.
    pub destinations: Vec<Standing>,
}

/// The position of a destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Standing {
    /// Its name.
    pub name: String,
    /// Every seq at or below is accounted for.
    pub cursor: Seq,
}

/// Selects delivery records.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExceptionFilter {
    /// Of this destination only.
    pub destination: Option<String>,
    /// In this state only.
    pub state: Option<DeliveryState>,
    /// Starts after this record: pass the previous page's `next`.
    pub after: Option<ExceptionCursor>,
    /// The page size; 0 counts as 100. A store may end a page earlier.
    pub limit: usize,
}

/// One page of delivery records.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExceptionPage {
    /// The rows.
    pub rows: Vec<ExceptionRow>,
    /// The cursor for the next page; `None` on the last page.
    pub next: Option<ExceptionCursor>,
}

/// A delivery record with its message's metadata.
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
    /// The broker's last error.
    pub last_error: Option<String>,
    /// Its key waits for it.
    pub blocks_key: bool,
    /// When it was enqueued.
    pub created_at: DateTime<Utc>,
    /// When the record last changed: for a dead message, when it was dead-lettered. `None` if that
    /// was not recorded.
    pub updated_at: Option<DateTime<Utc>>,
}

/// A complete message with its state at every destination.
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
    /// The edited copies that destinations get instead.
    #[serde(skip)]
    pub edits: Vec<Edited>,
}

/// Which messages a request names.
#[derive(Clone, Debug, PartialEq)]
pub enum Selection {
    /// These, by id. Unknown ids are not counted.
    Ids(Vec<Uuid>),
    /// These, by id, except those that were sent or discarded.
    Open(Vec<Uuid>),
    /// These, by position. Those that are not retained are not counted.
    Seqs(Vec<Seq>),
    /// These, by position, as long as they are dead or expired.
    Still(Vec<Seq>),
    /// Every dead (and optionally expired) message of the destination, created in this window.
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

/// Selects audit records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditFilter {
    /// Recorded at or after this time.
    pub since: Option<DateTime<Utc>>,
    /// Older than the record with this id.
    pub before: Option<i64>,
    /// The most records to return, newest first.
    pub limit: u32,
}

/// An audit record of an operator's action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Decision {
    /// Increases with each record.
    pub id: i64,
    /// When.
    pub at: DateTime<Utc>,
    /// The database login; `None` if the store has no logins.
    pub login: Option<String>,
    /// The client's address; `None` for a local connection.
    pub address: Option<String>,
    /// `resend`, `discard`, `unblock`, `cancel`, `pause`, `resume`, `declare`, `rename`, `remove`, `adopt`, `retention`,
    /// `forget_unrouted` or `recover`.
    pub action: String,
    /// The destination, or whatever else it was about.
    pub subject: String,
    /// How many messages it named.
    pub messages: u64,
}
