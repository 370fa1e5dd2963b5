//! What each side says it has of the messages: the ledgers that a reconciliation compares
//! (`docs/operations/reconcile.md`).

use std::ops::RangeInclusive;
use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Pending, Reconciled, Seq, StoreError};

/// The outbox as a ledger: what was committed, and what became of it.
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

    /// Returns the seqs from `from` to `to` of the messages whose `deliver_after` is still ahead, in
    /// any order. By default they cannot be told from other [waiting](Fate::Waiting) ones.
    async fn not_due(&self, from: Seq, to: Seq) -> Result<Vec<Seq>, StoreError> {
        let _ = (from, to);
        Ok(Vec::new())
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

    /// Asked after the last page, about each absent message that is older than
    /// [`Ledger::held_since`], newest first. `message` has no payload.
    fn explain(&self, message: &Pending) -> Absence {
        let _ = message;
        Absence::Undecided
    }

    /// Returns the ranges of ids that the pages have left out, to save reading a long history.
    /// Asked after the last page.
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
    /// Asked after the last page.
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

/// Why a ledger that prunes does not have one particular message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Absence {
    /// Pruning cannot have removed it.
    Missing,
    /// Pruning may have removed it, but nothing shows that.
    Undecided,
    /// Pruning has removed its place, provided that it was sent in time.
    Pruned {
        /// A message that was sent later is undecided.
        sent_by: DateTime<Utc>,
    },
    /// Undecided too, but the ledger has no trace of an earlier time. Its consumer may have started
    /// after the message.
    BeforeFirst,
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
