//! The ledgers that a reconciliation compares: each side's list of messages
//! (`docs/operations/reconcile.md`).

use std::ops::RangeInclusive;
use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::consumer::Absence;
use crate::health::Reconciled;
use crate::message::{Pending, Seq, StoreError};

/// The outbox as a ledger: what was committed, and what became of it.
#[async_trait]
pub trait CommitLedger: Send + Sync {
    /// Returns a range of seqs that contains all messages created from `since` to `until`. It may
    /// also contain a few earlier messages, and many later ones.
    async fn extent(
        &self,
        since: DateTime<Utc>,
        until: DateTime<Utc>,
    ) -> Result<Extent, StoreError>;

    /// Returns up to `limit` messages of any topic from `from` through `to`, by seq, in their
    /// current state. Those sent after `sent_by` are [`Fate::SentLately`]. Empty if there are no
    /// more.
    async fn committed(
        &self,
        destination: &str,
        from: Seq,
        to: Seq,
        sent_by: DateTime<Utc>,
        limit: u32,
    ) -> Result<Vec<Committed>, StoreError>;

    /// Returns the seqs from `from` to `to` of the messages whose `deliver_after` is still ahead,
    /// in any order. By default they cannot be distinguished from other [waiting](Fate::Waiting)
    /// ones.
    async fn not_due(&self, from: Seq, to: Seq) -> Result<Vec<Seq>, StoreError> {
        let _ = (from, to);
        Ok(Vec::new())
    }

    /// Returns the last change of the broker of `destination`, if one is recorded.
    async fn broker_change(
        &self,
        _destination: &str,
    ) -> Result<Option<crate::fleet::BrokerChange>, StoreError> {
        Ok(None)
    }

    /// Like [`crate::Admin::note_reconciled`], with the undecided messages. Returns `false` if this
    /// store cannot keep their number, and has stored nothing.
    async fn note_run(&self, destination: &str, run: &ReconciledRun) -> Result<bool, StoreError> {
        let _ = (destination, run);
        Ok(false)
    }
}

/// The totals of a reconciliation. Its JSON is also that of a [`Reconciled`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ReconciledRun {
    /// What was found for certain.
    #[serde(flatten)]
    pub found: Reconciled,
    /// Messages that no ledger misses, and that are [undecided](Absence::Undecided) in one.
    pub undecided: u64,
}

impl ReconciledRun {
    /// Returns the totals of a run.
    pub fn new(found: Reconciled, undecided: u64) -> Self {
        Self { found, undecided }
    }

    /// Returns whether nothing is missing, undecided, unexpected or dead.
    pub fn is_well(&self) -> bool {
        self.found.is_well() && self.undecided == 0
    }
}

/// A range of the message table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent {
    /// Its first seq.
    pub from: Seq,
    /// Its last seq, which transactions that are still open may have taken.
    pub to: Seq,
    /// The current time by the store's clock.
    pub now: DateTime<Utc>,
    /// Retention may have deleted messages created before this time. `None`: it has deleted
    /// nothing.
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
    /// Sent so recently that consumers may not have applied it yet. The boundary is accurate to
    /// about ten seconds.
    SentLately,
    /// It failed permanently, and waits for an operator.
    Dead,
    /// It expired before it was sent.
    Expired,
    /// An operator discarded it.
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

    /// Parses the result of [`Self::as_str`].
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|fate| fate.as_str() == word)
    }
}

/// Where messages have arrived: a broker's log, a consumer's inbox, the list of any other system.
#[async_trait]
pub trait Ledger: Send {
    /// Returns the next messages in any order, including duplicates. Empty at the end.
    async fn page(&mut self) -> Result<Vec<Sighting>, LedgerError>;

    /// Returns the creation time before which messages of `topic` may have been pruned. `None`: an
    /// absent message never arrived. Called after the last page.
    fn held_since(&self, topic: &str) -> Option<DateTime<Utc>> {
        let _ = topic;
        None
    }

    /// Returns why a message is absent. Called after the last page, for each absent message that is
    /// older than [`Ledger::held_since`], newest first. `message` has no payload.
    fn explain(&self, message: &Pending) -> Absence {
        let _ = message;
        Absence::Undecided
    }

    /// Returns the ranges of ids that the pages have left out, to save reading a long history.
    /// Called after the last page.
    fn skipped(&self) -> Vec<RangeInclusive<Uuid>> {
        Vec::new()
    }

    /// Returns the messages that are here among `ids`, which the pages have
    /// [skipped](Ledger::skipped), or which may have left the [queue](Ledger::queued) since.
    async fn find(&mut self, ids: &[Uuid]) -> Result<Vec<Sighting>, LedgerError> {
        let _ = ids;
        Ok(Vec::new())
    }

    /// Returns whether messages can wait in a queue of this ledger before its pages show them.
    /// Called after the last page.
    fn has_queue(&self) -> bool {
        false
    }

    /// Returns whether that queue drops the messages that expire in it.
    fn drops_expired(&self) -> bool {
        false
    }

    /// Returns the messages among `ids` that wait in that queue now.
    async fn queued(&mut self, ids: &[Uuid]) -> Result<Vec<Uuid>, LedgerError> {
        let _ = ids;
        Ok(Vec::new())
    }
}

/// A message in a ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sighting {
    /// The message.
    pub id: Uuid,
    /// When it arrived; `None` if that was not recorded.
    pub arrived_at: Option<DateTime<Utc>>,
    /// It arrived, but was dead-lettered.
    pub dead: bool,
}

/// Why a ledger could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LedgerError {
    /// It cannot be reached now.
    #[error("{0}")]
    Outage(String),
    /// Its content is malformed.
    #[error("{0}")]
    Unreadable(String),
    /// Access was denied, or the address is not that of a ledger.
    #[error("{0}")]
    Refused(String),
}

impl Sighting {
    /// Converts a dead letter. Returns `None` for a record that did not come from an outbox.
    pub fn of_letter(letter: &crate::consumer::DeadLetter) -> Option<Self> {
        Some(Self {
            id: letter.message_id?,
            arrived_at: Some(letter.dead_at),
            dead: true,
        })
    }
}
