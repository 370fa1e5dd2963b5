//! The format of messages on disk: fixed-length rows that sort by id.

use std::cmp::Reverse;

use outbox_core::{Committed, Fate, Sighting};
use uuid::Uuid;

/// Something of a fixed length that can be sorted.
pub(crate) trait Row: Copy + Ord + Send + 'static {
    /// Its length on the disk.
    const BYTES: usize;

    /// Appends it.
    fn write(&self, to: &mut Vec<u8>);

    /// Takes it off the front of `from`, which holds at least [`Row::BYTES`].
    fn read(from: &mut &[u8]) -> Self;
}

/// A message of the outbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CommittedRow {
    pub id: Uuid,
    pub seq: i64,
    /// Microseconds since 1970.
    pub created_at: i64,
    /// Its number in the list of topics.
    pub topic: u32,
    pub fate: Fate,
}

/// A message in another ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SightingRow {
    pub id: Uuid,
    /// Microseconds since 1970.
    pub arrived_at: Option<i64>,
    pub dead: bool,
    /// It may come from another store, so it is never unexpected.
    pub may_be_foreign: bool,
}

/// A message that a ledger has and the outbox seems not to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UnmatchedRow {
    pub id: Uuid,
    pub ledger: u32,
    pub arrived_at: Option<i64>,
}

/// An absent message that needs a recheck. They sort by ledger, and then newest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecheckRow {
    pub ledger: u32,
    pub seq: Reverse<i64>,
    pub message: CommittedRow,
    /// The broker lacks it too.
    pub is_gone: bool,
    /// The broker lacks it, and a consumer has it.
    pub is_applied: bool,
}

/// A message that a ledger should have, and does not. Of one seq, a missing one sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LackingRow {
    pub seq: i64,
    pub lack: Lack,
    pub ledger: u32,
    pub id: Uuid,
    pub created_at: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lack {
    Missing,
    Undecided,
    /// Undecided in a ledger that nobody asked for, so it is never resent.
    Noted,
}

impl RecheckRow {
    pub fn new(ledger: usize, message: CommittedRow) -> Self {
        Self {
            ledger: ledger as u32,
            seq: Reverse(message.seq),
            message,
            is_gone: false,
            is_applied: false,
        }
    }
}

impl CommittedRow {
    pub fn is_sent(&self) -> bool {
        matches!(self.fate, Fate::Sent | Fate::SentLately)
    }

    pub fn new(message: &Committed, topic: u32) -> Self {
        Self {
            id: message.id,
            seq: message.seq,
            created_at: message.created_at.timestamp_micros(),
            topic,
            fate: message.fate,
        }
    }
}

impl From<&Sighting> for SightingRow {
    fn from(sighting: &Sighting) -> Self {
        Self {
            id: sighting.id,
            arrived_at: sighting.arrived_at.map(|at| at.timestamp_micros()),
            dead: sighting.dead,
            may_be_foreign: false,
        }
    }
}

/// Takes `N` bytes off the front.
fn take<const N: usize>(from: &mut &[u8]) -> [u8; N] {
    let mut bytes = [0; N];
    let (front, rest) = from.split_at(N);
    bytes.copy_from_slice(front);
    *from = rest;
    bytes
}

/// Encodes a missing time. It is outside the range of valid ones.
const NEVER: i64 = i64::MIN;

impl Row for CommittedRow {
    const BYTES: usize = 37;

    fn write(&self, to: &mut Vec<u8>) {
        to.extend(self.id.as_bytes());
        to.extend(self.seq.to_le_bytes());
        to.extend(self.created_at.to_le_bytes());
        to.extend(self.topic.to_le_bytes());
        to.push(self.fate as u8);
    }

    fn read(from: &mut &[u8]) -> Self {
        Self {
            id: Uuid::from_bytes(take(from)),
            seq: i64::from_le_bytes(take(from)),
            created_at: i64::from_le_bytes(take(from)),
            topic: u32::from_le_bytes(take(from)),
            fate: Fate::ALL[usize::from(take::<1>(from)[0])],
        }
    }
}

