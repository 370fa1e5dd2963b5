//! The port through which the leader of one destination reads and settles.

use async_trait::async_trait;
use chrono::{DateTime, Utc};

use crate::delivery::{BlockedKey, Destination, Due, Page, PageLimit, Parked, Request, Settlement};
use crate::message::{KeyRef, Pending, Seq, StoreError};

/// Reads and settles the messages of one destination, for its leader.
///
/// Calls are made one at a time. After an error the session must be dropped, except after
/// [`StoreError::Invalid`].
///
/// # Cancellation
/// No method is cancel-safe: a session whose call was dropped must be dropped too.
#[async_trait]
pub trait Session: Send {
    /// What was loaded when the session opened.
    fn opened(&self) -> &Opened;

    /// Returns whether [`Session::page`] may have messages. It reads one number, so the idle loop
    /// can call it cheaply. False positives are allowed; false negatives are not.
    async fn poll(&mut self) -> Result<bool, StoreError>;

    /// Reads the next messages by seq, from the end of the last page or initially from the cursor.
    /// Messages that have since appeared in open gaps come first. It returns only durable messages.
    ///
    /// Pages may be read ahead of settlements; the read position is the session's own.
    async fn page(&mut self, limit: PageLimit) -> Result<Page, StoreError>;

    /// Messages with a delivery record in state `Retrying` or `Scheduled` that are due at `now`,
    /// earliest first, and when the next one after those is due.
    async fn due(&mut self, now: DateTime<Utc>, limit: PageLimit) -> Result<Due, StoreError>;

    /// The first parked messages of `key` in seq order: those with `Parked` rows, and when there
    /// are none and the key has a marker, its followers re-read from the message table.
    async fn parked(&mut self, key: &KeyRef, limit: PageLimit) -> Result<Parked, StoreError>;

    /// Returns the first messages with `Parked` rows of several keys at once, each key's in seq order.
    /// It may leave out any key: the relay then calls [`Session::parked`] for it.
    async fn parked_rows(
        &mut self,
        _keys: &[KeyRef],
        _limit: PageLimit,
    ) -> Result<Vec<Pending>, StoreError> {
        Ok(Vec::new())
    }

    /// Returns the operator requests that no leader has applied, at most 1,000 messages: oldest
    /// first, and those with a rate last.
    async fn requests(&mut self) -> Result<Vec<Request>, StoreError>;

    /// Whether a gap is open, as of the last page and settlement. A store without gaps returns
    /// `false`.
    fn has_gaps(&self) -> bool {
        false
    }

    /// Whether even an empty settlement would write something: gaps have closed, or need one to
    /// close. Called by the idle loop, so that nothing waits for the next message.
    fn owes_a_settlement(&self) -> bool {
        false
    }

    /// Returns a seq below which no gap is open. The relay no longer calls it.
    #[deprecated(note = "the relay no longer calls it; remove the implementation")]
    #[doc(hidden)]
    fn gap_floor(&self) -> Seq {
        0
    }

    /// Writes what became of messages, in one transaction, under the epoch: either all of it or,
    /// when the lease was lost, none of it.
    async fn settle(&mut self, settlement: &Settlement) -> Result<(), StoreError>;
}

/// What a session starts from.
#[derive(Clone, Debug, PartialEq)]
pub struct Opened {
    /// The destination as configured in the store.
    pub destination: Destination,
    /// A printable identifier of this history of seqs. No two stores share one, even if one is a
    /// copy of the other, unless the store cannot detect the copy. It changes when the store is
    /// adopted or has [diverged](crate::Store::diverged).
    pub incarnation: String,
    /// The destination's identity at brokers. It survives a rename, and is never reused, even after
    /// the destination is removed.
    pub publisher: String,
    /// Every seq at or below it is accounted for, except for gaps and delivery records.
    pub cursor: Seq,
    /// The last seq that was taken: up to it, an earlier leader may have published.
    pub last_seq: Seq,
    /// Number of delivery records in state `Retrying` or `Scheduled`.
    pub waiting: u64,
    /// The keys that are blocked, or have parked messages to be drained.
    pub keys: Vec<BlockedKey>,
    /// The control version this was read at.
    pub control_version: i64,
}
