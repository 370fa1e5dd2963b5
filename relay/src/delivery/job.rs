//! A message in memory, and the states that it can be in.

use chrono::{DateTime, Utc};
use outbox_core::{KeyRef, Order, Pending, Targets};

use super::ledger::{NO_UNIT, UnitId};
use super::target::TargetId;

/// A message on its way, whether from a page or from its delivery record.
pub(super) struct Job {
    pub message: Pending,
    pub ticket: Ticket,
}

/// What the relay knows about a job.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    pub target: TargetId,
    /// Its position among the jobs of all targets.
    pub serial: u64,
    pub stage: Stage,
    /// Most messages of its call, after it was part of a call that ended the connection.
    pub call_size_max: Option<u32>,
    pub partition: Partitions,
}

/// A set of partitions of pipelined targets, with one bit for each number modulo 64.
pub(super) type Partitions = u64;

/// Returns the set that has only the partition of `message`.
pub(super) fn partition_of(naming: &Targets, message: &Pending) -> Partitions {
    1 << (naming.partition(message) % Partitions::BITS as usize)
}

impl Ticket {
    /// Returns the key whose order the job is part of.
    pub fn key(&self, message: &Pending) -> Option<KeyRef> {
        self.stage.is_ordered().then(|| message.key_ref()).flatten()
    }
}

/// How the next leader would find a job's message after a crash.
///
/// A job begins in one of the first three stages. The only transition is to `Recorded`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stage {
    /// Read with a page. It has no delivery record, so the cursor must not pass it.
    Paged { unit: UnitId, order: Order },
    /// Read after its key's marker. It is parked without a record, so the marker must not pass it.
    Scanned { unit: UnitId },
    /// Read from its record, which the store would return again.
    Loaded { hold: Hold },
    /// Given a record that the store does not return for now, so that other targets can continue.
    Recorded { unit: UnitId, hold: Hold },
}

/// How a message is counted for its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hold {
    /// Not at all.
    Free,
    /// Later messages of the key are parked until it is finished.
    Blocker,
    /// It has waited for an earlier message of the key.
    Parked,
}

impl Hold {
    /// Returns the hold of a `retrying`, `scheduled` or `dead` record.
    pub fn of_record(blocks_key: bool) -> Self {
        match blocks_key {
            true => Self::Blocker,
            false => Self::Free,
        }
    }
}

impl Stage {
    /// Returns the unit with which the job's changes are written.
    pub fn unit(self) -> UnitId {
        match self {
            Self::Paged { unit, .. } | Self::Scanned { unit } | Self::Recorded { unit, .. } => unit,
            Self::Loaded { .. } => NO_UNIT,
        }
    }

    pub fn hold(self) -> Hold {
        match self {
            Self::Paged { .. } => Hold::Free,
            Self::Scanned { .. } => Hold::Parked,
            Self::Loaded { hold } | Self::Recorded { hold, .. } => hold,
        }
    }

    /// Returns whether later messages of its key wait for it.
    pub fn is_ordered(self) -> bool {
        match self {
            Self::Paged { order, .. } => order == Order::Key,
            _ => self.hold() != Hold::Free,
        }
    }

    /// Returns whether it has no record, and therefore keeps its unit open.
    pub fn is_pending(self) -> bool {
        matches!(self, Self::Paged { .. } | Self::Scanned { .. })
    }

    /// Returns whether the next read of records would return it again.
    pub fn is_pinned(self) -> bool {
        matches!(self, Self::Scanned { .. } | Self::Loaded { .. })
    }

    /// Returns whether a record or a marker describes it, and is outdated while it is a job.
    pub fn is_tracked(self) -> bool {
        !matches!(self, Self::Paged { .. })
    }
}

/// Returns whether `message` may no longer be sent. One that an operator has resent may.
pub(super) fn has_expired(message: &Pending, now: DateTime<Utc>) -> bool {
    message.redelivery == 0 && message.expires_at.is_some_and(|at| at <= now)
}
