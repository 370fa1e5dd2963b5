//! The coordinator's requests.

use std::sync::Arc;

use bytes::Bytes;

use super::limits;

/// Identifies a request that awaits its response. Unique while the broker runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A member's client id and host, used only to describe it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Client {
    /// The client's id.
    pub id: Arc<str>,
    /// Where it connected from.
    pub host: Arc<str>,
}

/// An assignment protocol that a member offers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// Its name.
    pub name: Arc<str>,
    /// The metadata sent to the leader if this protocol is chosen.
    pub metadata: Bytes,
}

/// A JoinGroup request.
#[derive(Clone, Debug)]
pub struct Join {
    /// Identifies the waiting request.
    pub ticket: Ticket,
    /// The member id, or `None` on the first join.
    pub member: Option<Arc<str>>,
    /// The unique id to assign if this is a first join.
    pub new_member: Arc<str>,
    /// The group instance id of a static member.
    pub instance: Option<Arc<str>>,
    /// Whether a new member must rejoin with its assigned id, so that the group does not wait for
    /// one that dies in between.
    pub id_required: bool,
    /// Whether the client supports `skip_assignment`.
    pub may_skip: bool,
    /// Its client id and host.
    pub client: Client,
    /// The authenticated user, if any.
    pub user: Option<Arc<str>>,
    /// The session timeout, in ms.
    pub session_timeout_ms: u64,
    /// How long a rebalance may wait for it, in ms.
    pub rebalance_timeout_ms: u64,
    /// The protocol type, such as `consumer` or `connect`.
    pub protocol_type: Arc<str>,
    /// The offered protocols, in order of preference.
    pub protocols: Vec<Protocol>,
}

impl Join {
    /// The accounted size that the member would have, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let id = self.member.as_ref().unwrap_or(&self.new_member).len();
        let instance = self.instance.as_ref().map_or(0, |i| i.len());
        let client = self.client.id.len() + self.client.host.len();
        limits::MEMBER_OVERHEAD_BYTES + id + instance + client + protocol_bytes(&self.protocols)
    }
}

/// The accounted size of a list of protocols, in bytes.
pub(super) fn protocol_bytes(protocols: &[Protocol]) -> usize {
    let each = protocols.iter();
    each.map(|p| p.name.len() + p.metadata.len() + size_of::<Protocol>())
        .sum()
}

/// Identifies a member in a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRef {
    /// The member id. Empty for a standalone consumer, which only commits offsets.
    pub id: Arc<str>,
    /// The group instance id of a static member.
    pub instance: Option<Arc<str>>,
}

/// A SyncGroup request. The leader's carries all assignments.
#[derive(Clone, Debug)]
pub struct Sync {
    /// Identifies the waiting request.
    pub ticket: Ticket,
    /// The requesting member.
    pub member: MemberRef,
    /// The generation from its JoinGroup response.
    pub generation: i32,
    /// The expected protocol type, if the request has one.
    pub protocol_type: Option<Arc<str>>,
    /// The expected protocol, if the request has one.
    pub protocol: Option<Arc<str>>,
    /// Member id → assignment. Empty except from the leader.
    pub assignments: Vec<(Arc<str>, Bytes)>,
}

/// A member to remove. An administrator may give only its group instance id.
pub type Leaver = MemberRef;

/// The sender of an offset commit.
#[derive(Clone, Debug)]
pub struct Commit {
    /// The member. Its id is empty for a standalone consumer.
    pub member: MemberRef,
    /// Its generation, or -1 for a standalone consumer.
    pub generation: i32,
    /// Whether the offsets are part of a transaction. Such a commit needs no member id, because the
    /// producer epoch fences it.
    pub transactional: bool,
}
