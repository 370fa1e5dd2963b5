//! The database's side of the consumer contract: the calls that `consumer/README.md` describes.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
pub use commitsend_lite::PoolUsage;
use commitsend_lite::internal::Listen;
use uuid::Uuid;

use crate::consumer::{InboxError, Record};
use crate::health::ConsumerReport;

/// An inbox whose database counts attempts and decides whether a message may run. `Tx` is the
/// inbox's transaction. A method without a `Tx` uses one connection, and commits its own.
#[async_trait]
pub trait InboxContract<Tx: Send>: Send + Sync {
    /// Returns what the login can do. An error means that the database is unavailable.
    async fn check(&self, consumer: &str) -> Result<InboxAccess, InboxError>;

    /// Fails if the database works neither on a pooled connection nor on a fresh one.
    async fn probe(&self, consumer: &str) -> Result<(), InboxError>;

    /// Returns the id of a record whose `id` is derived from its position.
    async fn identify(&self, consumer: &str, id: Uuid, created_ms: i64)
    -> Result<Uuid, InboxError>;

    /// Records that the process `run` begins attempts.
    async fn start(
        &self,
        consumer: &str,
        references: &str,
        run: Uuid,
        alone: bool,
    ) -> Result<(), InboxError>;

    /// Decides what happens to each message, in the handler's transaction.
    async fn claim(&self, tx: &mut Tx, claim: InboxClaim<'_>) -> Result<InboxTicket, InboxError>;

    /// Verifies that `tx` is still the transaction of `ticket`, if there is one, and commits. With
    /// `chain` it may begin the next transaction in the same round trip.
    async fn commit_claimed(
        &self,
        tx: Tx,
        ticket: Option<&InboxTicket>,
        chain: bool,
    ) -> Result<Option<Tx>, InboxCommitError>;

    /// Rolls back after a handler's error. Returns whether the handler had ended the transaction.
    async fn roll_back(&self, tx: Tx, ticket: &InboxTicket) -> Option<EndedTransaction>;

    /// Ends the session of `ticket` from another connection, with the statement that it is running.
    async fn terminate(&self, ticket: &InboxTicket) -> Result<(), InboxError>;

    /// Takes over a message that was not applied, so that it can be acknowledged.
    async fn defer(&self, deferral: Deferral<'_>) -> Result<DeferralOutcome, InboxError>;

    /// Returns deferred messages whose turn has come, each key in its order.
    async fn due(&self, consumer: &str) -> Result<Vec<DeferredMessage>, InboxError>;

    /// Calls `inbox_fetch`: keeps the leases of the process `run` on the lanes in `held`, releases
    /// its others, and returns up to `max_rows` messages of further lanes, each lane in its order.
    /// Returns `None` if the function or the privilege on it is missing.
    async fn fetch_queue(
        &self,
        consumer: &str,
        run: Uuid,
        held: &str,
        max_rows: u32,
    ) -> Result<Option<Vec<DeferredMessage>>, InboxError> {
        let _ = (consumer, run, held, max_rows);
        Ok(None)
    }

    /// Calls `inbox_requeue`, which is [`InboxContract::defer`] without `max_pending`. Unless it
    /// `uses_attempt`, the message waits for `retry`, or without one for an outage's backoff.
    /// An inbox that implements [`InboxContract::fetch_queue`] must implement this too.
    async fn requeue(
        &self,
        deferral: Deferral<'_>,
        uses_attempt: bool,
    ) -> Result<DeferralOutcome, InboxError> {
        let _ = (deferral, uses_attempt);
        Err(InboxError::Other(
            "this inbox does not implement InboxContract::requeue".into(),
        ))
    }

    /// Stores a report and an event. Returns whether a process of the consumer crashed lately.
    async fn heartbeat(&self, heartbeat: InboxHeartbeat<'_>) -> Result<bool, InboxError>;

    /// Deletes the consumer's inbox rows that are older than `age`.
    async fn prune_consumer(&self, consumer: &str, age: Duration) -> Result<(), InboxError>;

    /// Calls `inbox_requeue` for messages of one lane that have not run, in their order. After an
    /// error, any number of the first ones may be stored.
    async fn requeue_lane(
        &self,
        deferrals: &[Deferral<'_>],
    ) -> Result<Vec<DeferralOutcome>, InboxError> {
        let mut outcomes = Vec::with_capacity(deferrals.len());
        for deferral in deferrals {
            outcomes.push(self.requeue(*deferral, true).await?);
        }
        Ok(outcomes)
    }

    /// Sets the level of a transaction that has run no statement yet, and of no later one.
    async fn isolate(&self, tx: &mut Tx, level: Isolation) -> Result<(), InboxError> {
        let _ = (tx, level);
        Err(InboxError::Other(
            "this inbox does not implement InboxContract::isolate".into(),
        ))
    }

    /// Returns the calls that know a process by its run. Handlers without a transaction need them.
    fn runs(&self) -> Option<&dyn InboxRuns<Tx>> {
        None
    }

    /// Returns the limit and the use of the inbox's pool, if it has a limit.
    fn pool_usage(&self) -> Option<PoolUsage> {
        None
    }
}

/// The calls of a schema that has the table `inbox_run`. A consumer makes the others only after
/// [`InboxRuns::fetch_lanes`] has returned `Some`.
#[async_trait]
pub trait InboxRuns<Tx: Send>: Send + Sync {
    /// Takes a connection for the calls that must not wait for the pool, which get it as
    /// `reserved`. It has no open transaction between them, and is dropped after an error.
    async fn reserve(&self) -> Result<Tx, InboxError>;

    /// Calls `inbox_fetch_lanes`. Returns `None` if the function or the privilege on it is missing.
    async fn fetch_lanes(
        &self,
        reserved: Option<&mut Tx>,
        fetch: InboxFetch<'_>,
    ) -> Result<Option<Vec<DeferredMessage>>, InboxError>;

    /// Like [`InboxContract::heartbeat`], for the process `run`, which sends one every `interval`.
    /// The event may also be `stopping`. With a `report`, it also returns the response of
    /// `inbox_run_report`.
    async fn run_heartbeat(
        &self,
        reserved: Option<&mut Tx>,
        heartbeat: InboxHeartbeat<'_>,
        run: Uuid,
        interval: Duration,
        report: Option<&str>,
    ) -> Result<(bool, Option<String>), InboxError>;

    /// Like [`InboxContract::requeue`], and calls `inbox_record_failure` in the same transaction.
    async fn requeue_failed(
        &self,
        deferral: Deferral<'_>,
        uses_attempt: bool,
        failure: InboxFailure<'_>,
    ) -> Result<DeferralOutcome, InboxError>;

    /// Calls `inbox_record`. Returns an empty text if the attempt may begin, and otherwise each
    /// message's suspect limit, separated by commas.
    async fn record(
        &self,
        consumer: &str,
        references: &str,
        run: Uuid,
        suspect_limit: u32,
        alone: bool,
    ) -> Result<String, InboxError>;

    /// Replaces [`InboxContract::claim`]. `claim.started` is set after [`InboxRuns::record`].
    async fn claim_recorded(
        &self,
        tx: &mut Tx,
        claim: InboxClaim<'_>,
    ) -> Result<InboxTicket, InboxError>;

    /// Returns the letters of the verdicts that `claim` would get now.
    async fn peek(&self, claim: InboxClaim<'_>) -> Result<String, InboxError>;

    /// Returns a digit for each of a broker's messages: `1` if its key is leaving the queue, and
    /// `0` if the message must move there.
    async fn draining(&self, consumer: &str, references: &str) -> Result<String, InboxError>;

    /// Returns the payload of the notifications that wake `consumer`, if the database has any.
    #[doc(hidden)]
    fn wake_up_payload(&self, _consumer: &str) -> Option<String> {
        None
    }

    /// Returns the inbox's pool, if its driver can receive those notifications.
    #[doc(hidden)]
    fn listen_pool(&self) -> Option<Arc<dyn Listen>> {
        None
    }
}

/// The isolation level of a handler's transaction. It displays as SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Isolation {
    /// `READ COMMITTED`.
    ReadCommitted,
    /// `REPEATABLE READ`.
    RepeatableRead,
    /// `SERIALIZABLE`.
    Serializable,
}

impl fmt::Display for Isolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ReadCommitted => "read committed",
            Self::RepeatableRead => "repeatable read",
            Self::Serializable => "serializable",
        })
    }
}

