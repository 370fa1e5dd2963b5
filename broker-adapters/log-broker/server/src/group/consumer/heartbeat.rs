//! ConsumerGroupHeartbeat requests and responses, independent of the wire format.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::assignor::Assignor;
use super::topics::Partitions;
use crate::group::Client;

/// Epoch of a member that joins or rejoins, and owns no partitions.
pub const JOINS: i32 = 0;
/// Epoch of a member that leaves.
pub const LEAVES: i32 = -1;
/// Epoch of a static member that leaves temporarily. Its assignment is reserved for it.
pub const PAUSES: i32 = -2;

/// A heartbeat. A subscription or assignment field that is `None` is unchanged.
#[derive(Clone, Debug, Default)]
pub struct Heartbeat {
    /// The member id.
    pub member: Arc<str>,
    /// The last epoch that the member received.
    pub epoch: i32,
    /// The group instance id of a static member.
    pub instance: Option<Arc<str>>,
    /// Its client id and host.
    pub client: Client,
    /// The authenticated user, if any.
    pub user: Option<Arc<str>>,
    /// How long it may take to revoke partitions, in ms.
    pub rebalance_timeout_ms: Option<u64>,
    /// The topics subscribed to by name.
    pub names: Option<BTreeSet<Arc<str>>>,
    /// The subscription regex. Empty for none.
    pub pattern: Option<Arc<str>>,
    /// The topics that match its pattern now.
    pub matched: Option<BTreeSet<Arc<str>>>,
    /// Its preferred assignor.
    pub assignor: Option<Assignor>,
    /// The partitions that it currently owns.
    pub owned: Option<Partitions>,
}

impl Heartbeat {
    /// The bytes that this member would add to the group.
    pub fn bytes(&self) -> usize {
        let texts = [&self.member, &self.client.id, &self.client.host];
        text_bytes(texts.into_iter().chain(&self.instance)) + self.subscription_bytes()
    }

    /// The size of the subscription, in bytes.
    pub fn subscription_bytes(&self) -> usize {
        let names = self.names.iter().chain(&self.matched).flatten();
        text_bytes(names.chain(&self.pattern))
    }
}

/// The accounted size of these strings, in bytes.
pub fn text_bytes<'a>(texts: impl Iterator<Item = &'a Arc<str>>) -> usize {
    texts.map(|text| text.len() + size_of::<Arc<str>>()).sum()
}

/// The response to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatOutcome {
    /// The member's epoch from now on.
    pub epoch: i32,
    /// How long to wait until the next heartbeat, in ms.
    pub interval_ms: u64,
    /// The member's assignment, if it has changed or the member may not know it.
    pub assignment: Option<Partitions>,
}
