//! One turn of the relay's loop: what it reads from a store, and what it writes back.

use chrono::{DateTime, Utc};
use std::sync::Arc;

use crate::message::{DeliveryState, Exception, KeyRef, Pending, Seq};

/// A key with delivery records.
#[derive(Clone, Debug, PartialEq)]
pub struct BlockedKey {
    /// The key.
    pub key: KeyRef,
    /// Rows that hold it up: `Retrying`, or `Dead` with `blocks_key`. At 0 its parked messages
    /// are free to go.
    pub blockers: u32,
    /// Rows in state `Parked`.
    pub parked: u32,
    /// From this seq on its messages are parked without a row each.
    pub marker: Option<Seq>,
}

/// A page ends at whichever limit it reaches first. A page holds at least one message when there is
/// one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageLimit {
    /// Rows, those of other destinations included.
    pub rows: usize,
    /// Bytes of payload.
    pub bytes: usize,
}

impl Default for PageLimit {
    fn default() -> Self {
        Self {
            rows: crate::message::limits::PAGE_ROWS,
            bytes: crate::message::limits::PAGE_BYTES_MAX,
        }
    }
}

/// One range of the message table.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Page {
    /// Messages for this destination: late ones (flagged) first, then by seq. Topics of other
    /// destinations are left out.
    pub messages: Vec<Pending>,
    /// The first seq of the range (the previous page's `through` + 1).
    pub from: Seq,
    /// The last seq of the range; `from - 1` when nothing new was seen.
    pub through: Seq,
    /// Gaps that are open: ranges of seqs that were not there and may still commit, of this and of earlier
    /// pages.
    pub gaps_open: u64,
    /// Age of the oldest open gap.
    pub gap_age_max: std::time::Duration,
    /// Messages seen here that no destination's route covers, by topic. Exactly one destination
    /// counts them.
    pub unrouted: Vec<Unrouted>,
    /// More messages may follow this page immediately.
    pub more: bool,
}

/// Messages that no route covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unrouted {
    /// The topic.
    pub topic: String,
    /// How many.
    pub count: u64,
    /// The first of them.
    pub first: Seq,
    /// The last of them.
    pub last: Seq,
}

/// A message with a delivery record.
#[derive(Clone, Debug, PartialEq)]
pub struct Waiting {
    /// The message, with `attempts` and `redelivery` from its row.
    pub message: Pending,
    /// The row's state.
    pub state: DeliveryState,
    /// The row's `blocks_key`.
    pub blocks_key: bool,
}

/// Messages that are due.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Due {
    /// The messages.
    pub messages: Vec<Waiting>,
    /// When the next one is due; `None` when nothing else waits.
    pub next: Option<DateTime<Utc>>,
}

/// Parked messages of one key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Parked {
    /// The messages in seq order.
    pub messages: Vec<Pending>,
    /// Set when they were re-read from the message table after a marker: every follower up to this
    /// seq that a page has handed out is in `messages`, and none that is still to come as a late
    /// one. Once those are published the marker moves to `through + 1`, and it may go when
    /// `through` has reached the session's read position.
    pub through: Option<Seq>,
    /// More may follow these.
    pub more: bool,
}

/// An operator's request about messages of one destination.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// Its id: named in [`Settlement::requests`] once applied.
    pub id: i64,
    /// What to do.
    pub action: RequestAction,
    /// The messages, with their delivery records where they have one.
    pub messages: Vec<Requested>,
    /// The limit in messages per second, shared with similar requests.
    pub rate: Option<u32>,
}

/// One message of a request.
#[derive(Clone, Debug, PartialEq)]
pub struct Requested {
    /// The message.
    pub seq: Seq,
    /// Its topic.
    pub topic: Arc<str>,
    /// Its key.
    pub key: Option<Arc<str>>,
    /// Its delivery record, if any. In a resend, a sent message that had a due time has one as if it
    /// were dead, because otherwise its key's marker would seem to cover it.
    pub exception: Option<Exception>,
}

/// What an operator can ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RequestAction {
    /// Send it (again), with a fresh set of attempts and a raised redelivery number, so that a
    /// broker that drops duplicates lets it pass.
    Resend,
    /// Mark it as discarded, and unblock its key.
    Discard,
    /// The dead message stays dead and visible, but its key continues without it.
    Unblock,
}

impl RequestAction {
    /// The word used in SQL and `--json`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Resend => "resend",
            Self::Discard => "discard",
            Self::Unblock => "unblock",
        }
    }

    /// Parses the result of [`Self::as_str`].
    pub fn from_word(word: &str) -> Option<Self> {
        [Self::Resend, Self::Discard, Self::Unblock]
            .into_iter()
            .find(|a| a.as_str() == word)
    }
}

/// What became of messages. An empty settlement is allowed and writes nothing.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Settlement {
    /// The new cursor: every seq at or below it was sent, or is in `upsert`, in a marker, or in a
    /// gap the session knows. Never below the old one (then: unchanged), never beyond the last
    /// page.
    pub through: Seq,
    /// Late seqs (flagged in a page) that are now accounted for: their gaps close.
    pub late: Vec<Seq>,
    /// Delivery records to write, replacing any of the same seq.
    pub upsert: Vec<Exception>,
    /// Messages that were sent out of seq order. The store deletes their delivery records, if any,
    /// and records the time.
    pub remove: Vec<Seq>,
    /// Markers to set, or to clear with `None`.
    pub markers: Vec<(KeyRef, Option<Seq>)>,
    /// Requests that this settlement applies.
    pub requests: Vec<i64>,
}
