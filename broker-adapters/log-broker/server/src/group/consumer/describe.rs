//! Read-only descriptions of groups.

use std::sync::Arc;

use super::assignor::Assignor;
use super::group::ConsumerGroup;
use super::names::Names;
use super::topics::{Partition, Partitions};
use crate::group::{Client, GroupState};

/// The details of a KIP-848 group.
#[derive(Clone, Debug)]
pub struct DescribedConsumerGroup {
    /// The group's state.
    pub state: GroupState,
    /// The group epoch, which rises with each new target assignment.
    pub epoch: i32,
    /// The assignor in use.
    pub assignor: Assignor,
    /// Its members.
    pub members: Vec<DescribedConsumer>,
}

/// The details of one member.
#[derive(Clone, Debug)]
pub struct DescribedConsumer {
    /// Its id.
    pub id: Arc<str>,
    /// The group instance id of a static member.
    pub instance: Option<Arc<str>>,
    /// Its client id and host.
    pub client: Client,
    /// The member epoch.
    pub epoch: i32,
    /// The topics subscribed to by name.
    pub names: Names,
    /// The subscription regex.
    pub pattern: Option<Arc<str>>,
    /// Its current assignment.
    pub assigned: Partitions,
    /// Its target assignment.
    pub target: Partitions,
}

impl ConsumerGroup {
    /// The group's state.
    pub fn state(&self) -> GroupState {
        if self.members.is_empty() {
            return GroupState::Empty;
        }
        match self.is_settled() {
            true => GroupState::Stable,
            false => GroupState::Reconciling,
        }
    }

    /// Describes the group and its members.
    pub fn describe(&self) -> DescribedConsumerGroup {
        let members = self.members.iter().map(|(id, member)| DescribedConsumer {
            id: id.clone(),
            instance: member.instance.clone(),
            client: member.client.clone(),
            epoch: member.epoch,
            names: member.names.clone(),
            pattern: member.pattern.clone(),
            assigned: member.assigned.clone(),
            target: member.target.clone(),
        });
        DescribedConsumerGroup {
            state: self.state(),
            epoch: self.epoch,
            assignor: self.assignor(),
            members: members.collect(),
        }
    }

    /// The topics that any member subscribes to.
    pub fn read_topics(&self) -> impl Iterator<Item = String> {
        let names = self.members.values().flat_map(|member| &*member.reads);
        names.map(|name| name.to_string())
    }
}

/// Partitions by their topics.
pub fn by_topic(partitions: &Partitions) -> Vec<(uuid::Uuid, Vec<i32>)> {
    let mut topics: Vec<(uuid::Uuid, Vec<i32>)> = Vec::new();
    for &(id, partition) in partitions {
        let partition: Partition = (id, partition);
        match topics.last_mut().filter(|(last, _)| *last == id) {
            Some((_, partitions)) => partitions.push(partition.1 as i32),
            None => topics.push((id, vec![partition.1 as i32])),
        }
    }
    topics
}
