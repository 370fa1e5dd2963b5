//! The state of one classic group. Sibling modules handle its events.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::limits;
use super::member::Member;
use super::offers::Offers;
use super::options::GroupOptions;
use super::request::{MemberRef, Ticket};
use super::response::{GroupError, JoinRefused, Joined, JoinedMember, Response, Synced};

/// A group's state, as reported to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum GroupState {
    /// It has no members; it may have offsets.
    Empty,
    /// It waits for its members to join again.
    PreparingRebalance,
    /// It waits for the leader's assignments.
    CompletingRebalance,
    /// Partitions are moving between members (KIP-848).
    Reconciling,
    /// Every member's assignment is available.
    Stable,
    /// There is no such group.
    Dead,
}

impl GroupState {
    /// The state's name in the Kafka protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

/// A classic group's state, with the data specific to each state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Empty {
        /// When the group became empty.
        since_ms: u64,
    },
    Preparing {
        /// The rebalance completes at this time, without the members that have not rejoined.
        deadline_ms: u64,
        /// Set for the first rebalance of an empty group, which waits although all have joined.
        initial: Option<Initial>,
    },
    Completing,
    Stable,
}

/// The initial rebalance delay of an empty group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Initial {
    /// How much further the delay can be extended, in ms.
    pub left_ms: u64,
    /// Whether a member has joined since the last extension.
    pub member_added: bool,
}

/// The context of an event: the time, the options, and the list for its responses.
#[derive(Debug)]
pub(super) struct Context<'a> {
    /// Monotonic time, in ms.
    pub now: u64,
    pub options: &'a GroupOptions,
    pub responses: &'a mut Vec<Response>,
}

impl Context<'_> {
    pub fn refuse_join(&mut self, ticket: Ticket, error: GroupError, member: &Arc<str>) {
        let member = member.clone();
        let refused = Err(JoinRefused { error, member });
        self.responses.push(Response::Join(ticket, refused));
    }

    pub fn refuse_sync(&mut self, ticket: Ticket, error: GroupError) {
        self.responses.push(Response::Sync(ticket, Err(error)));
    }
}

/// One group with its members.
#[derive(Debug)]
pub(super) struct Group {
    /// The user of the first member, if it authenticated as one.
    pub owner: Option<Arc<str>>,
    pub phase: Phase,
    pub generation: i32,
    pub protocol_type: Arc<str>,
    /// Chosen for this generation; none before the first one and while the group is empty.
    pub protocol: Option<Arc<str>>,
    pub leader: Option<Arc<str>>,
    pub members: BTreeMap<Arc<str>, Member>,
    /// How many members offer each protocol.
    pub offers: Offers,
    /// Group instance id → member id.
    pub instances: BTreeMap<Arc<str>, Arc<str>>,
    /// Pending members: assigned member ids, each with the deadline for rejoining with it.
    pub pending: BTreeMap<Arc<str>, u64>,
    /// Members that have not sent SyncGroup for this generation by this time are removed.
    pub sync_deadline_ms: Option<u64>,
    /// The accounted size of the members, including pending ones.
    pub bytes: usize,
    /// The size at the last assignment. It stays reserved until the next one, so a group that does
    /// not grow can always rebalance.
    pub reserved_bytes: usize,
    /// At or before the next deadline. Heartbeats do not move it, because an occasional spurious
    /// wakeup is cheaper than scanning all members on each heartbeat.
    pub wake_ms: Option<u64>,
}

impl Group {
    pub fn new(now: u64, owner: Option<Arc<str>>) -> Self {
        Self {
            owner,
            phase: Phase::Empty { since_ms: now },
            generation: 0,
            protocol_type: "".into(),
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            offers: Offers::default(),
            instances: BTreeMap::new(),
            pending: BTreeMap::new(),
            sync_deadline_ms: None,
            bytes: 0,
            reserved_bytes: 0,
            wake_ms: None,
        }
    }

    pub fn state(&self) -> GroupState {
        match self.phase {
            Phase::Empty { .. } => GroupState::Empty,
            Phase::Preparing { .. } => GroupState::PreparingRebalance,
            Phase::Completing => GroupState::CompletingRebalance,
            Phase::Stable => GroupState::Stable,
        }
    }

    /// The bytes charged for this group.
    pub fn taken_bytes(&self) -> usize {
        self.bytes.max(self.reserved_bytes)
    }

    pub fn is_empty(&self) -> bool {
        matches!(self.phase, Phase::Empty { .. })
    }

    pub fn is_leader(&self, id: &str) -> bool {
        self.leader.as_deref() == Some(id)
    }

