//! What comes out of a group.

use std::sync::Arc;

use bytes::Bytes;

use super::request::Ticket;

/// Why a group says no. What a client does about it is in Kafka's protocol.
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
    /// The member is not one of the group: it must join anew.
    #[error("the group has no such member")]
    UnknownMember,
    /// The member must join again with the id that it is given here.
    #[error("rejoin with the assigned member id")]
    MemberIdRequired,
    /// The generation is not the group's.
    #[error("the generation does not match the group's")]
    IllegalGeneration,
    /// The group is about to share out anew: join again.
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// The member offers nothing that all others support too.
    #[error("no protocol is supported by all members")]
    InconsistentProtocol,
    /// Another member has taken over this instance's name.
    #[error("another member has taken over this group instance id")]
    FencedInstance,
    /// The member's epoch is not the group's: it must give up all it has, and join anew.
    #[error("the member epoch does not match the group's")]
    FencedEpoch,
    /// The member has a new epoch, of which it does not know yet.
    #[error("the member epoch is stale")]
    StaleEpoch,
    /// Another member that lives has this instance's name.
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
    /// The coordinator has no room for more: try later.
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

/// An answer to a request that waited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// To a [`super::Join`].
    Join(Ticket, Result<Joined, JoinRefused>),
    /// To a [`super::Sync`].
    Sync(Ticket, Result<Synced, GroupError>),
}

/// A member is part of a generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The generation.
    pub generation: i32,
    /// What kind of group it is.
    pub protocol_type: Arc<str>,
    /// The protocol that was chosen.
    pub protocol: Arc<str>,
    /// The leader's member id.
    pub leader: Arc<str>,
    /// The member's own id.
    pub member: Arc<str>,
    /// All members, for the leader, who shares out; empty for the others.
    pub members: Vec<JoinedMember>,
    /// Whether the leader is not to share out now: nobody else joins.
    pub skips: bool,
}

/// What a leader is told of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    /// Its id.
    pub id: Arc<str>,
    /// Its lasting name, if it has one.
    pub instance: Option<Arc<str>>,
    /// What it said for the protocol that was chosen.
    pub metadata: Bytes,
}

/// A member is not part of a generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRefused {
    /// Why not.
    pub error: GroupError,
    /// The member id to answer with.
    pub member: Arc<str>,
}

/// What a member has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    /// What kind of group it is.
    pub protocol_type: Arc<str>,
    /// The protocol that was chosen.
    pub protocol: Arc<str>,
    /// The member's share, in the protocol's own format.
    pub assignment: Bytes,
}