impl Row for SightingRow {
    const BYTES: usize = 26;

    fn write(&self, to: &mut Vec<u8>) {
        to.extend(self.id.as_bytes());
        to.extend(self.arrived_at.unwrap_or(NEVER).to_le_bytes());
        to.extend([u8::from(self.dead), u8::from(self.may_be_foreign)]);
    }

    fn read(from: &mut &[u8]) -> Self {
        Self {
            id: Uuid::from_bytes(take(from)),
            arrived_at: Some(i64::from_le_bytes(take(from))).filter(|&at| at != NEVER),
            dead: take::<1>(from)[0] == 1,
            may_be_foreign: take::<1>(from)[0] == 1,
        }
    }
}

impl Row for UnmatchedRow {
    const BYTES: usize = 28;

    fn write(&self, to: &mut Vec<u8>) {
        to.extend(self.id.as_bytes());
        to.extend(self.ledger.to_le_bytes());
        to.extend(self.arrived_at.unwrap_or(NEVER).to_le_bytes());
    }

    fn read(from: &mut &[u8]) -> Self {
        Self {
            id: Uuid::from_bytes(take(from)),
            ledger: u32::from_le_bytes(take(from)),
            arrived_at: Some(i64::from_le_bytes(take(from))).filter(|&at| at != NEVER),
        }
    }
}

impl Row for RecheckRow {
    const BYTES: usize = 6 + CommittedRow::BYTES;

    fn write(&self, to: &mut Vec<u8>) {
        to.extend(self.ledger.to_le_bytes());
        to.extend([u8::from(self.is_gone), u8::from(self.is_applied)]);
        self.message.write(to);
    }

    fn read(from: &mut &[u8]) -> Self {
        let ledger = u32::from_le_bytes(take(from));
        let [is_gone, is_applied] = take(from).map(|flag| flag == 1);
        Self {
            is_gone,
            is_applied,
            ..Self::new(ledger as usize, CommittedRow::read(from))
        }
    }
}

impl Row for LackingRow {
    const BYTES: usize = 37;

    fn write(&self, to: &mut Vec<u8>) {
        to.extend(self.seq.to_le_bytes());
        to.push(self.lack as u8);
        to.extend(self.ledger.to_le_bytes());
        to.extend(self.id.as_bytes());
        to.extend(self.created_at.to_le_bytes());
    }

    fn read(from: &mut &[u8]) -> Self {
        Self {
            seq: i64::from_le_bytes(take(from)),
            lack: [Lack::Missing, Lack::Undecided, Lack::Noted][usize::from(take::<1>(from)[0])],
            ledger: u32::from_le_bytes(take(from)),
            id: Uuid::from_bytes(take(from)),
            created_at: i64::from_le_bytes(take(from)),
        }
    }
}

/// A message that one of several stores has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SentRow {
    pub id: Uuid,
    /// Its number in the list of stores.
    pub store: u32,
}

impl Row for SentRow {
    const BYTES: usize = 20;

    fn write(&self, to: &mut Vec<u8>) {
        to.extend(self.id.as_bytes());
        to.extend(self.store.to_le_bytes());
    }

    fn read(from: &mut &[u8]) -> Self {
        Self {
            id: Uuid::from_bytes(take(from)),
            store: u32::from_le_bytes(take(from)),
        }
    }
}

impl Row for Uuid {
    const BYTES: usize = 16;

    fn write(&self, to: &mut Vec<u8>) {
        to.extend(self.as_bytes());
    }

    fn read(from: &mut &[u8]) -> Self {
        Self::from_bytes(take(from))
    }
}

#[cfg(test)]
impl Row for i64 {
    const BYTES: usize = 8;

    fn write(&self, to: &mut Vec<u8>) {
        to.extend(self.to_le_bytes());
    }

    fn read(from: &mut &[u8]) -> Self {
        Self::from_le_bytes(take(from))
    }
}
