//! What can be seen of a group.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::consumer::SharedOut;
use super::request::Client;
use super::state::{Group, GroupState};
use super::subscription::subscribed_topics;

/// One group in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its id.
    pub group: Arc<str>,
    /// What kind of group it is; empty when it only has offsets.
    pub protocol_type: Arc<str>,
    /// Whether its members use the newer protocol.
    pub shared_out: bool,
    /// Where it stands.
    pub state: GroupState,
}

/// One group, looked at closely.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    /// Where it stands.
    pub state: GroupState,
    /// What kind of group it is; empty when it only has offsets.
    pub protocol_type: Arc<str>,
    /// The protocol that was chosen; empty unless the group is stable.
    pub protocol: Arc<str>,
    /// Its members.
    pub members: Vec<DescribedMember>,
}

/// One member, looked at closely.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    /// Its id.
    pub id: Arc<str>,
    /// Its lasting name, if it has one.
    pub instance: Option<Arc<str>>,
    /// Who it says it is.
    pub client: Client,
    /// What it said for the protocol that was chosen; empty unless the group is stable.
    pub metadata: Bytes,
    /// Its share; empty unless the group is stable.
    pub assignment: Bytes,
}

/// Which topics a group's members read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subscribed {
    /// These, and no others.
    To(BTreeSet<String>),
    /// Members say so here. See [`Subscribed::read`].
    Unread(Vec<Bytes>),
    /// A member's metadata cannot be read, so it may be any.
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

impl From<SharedOut> for Described {
    /// For tools that know the classic protocol only. What members read has no place there.
    fn from(group: SharedOut) -> Self {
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
    /// Reads what members say, which takes a while where there are many.
    pub fn read(self) -> Self {
        let Self::Unread(said) = self else {
            return self;
        };
        let mut topics = BTreeSet::new();
        for metadata in said {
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

    /// What the members of a group of consumers say of the topics that they read, whatever protocol is chosen next.
    pub fn subscribed(&self) -> Subscribed {
        let protocols = self.members.values().flat_map(|m| &m.protocols);
        Subscribed::Unread(protocols.map(|p| p.metadata.clone()).collect())
    }
}