/// The arguments of `inbox_record_failure`.
#[derive(Clone, Copy, Debug)]
pub struct InboxFailure<'a> {
    /// The message's id.
    pub id: Uuid,
    /// Its type, which is empty if it has none.
    pub event_type: &'a str,
    /// Where its handler failed.
    pub trace: Option<&'a str>,
}

/// The arguments of `inbox_fetch_lanes`.
#[derive(Clone, Copy, Debug)]
pub struct InboxFetch<'a> {
    /// The consumer's name.
    pub consumer: &'a str,
    /// The process.
    pub run: Uuid,
    /// 32 hex digits for each lane whose lease it keeps.
    pub held: &'a str,
    /// The most messages to return. With 0 the call only renews and releases.
    pub max_rows: u32,
    /// The most messages of one lane, at least 1.
    pub lane_rows: u32,
}

/// What a login can do with an inbox.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InboxAccess {
    /// It can call the contract's functions. The text is a warning to log.
    Functions(Option<String>),
    /// It can only use the inbox's tables. The text gives the reason and the repair.
    Tables(String),
    /// It can do neither. The text gives the reason and the repair.
    Denied(String),
}

/// The arguments of `inbox_claim`.
#[derive(Clone, Copy, Debug)]
pub struct InboxClaim<'a> {
    /// The consumer's name.
    pub consumer: &'a str,
    /// 96 hex digits for each message.
    pub references: &'a str,
    /// The attempts of a deferred message, or `None` for messages from the broker.
    pub attempts: Option<u32>,
    /// Whether [`InboxContract::start`] or [`InboxRuns::record`] was called.
    pub started: bool,
    /// The handler's timeout.
    pub timeout: Duration,
}

