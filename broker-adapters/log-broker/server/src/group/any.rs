//! A group of either protocol.

use std::sync::Arc;

use super::consumer::group::ConsumerGroup;
use super::state::{Group, GroupState, Phase};

/// One group. All its members use the same protocol, which can change once the group is empty.
#[derive(Debug)]
pub(super) enum AnyGroup {
    /// The group leader assigns partitions.
    Classic(Group),
    /// The coordinator assigns partitions (KIP-848).
    Consumer(ConsumerGroup),
}

impl AnyGroup {
    pub fn owner(&self) -> Option<&Arc<str>> {
        match self {
            Self::Classic(group) => group.owner.as_ref(),
            Self::Consumer(group) => group.owner.as_ref(),
        }
    }

    pub fn bytes(&self) -> usize {
        match self {
            Self::Classic(group) => group.taken_bytes(),
            Self::Consumer(group) => group.bytes,
        }
    }

    pub fn wake_ms(&self) -> Option<u64> {
        match self {
            Self::Classic(group) => group.wake_ms,
            Self::Consumer(group) => group.wake_ms,
        }
    }

    pub fn state(&self) -> GroupState {
        match self {
            Self::Classic(group) => group.state(),
            Self::Consumer(group) => group.state(),
        }
    }

    /// When the group became empty, or `None` if it has current or pending members.
    pub fn empty_since_ms(&self) -> Option<u64> {
        match self {
            Self::Classic(group) => match group.phase {
                Phase::Empty { since_ms } if group.pending.is_empty() => Some(since_ms),
                _ => None,
            },
            Self::Consumer(group) => group.empty_since_ms(),
        }
    }
}