    /// Schedules a wakeup no later than `at`.
    pub fn wake_by(&mut self, at: u64) {
        self.wake_ms = Some(self.wake_ms.map_or(at, |earlier| earlier.min(at)));
    }

    /// Validates a member id and its group instance id.
    pub fn check_member(&self, member: &MemberRef) -> Result<(), GroupError> {
        if let Some(instance) = &member.instance {
            return match self.instances.get(instance) {
                None => Err(GroupError::UnknownMember),
                Some(id) if *id != member.id => Err(GroupError::FencedInstance),
                Some(_) => Ok(()),
            };
        }
        let known = self.members.contains_key(&member.id);
        known.then_some(()).ok_or(GroupError::UnknownMember)
    }

    /// As [`Group::check_member`], and the generation must be the group's.
    pub fn check_generation(&self, member: &MemberRef, generation: i32) -> Result<(), GroupError> {
        self.check_member(member)?;
        let same = generation == self.generation;
        same.then_some(()).ok_or(GroupError::IllegalGeneration)
    }

    /// Extends the member's session.
    pub fn seen(&mut self, id: &str, now: u64) {
        if let Some(member) = self.members.get_mut(id) {
            member.seen(now);
            let expires = member.expires_ms;
            self.wake_by(expires);
        }
    }

    pub fn add(&mut self, id: Arc<str>, member: Member) {
        self.bytes += member.bytes(&id);
        self.offers.add(&member.protocols);
        self.wake_by(member.expires_ms);
        if let Some(instance) = &member.instance {
            self.instances.insert(instance.clone(), id.clone());
        }
        self.leader.get_or_insert_with(|| id.clone());
        self.remove_pending(&id);
        self.members.insert(id, member);
    }

    /// Adds a pending member, which must rejoin with `id` before `until`.
    pub fn add_pending(&mut self, id: Arc<str>, until: u64) {
        self.bytes += limits::PENDING_OVERHEAD_BYTES + id.len();
        self.wake_by(until);
        self.pending.insert(id, until);
    }

    /// Removes a pending member. Returns whether it existed.
    pub fn remove_pending(&mut self, id: &str) -> bool {
        let was = self.pending.remove(id).is_some();
        if was {
            self.bytes -= limits::PENDING_OVERHEAD_BYTES + id.len();
        }
        was
    }

    /// Removes a member, and fails its waiting requests with UNKNOWN_MEMBER_ID.
    pub fn remove(&mut self, id: &str, cx: &mut Context<'_>) {
        let Some(member) = self.members.remove(id) else {
            return;
        };
        self.bytes -= member.bytes(id);
        self.offers.remove(&member.protocols);
        if let Some(instance) = &member.instance {
            self.instances.remove(instance);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
        if let Some(ticket) = member.joining {
            cx.refuse_join(ticket, GroupError::UnknownMember, &"".into());
        }
        if let Some(ticket) = member.syncing {
            cx.refuse_sync(ticket, GroupError::UnknownMember);
        }
    }

    /// Builds the JoinGroup response for a member of the current generation.
    pub fn joined(&self, id: &Arc<str>) -> Joined {
        let protocol = self.protocol.clone().unwrap_or_else(|| "".into());
        let everybody = || {
            self.members.iter().map(|(id, member)| JoinedMember {
                id: id.clone(),
                instance: member.instance.clone(),
                metadata: member.metadata(&protocol),
            })
        };
        let members = if self.is_leader(id) {
            everybody().collect()
        } else {
            Vec::new()
        };
        Joined {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            leader: self.leader.clone().unwrap_or_else(|| "".into()),
            member: id.clone(),
            members,
            skips: false,
            protocol,
        }
    }

    /// Builds a member's SyncGroup response.
    pub fn share(&self, member: &Member) -> Synced {
        Synced {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone().unwrap_or_else(|| "".into()),
            assignment: member.assignment.clone(),
        }
    }

    /// Asserts that the incrementally maintained counts match a recount.
    #[cfg(test)]
    pub fn check_invariants(&self) {
        let held = self.members.iter().map(|(id, member)| member.bytes(id));
        let pending = self.pending.keys();
        let pending = pending.map(|id| limits::PENDING_OVERHEAD_BYTES + id.len());
        assert_eq!(self.bytes, held.chain(pending).sum::<usize>());
        let mut offers = Offers::default();
        let members = self.members.values();
        members.for_each(|member| offers.add(&member.protocols));
        assert_eq!(self.offers, offers);
        if self.phase == Phase::Stable {
            assert_eq!(self.protocol, self.vote(), "nobody has to vote anew");
        }
    }
}