/// The result of `inbox_claim`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InboxTicket {
    /// One letter for each message: `a` (apply), `d` (duplicate), `f` (dead-lettered), `s` (defer)
    /// or `w` (waiting).
    pub verdicts: String,
    /// Names the transaction.
    pub ticket: String,
    /// The server's number for the session, if the ticket does not identify it.
    pub session: Option<u64>,
}

/// The handler's transaction ended before the consumer ended it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EndedTransaction {
    /// The handler committed or rolled back.
    ByHandler,
    /// It did, or the server rolled back after a deadlock.
    ByHandlerOrDeadlock,
}

/// Why [`InboxContract::commit_claimed`] failed.
#[derive(Debug)]
#[non_exhaustive]
pub enum InboxCommitError {
    /// The transaction had ended.
    Ended(EndedTransaction),
    /// The verification failed, so the consumer did not commit.
    Verify(InboxError),
    /// The commit failed, or its result is unknown.
    Commit(InboxError),
}

/// The arguments of `inbox_defer` and `inbox_requeue`.
#[derive(Clone, Copy, Debug)]
pub struct Deferral<'a> {
    /// The consumer's name.
    pub consumer: &'a str,
    /// The message's reference.
    pub reference: &'a str,
    /// The message.
    pub record: &'a Record,
    /// What else is needed to apply it later.
    pub envelope: &'a [u8],
    /// The attempts of a deferred message, or `None` for one from the broker.
    pub attempts: Option<u32>,
    /// The error of a failed attempt.
    pub error: Option<&'a str>,
    /// The wait before the next attempt, or `None` if there is none.
    pub retry: Option<Duration>,
    /// The failed attempt's ticket, unless it was the commit that failed.
    pub ticket: Option<&'a str>,
    /// Attempts before the message is dead-lettered.
    pub max_attempts: u32,
    /// The most messages that may be retrying.
    pub max_pending: u32,
    /// Whether a dead letter blocks its key.
    pub block_key: bool,
}

/// The result of `inbox_defer` and `inbox_requeue`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DeferralOutcome {
    /// The message waits in the database.
    Waiting,
    /// It already had an outcome.
    Done,
    /// Too many messages are retrying. Call again later.
    Full,
    /// It is a dead letter.
    Dead {
        /// Its failed attempts.
        attempts: u32,
        /// The letter's error.
        error: String,
    },
}

impl DeferralOutcome {
    /// Reads the columns of `inbox_defer`.
    ///
    /// # Errors
    /// The outcome is unknown.
    pub fn parse(outcome: &str, attempts: u32, error: String) -> Result<Self, InboxError> {
        match outcome {
            "waiting" => Ok(Self::Waiting),
            "done" => Ok(Self::Done),
            "full" => Ok(Self::Full),
            "dead" => Ok(Self::Dead { attempts, error }),
            other => Err(InboxError::Other(
                format!("inbox_defer returned the unknown outcome {other:?}").into(),
            )),
        }
    }
}

/// A row of `inbox_fetch` or `inbox_due`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeferredMessage {
    /// The message's reference.
    pub reference: String,
    /// Its failed attempts.
    pub attempts: u32,
    /// Whether no other attempt may run beside it.
    pub alone: bool,
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// Its key.
    pub key: Option<Vec<u8>>,
    /// Its payload.
    pub payload: Vec<u8>,
    /// Everything else, as JSON.
    pub envelope: Vec<u8>,
}

/// The arguments of `report_consumer` and `inbox_heartbeat`.
#[derive(Clone, Copy, Debug)]
pub struct InboxHeartbeat<'a> {
    /// The consumer's name.
    pub consumer: &'a str,
    /// The process's name.
    pub instance: &'a str,
    /// `start`, `alive`, `progress` or `stop`.
    pub event: &'a str,
    /// Records that the broker deleted unread since the last heartbeat.
    pub lost: u64,
    /// The process's progress, or `None` before its first fetch.
    pub report: Option<&'a ConsumerReport>,
}

/// What a consumer asks of a source that subscribes to a queue.
#[derive(Clone)]
pub struct SubscriptionTerms {
    /// The most deliveries that may be unacknowledged.
    pub max_pending: usize,
    /// Awaited before each subscription, because a queue counts every delivery against its limit.
    pub ready: Arc<dyn ConsumerReady>,
}

/// See [`SubscriptionTerms::ready`].
#[async_trait]
pub trait ConsumerReady: Send + Sync {
    /// Returns when the consumer could apply a message.
    async fn wait(&self);
}
