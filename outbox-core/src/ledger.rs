//! What each side says it has of the messages: the ledgers that a reconciliation compares
//! (`docs/operations/reconcile.md`).

use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use uuid::Uuid;

use crate::{Seq, StoreError};

/// The outbox as a ledger: what was committed, and what became of it. It only looks.
#[async_trait]
pub trait CommitLedger: Send + Sync {
    /// The stretch of the log that holds all messages created from `since` to `until`, and others: a few before them, and
    /// maybe many behind.
    async fn extent(
        &self,
        since: DateTime<Utc>,
        until: DateTime<Utc>,
    ) -> Result<Extent, StoreError>;

    /// The first messages from `from` to `to`, both included, by seq: at most `limit`, whatever their topic. Each
    /// as it stands now; what was sent behind `sent_by` is [`Fate::SentLately`]. None: there are no more.
    async fn committed(
        &self,
        destination: &str,
        from: Seq,
        to: Seq,
        sent_by: DateTime<Utc>,
        limit: u32,
    ) -> Result<Vec<Committed>, StoreError>;
}

/// A stretch of the outbox' log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent {
    /// Its first seq.
    pub from: Seq,
    /// Its last seq, which transactions that are still open may have taken.
    pub to: Seq,
    /// The time by the clock that the messages have theirs from.
    pub now: DateTime<Utc>,
    /// What was created earlier may have left the log; `None`: nothing ever has.
    pub retained_since: Option<DateTime<Utc>>,
}

/// A committed message, and what became of it at one destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Its position.
    pub seq: Seq,
    /// Its identity.
    pub id: Uuid,
    /// Its topic.
    pub topic: Arc<str>,
    /// When it was enqueued, by the store's clock.
    pub created_at: DateTime<Utc>,
    /// What became of it.
    pub fate: Fate,
}

/// What became of a message at a destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Fate {
    /// The destination does not cover it.
    Elsewhere,
    /// It is still to be sent, or to be sent again.
    Waiting,
    /// The broker has acknowledged it.
    Sent,
    /// The same, but so lately that consumers may be on their way to it; give or take ten seconds.
    SentLately,
    /// It failed for good, and nobody has decided about it.
    Dead,
    /// It was not sent before its time was over.
    Expired,
    /// An operator gave it up.
    Discarded,
}

impl Fate {
    /// All of them.
    pub const ALL: [Self; 7] = [
        Self::Elsewhere,
        Self::Waiting,
        Self::Sent,
        Self::SentLately,
        Self::Dead,
        Self::Expired,
        Self::Discarded,
    ];

    /// The word used in SQL.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Elsewhere => "elsewhere",
            Self::Waiting => "waiting",
            Self::Sent => "sent",
            Self::SentLately => "sent_lately",
            Self::Dead => "dead",
            Self::Expired => "expired",
            Self::Discarded => "discarded",
        }
    }

    /// The fate of that word.
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|fate| fate.as_str() == word)
    }
}

/// Where messages have arrived: a broker's log, a consumer's inbox, the list of any other system.
#[async_trait]
pub trait Ledger: Send {
    /// The next messages, in any order, each as often as it is there. None: that was all.
    async fn page(&mut self) -> Result<Vec<Sighting>, LedgerError>;

    /// Asked after the last page: what was created earlier for this topic may have been here, and have been removed since.
    /// `None`: whatever is not here never was.
    fn held_since(&self, topic: &str) -> Option<DateTime<Utc>> {
        let _ = topic;
        None
    }
}

/// A message in a ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sighting {
    /// The message.
    pub id: Uuid,
    /// When it arrived; `None` where nobody has noted that.
    pub arrived_at: Option<DateTime<Utc>>,
    /// It arrived and could not be applied: it lies with the dead letters.
    pub dead: bool,
}

/// Why a ledger could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LedgerError {
    /// It cannot be reached now.
    #[error("{0}")]
    Outage(String),
    /// What it says makes no sense.
    #[error("{0}")]
    Unreadable(String),
    /// It lets nobody look, or is none.
    #[error("{0}")]
    Refused(String),
}

impl Sighting {
    /// Of a dead letter; `None` for a record that was no message of an outbox.
    pub fn of_letter(letter: &crate::DeadLetter) -> Option<Self> {
        Some(Self {
            id: letter.message_id?,
            arrived_at: Some(letter.dead_at),
            dead: true,
        })
    }
}
