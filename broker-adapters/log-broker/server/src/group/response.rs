//! The coordinator's responses and errors.

use std::sync::Arc;

use bytes::Bytes;

use super::request::Ticket;

/// Why the coordinator rejects a request. Kafka's protocol defines how a client reacts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// The group's id is empty, or too long.
    #[error(
        "the group id must have 1 to {} bytes",
        super::limits::GROUP_ID_BYTES_MAX
    )]
    InvalidGroupId,
    /// The session timeout is out of bounds.
    #[error("the session timeout is outside the broker's allowed range")]
    InvalidSessionTimeout,
    /// A name is too long, or there are too many protocols.
    #[error("a name is too long, or there are too many protocols")]
    InvalidRequest,
    /// The member is not in the group, and must join as a new one.
    #[error("the group has no such member")]
    UnknownMember,
    /// The member must join again with the id that it is given here.
    #[error("rejoin with the assigned member id")]
    MemberIdRequired,
    /// The generation does not match the group's.
    #[error("the generation does not match the group's")]
    IllegalGeneration,
    /// The group is rebalancing, and the member must rejoin.
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// The member offers no protocol that all other members support.
    #[error("no protocol is supported by all members")]
    InconsistentProtocol,
    /// Another member has taken over this group instance id.
    #[error("another member has taken over this group instance id")]
    FencedInstance,
    /// The member's epoch is fenced. It must release all its partitions and rejoin.
    #[error("the member epoch does not match the group's")]
    FencedEpoch,
    /// The member has not yet received its new epoch.
    #[error("the member epoch is stale")]
    StaleEpoch,
    /// Another live member has this group instance id.
    #[error("another member is using this group instance id")]
    UnreleasedInstance,
    /// The group's members use the other protocol.
    #[error(
        "the group's members use the classic protocol. Hint: stop them all before you start a \
         member with the consumer protocol"
    )]
    OtherProtocol,
    /// The group is full.
    #[error("the group has reached its member limit")]
    GroupFull,
    /// The coordinator is at capacity. The client should retry later.
    #[error("the coordinator has reached its limit of groups, members or assigned partitions")]
    NoRoom,
    /// The leader's assignments are larger than a group may hold.
    #[error("the assignments exceed {} bytes", super::limits::GROUP_BYTES_MAX)]
    AssignmentTooLarge,
    /// The group still has members.
    #[error("the group has members")]
    NonEmpty,
    /// There is no such group.
    #[error("there is no such group")]
    NotFound,
}

/// The response to a request that waited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// To a [`super::Join`].
    Join(Ticket, Result<Joined, JoinRefused>),
    /// To a [`super::Sync`].
    Sync(Ticket, Result<Synced, GroupError>),
}

/// A successful JoinGroup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The generation.
    pub generation: i32,
    /// The protocol type.
    pub protocol_type: Arc<str>,
    /// The protocol that was chosen.
    pub protocol: Arc<str>,
    /// The leader's member id.
    pub leader: Arc<str>,
    /// The member's own id.
    pub member: Arc<str>,
    /// All members if this is the leader, which computes the assignments. Otherwise empty.
    pub members: Vec<JoinedMember>,
    /// The leader must skip the assignment, because no other member is rejoining.
    pub skips: bool,
}

/// One member, as reported to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    /// Its id.
    pub id: Arc<str>,
    /// The group instance id of a static member.
    pub instance: Option<Arc<str>>,
    /// Its metadata for the chosen protocol.
    pub metadata: Bytes,
}

/// A rejected JoinGroup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRefused {
    /// The reason.
    pub error: GroupError,
    /// The member id for the response.
    pub member: Arc<str>,
}

/// A successful SyncGroup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    /// The protocol type.
    pub protocol_type: Arc<str>,
    /// The protocol that was chosen.
    pub protocol: Arc<str>,
    /// The member's assignment, in the protocol's own format.
    pub assignment: Bytes,
}
