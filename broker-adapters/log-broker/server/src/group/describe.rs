//! Read-only descriptions of groups.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::consumer::DescribedConsumerGroup;
use super::request::Client;
use super::state::{Group, GroupState};
use super::subscription::subscribed_topics;

/// One group in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its id.
    pub group: Arc<str>,
    /// The protocol type. Empty if the group only has offsets.
    pub protocol_type: Arc<str>,
    /// Whether the group uses the consumer protocol (KIP-848).
    pub is_consumer_protocol: bool,
    /// The group's state.
    pub state: GroupState,
}

/// The details of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    /// The group's state.
    pub state: GroupState,
    /// The protocol type. Empty if the group only has offsets.
    pub protocol_type: Arc<str>,
    /// The protocol that was chosen; empty unless the group is stable.
    pub protocol: Arc<str>,
    /// Its members.
    pub members: Vec<DescribedMember>,
}

/// The details of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    /// Its id.
    pub id: Arc<str>,
    /// The group instance id of a static member.
    pub instance: Option<Arc<str>>,
    /// Its client id and host.
    pub client: Client,
    /// Its metadata for the chosen protocol. Empty unless the group is stable.
    pub metadata: Bytes,
    /// Its assignment. Empty unless the group is stable.
    pub assignment: Bytes,
}

/// Which topics a group's members read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subscribed {
    /// Exactly these topics.
    To(BTreeSet<String>),
    /// The members' unparsed metadata. See [`Subscribed::read`].
    Unread(Vec<Bytes>),
    /// A member's metadata cannot be parsed, so any topic may be subscribed.
    Unknown,
}

impl Described {
    /// A group that has committed offsets but no members, or that is not there at all.
    pub fn without_members(state: GroupState) -> Self {
        Self {
            state,
            protocol_type: "".into(),
            protocol: "".into(),
            members: Vec::new(),
        }
    }
}

impl From<DescribedConsumerGroup> for Described {
    /// For tools that support only the classic protocol. Subscriptions and assignments are omitted.
    fn from(group: DescribedConsumerGroup) -> Self {
        let members = group.members.into_iter().map(|member| DescribedMember {
            id: member.id,
            instance: member.instance,
            client: member.client,
            metadata: Bytes::new(),
            assignment: Bytes::new(),
        });
        Self {
            state: group.state,
            protocol_type: "consumer".into(),
            protocol: group.assignor.name().into(),
            members: members.collect(),
        }
    }
}

impl Subscribed {
    /// Parses the members' metadata, which is slow for a large group.
    pub fn read(self) -> Self {
        let Self::Unread(unparsed) = self else {
            return self;
        };
        let mut topics = BTreeSet::new();
        for metadata in unparsed {
            match subscribed_topics(&metadata) {
                Some(more) => topics.extend(more),
                None => return Self::Unknown,
            }
        }
        Self::To(topics)
    }

    /// Whether a topic may be among them.
    pub fn contains(&self, topic: &str) -> bool {
        match self {
            Self::To(topics) => topics.contains(topic),
            Self::Unread(_) | Self::Unknown => true,
        }
    }
}

impl Group {
    pub fn describe(&self) -> Described {
        let stable = self.state() == GroupState::Stable;
        let chosen = self.protocol.clone().filter(|_| stable);
        let members = self.members.iter().map(|(id, member)| DescribedMember {
            id: id.clone(),
            instance: member.instance.clone(),
            client: member.client.clone(),
            metadata: chosen
                .as_ref()
                .map(|p| member.metadata(p))
                .unwrap_or_default(),
            assignment: if stable {
                member.assignment.clone()
            } else {
                Bytes::new()
            },
        });
        Described {
            state: self.state(),
            protocol_type: self.protocol_type.clone(),
            protocol: chosen.clone().unwrap_or_else(|| "".into()),
            members: members.collect(),
        }
    }

    /// Returns the members' metadata for all offered protocols, since any could be chosen next.
    pub fn subscribed(&self) -> Subscribed {
        let protocols = self.members.values().flat_map(|m| &m.protocols);
        Subscribed::Unread(protocols.map(|p| p.metadata.clone()).collect())
    }
}
