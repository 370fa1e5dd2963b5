//! Messages of services whose data is in another database: stored first, sent once the service has committed.

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::message::{Message, StoreError};

/// The outcome of a client's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Its message is to be sent.
    Committed,
    /// Its message is discarded.
    RolledBack,
}

impl Verdict {
    /// The word used in SQL and JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Committed => "committed",
            Self::RolledBack => "rolled_back",
        }
    }

    /// Parses the result of [`Self::as_str`].
    pub fn from_word(word: &str) -> Option<Self> {
        [Self::Committed, Self::RolledBack]
            .into_iter()
            .find(|verdict| verdict.as_str() == word)
    }
}

/// A message to be prepared.
#[derive(Clone, Debug, PartialEq)]
pub struct Prepare {
    /// The message; it keeps its id when it is enqueued.
    pub message: Message,
    /// The delay before the relay first asks the client for the verdict.
    pub check_after: Duration,
    /// Most undecided messages of one client.
    pub undecided_max: u64,
}

/// What became of a [`Prepare`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preparation {
    /// It is stored, durably.
    New,
    /// It was there before: undecided, or with its verdict.
    Known(Option<Verdict>),
    /// Another message has its id. Nothing was stored.
    Taken,
    /// The client has too many undecided ones. Nothing was stored.
    Full,
}

/// An undecided message that is due for a check with its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// The message.
    pub id: Uuid,
    /// The number of checks, including this one.
    pub checks: u32,
    /// When it was prepared.
    pub prepared_at: DateTime<Utc>,
}

/// A check that returned no verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutOff {
    /// The delay before the next check.
    pub wait: Duration,
    /// The client's response, for operators; at most [`crate::limits::ERROR_TEXT_BYTES_MAX`].
    pub answer: String,
    /// It has had enough checks to alert an operator.
    pub overdue: bool,
}

/// The undecided messages of one client.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Undecided {
    /// The client.
    pub client: String,
    /// How many.
    pub count: u64,
    /// Those that have had enough checks to alert an operator.
    pub overdue: u64,
    /// Age of the oldest.
    pub oldest_seconds: f64,
    /// The client's last response about an overdue message.
    pub last_answer: Option<String>,
}

/// Where prepared messages are kept. A client sees and decides its own only.
///
/// # Cancellation
/// Every call is atomic and safe to repeat, even if its future is dropped.
#[async_trait]
pub trait PreparedStore: Send + Sync {
    /// Stores a message, which is not sent until it is decided.
    async fn prepare(&self, client: &str, prepare: &Prepare) -> Result<Preparation, StoreError>;

    /// Enqueues or discards a message in one transaction, unless it is already decided. Returns its
    /// current verdict, or `None` if the client has no such message.
    async fn decide(
        &self,
        client: &str,
        id: Uuid,
        verdict: Verdict,
    ) -> Result<Option<Verdict>, StoreError>;

    /// Claims up to `limit` messages that are due for a check. No other caller gets them for the
    /// duration `patience`.
    async fn questions(
        &self,
        client: &str,
        limit: usize,
        patience: Duration,
    ) -> Result<Vec<Question>, StoreError>;

    /// Records that a check returned no verdict, and schedules the next.
    async fn put_off(&self, id: Uuid, put_off: &PutOff) -> Result<(), StoreError>;

    /// Summarizes the undecided messages of each client that has any.
    async fn undecided(&self) -> Result<Vec<Undecided>, StoreError>;
}
