//! What can be seen of a group.

use std::sync::Arc;

use super::assignor::Assignor;
use super::group::ConsumerGroup;
use super::names::Names;
use super::topics::{Partition, Partitions};
use crate::group::{Client, GroupState};

/// A group, looked at closely.
#[derive(Clone, Debug)]
pub struct SharedOut {
    /// Where it stands.
    pub state: GroupState,
    /// How often partitions were shared out.
    pub epoch: i32,
    /// How they were the last time.
    pub assignor: Assignor,
    /// Its members.
    pub members: Vec<DescribedReader>,
}

/// One member, looked at closely.
#[derive(Clone, Debug)]
pub struct DescribedReader {
    /// Its id.
    pub id: Arc<str>,
    /// Its lasting name, if it has one.
    pub instance: Option<Arc<str>>,
    /// Who it says it is.
    pub client: Client,
    /// How far it has come.
    pub epoch: i32,
    /// The topics that it reads by name.
    pub names: Names,
    /// The pattern of others.
    pub pattern: Option<Arc<str>>,
    /// What it may read.
    pub assigned: Partitions,
    /// What it is to have in the end.
    pub target: Partitions,
}

impl ConsumerGroup {
    /// Where it stands.
    pub fn state(&self) -> GroupState {
        if self.members.is_empty() {
            return GroupState::Empty;
        }
        match self.is_settled() {
            true => GroupState::Stable,
            false => GroupState::Reconciling,
        }
    }

    /// All that can be seen.
    pub fn describe(&self) -> SharedOut {
        let members = self.members.iter().map(|(id, member)| DescribedReader {
            id: id.clone(),
            instance: member.instance.clone(),
            client: member.client.clone(),
            epoch: member.epoch,
            names: member.names.clone(),
            pattern: member.pattern.clone(),
            assigned: member.assigned.clone(),
            target: member.target.clone(),
        });
        SharedOut {
            state: self.state(),
            epoch: self.epoch,
            assignor: self.assignor(),
            members: members.collect(),
        }
    }

    /// The names of the topics that somebody reads.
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
