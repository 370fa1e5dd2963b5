//! A consumer's queue in its inbox, as a destination that needs no broker.

use async_trait::async_trait;
use bytes::Bytes;
use chrono::{DateTime, Utc};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use crate::broker::Fence;
use crate::message::{Headers, StoreError};

/// Begins every error of an `inbox:` destination, for which a relay must blame no broker.
#[doc(hidden)]
pub const QUEUE_ERROR: &str = "cannot append to the queue of consumer";

/// Appends to the queues of the consumers in one database.
#[async_trait]
pub trait InboxAppender: Send + Sync {
    /// Checks that this login could append for `consumer` now. Writes nothing.
    async fn check_queue(&self, consumer: &str) -> Result<(), AppendError>;

    /// Like [`Admin::blockers`](crate::Admin::blockers), in this database.
    async fn blockers(&self) -> Vec<crate::health::Blocker> {
        Vec::new()
    }

    /// Appends all of `records` in order, or none, in a transaction of its own. It skips those that
    /// are applied, dead-lettered or waiting. Without records, it only tests the fence and the room.
    ///
    /// # Cancellation
    /// If the future is dropped, the records may or may not be appended.
    async fn append(
        &self,
        consumer: &str,
        fence: &Fence,
        records: &[AppendRecord],
    ) -> Result<Appended, AppendError>;
}

/// A message as a consumer's queue stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AppendRecord {
    /// See [`append_reference`].
    pub reference: String,
    /// The message's seq, which the consumer sees as its offset.
    pub offset: i64,
    /// The key that the message would have in Kafka.
    pub key: Option<Bytes>,
    /// The body.
    pub payload: Bytes,
    /// Everything else that a handler sees, as JSON.
    pub envelope: Vec<u8>,
    /// When it was enqueued.
    pub created_at: DateTime<Utc>,
    /// No handler gets it after this time.
    pub expires_at: Option<DateTime<Utc>>,
}

/// The result of [`InboxAppender::append`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Appended {
    /// Every record is in the queue, or was skipped as a duplicate.
    All,
    /// The queue is full. Nothing was appended.
    Full,
    /// A newer epoch has appended. Nothing was appended.
    Fenced {
        /// That epoch.
        newer: Option<i64>,
    },
}

impl Appended {
    /// Reads the columns of `inbox_append`.
    ///
    /// # Errors
    /// The outcome is unknown.
    pub fn parse(outcome: &str, epoch: Option<i64>) -> Result<Self, AppendError> {
        match outcome {
            "ok" => Ok(Self::All),
            "full" => Ok(Self::Full),
            "fenced" => Ok(Self::Fenced { newer: epoch }),
            other => Err(AppendError::Unavailable(format!(
                "inbox_append returned the unknown outcome {other:?}"
            ))),
        }
    }
}

/// Why nothing can be appended. Each text is the database's, without secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AppendError {
    /// The database has no inbox, or one from an earlier release.
    #[error("{0}")]
    Missing(String),
    /// The login lacks a privilege.
    #[error("{0}")]
    Denied(String),
    /// Another transaction holds a lock. The same call may succeed at once.
    #[error("{0}")]
    Busy(String),
    /// Any other cause.
    #[error("{0}")]
    Unavailable(String),
}

impl From<StoreError> for AppendError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Schema { problem, .. } => Self::Missing(problem),
            StoreError::Outage(cause) => Self::Unavailable(cause.to_string()),
            StoreError::Refused { problem, cure } => {
                Self::Unavailable(format!("{problem}. Hint: {cure}"))
            }
            other => Self::Unavailable(format!("failed to {other}")),
        }
    }
}

/// If a stored [`Destination::broker`](crate::Destination::broker) is `inbox:NAME`, returns the
/// consumer, and whether its queue is in the store's own database.
pub fn inbox_consumer(broker: &str) -> Option<(&str, bool)> {
    let rest = broker.strip_prefix("inbox:")?;
    Some(
        rest.split_once('?')
            .map_or((rest, true), |(name, _)| (name, false)),
    )
}

/// Returns the 96 hex digits that name one delivery to `consumer`: its id, its copy and its lane.
pub fn delivery_reference(
    consumer: &str,
    id: Uuid,
    key: Option<&[u8]>,
    payload: &[u8],
    headers: &Headers,
) -> String {
    let header = |name| headers.get(name).map_or("", String::as_str);
    let redrive = header("outbox-redrive");
    let is_ours = redrive
        .split_once(' ')
        .is_some_and(|(_, to)| to == consumer);
    let copy = Sha256::new()
        .chain_update(payload)
        .chain_update("\n")
        .chain_update(header("outbox-redelivery"))
        .chain_update("\n")
        .chain_update(if is_ours { redrive } else { "" });
    let lane = key.map_or(id, |key| prefix(Sha256::new().chain_update(key)));
    let (id, copy, lane) = (id.simple(), prefix(copy).simple(), lane.simple());
    format!("{id}{copy}{lane}")
}

/// Like [`delivery_reference`], for a message that a destination appends. A key has a lane for each
/// store that the header [`STORE_HEADER`](crate::STORE_HEADER) names. The lanes of a key differ only
/// in their last 16 digits.
pub fn append_reference(
    consumer: &str,
    id: Uuid,
    key: Option<&[u8]>,
    payload: &[u8],
    headers: &Headers,
) -> String {
    let mut reference = delivery_reference(consumer, id, key, payload, headers);
    let store = headers.get(crate::message::STORE_HEADER);
    if let (Some(key), Some(store)) = (key, store.filter(|name| !name.is_empty())) {
        let hash = Sha256::new().chain_update(store).chain_update("\n");
        let (own, _) = prefix(hash.chain_update(key)).as_u64_pair();
        reference.replace_range(80.., &format!("{own:016x}"));
    }
    reference
}

fn prefix(hash: Sha256) -> Uuid {
    let hash = hash.finalize();
    Uuid::from_bytes(std::array::from_fn(|at| hash[at]))
}
