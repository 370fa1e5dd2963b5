//! Consumer group administration.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;

use super::topics::{EARLIEST, LATEST, text, topic_name};
use super::{Admin, ClientError};
use crate::codec;
use crate::codec::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use crate::codec::messages::{
    DeleteGroupsRequest, DescribeGroupsRequest, GroupId, ListGroupsRequest, OffsetCommitRequest,
    OffsetFetchRequest,
};

/// One group in a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GroupSummary {
    /// Its id.
    pub group: String,
    /// The group's state, such as Empty, PreparingRebalance, CompletingRebalance or Stable.
    pub state: String,
    /// The protocol type. Empty if the group only has offsets.
    pub protocol_type: String,
}

/// The details of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDetail {
    /// Its id.
    pub group: String,
    /// The group's state.
    pub state: String,
    /// The assignor, if the group is stable.
    pub protocol: String,
    /// Its members.
    pub members: Vec<GroupMember>,
    /// What it has committed, by topic and partition.
    pub offsets: Vec<GroupOffset>,
}

/// One member of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GroupMember {
    /// Its id.
    pub id: String,
    /// The group instance id of a static member.
    pub instance: Option<String>,
    /// Its client id.
    pub client: String,
    /// Where it connected from.
    pub host: String,
    /// The subscribed topics, if its metadata has the standard consumer format.
    #[serde(skip)]
    pub topics: Vec<String>,
}

/// What a group has committed for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GroupOffset {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The next offset to read.
    pub committed: i64,
    /// The offset after the last record, or `None` if the partition no longer exists.
    pub end: Option<i64>,
    /// The metadata that the consumer committed with the offset.
    pub metadata: String,
}

/// The target of an offset reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResetTo {
    /// The log start offset.
    Earliest,
    /// After the last record.
    Latest,
    /// At an offset, or at the nearest one that the partition has.
    Offset(i64),
    /// The first record at or after this Unix time in ms, or the end if all records are older.
    Time(i64),
}

/// The offsets that a partition has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionOffsets {
    /// The log start offset.
    pub first: i64,
    /// The offset after the last record.
    pub end: i64,
}

/// What is, or would be, committed for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OffsetReset {
    /// The partition.
    pub partition: i32,
    /// What was committed before.
    pub before: Option<i64>,
    /// The new offset.
    pub after: i64,
}

impl ResetTo {
    /// Resolves the target within a partition's offsets. `at_time` is the result of the timestamp
    /// lookup.
    pub fn offset(self, has: PartitionOffsets, at_time: Option<i64>) -> i64 {
        match self {
            Self::Earliest => has.first,
            Self::Latest => has.end,
            Self::Offset(offset) => offset.clamp(has.first, has.end),
            Self::Time(_) => at_time.unwrap_or(has.end),
        }
    }
}

impl GroupOffset {
    /// How many offsets the group is behind.
    pub fn lag(&self) -> Option<i64> {
        self.end.map(|end| (end - self.committed).max(0))
    }
}

impl Admin {
    /// Every group, by id.
    ///
    /// # Errors
    /// [`ClientError`] if the request fails.
    pub async fn groups(&mut self) -> Result<Vec<GroupSummary>, ClientError> {
        let answer = self
            .connection
            .call(4, &ListGroupsRequest::default())
            .await?;
        ClientError::check("list groups", answer.error_code, None)?;
        let groups = answer.groups.iter().map(|group| GroupSummary {
            group: group.group_id.to_string(),
            state: group.group_state.to_string(),
            protocol_type: group.protocol_type.to_string(),
        });
        let mut groups: Vec<GroupSummary> = groups.collect();
        groups.sort_by(|a, b| a.group.cmp(&b.group));
        Ok(groups)
    }

    /// One group, with its members and how far behind it is.
    ///
    /// # Errors
    /// [`ClientError::NotFound`], or another [`ClientError`] if the request fails.
    pub async fn describe_group(&mut self, group: &str) -> Result<GroupDetail, ClientError> {
        let what = format!("find group {group:?}");
        let request = DescribeGroupsRequest::default().with_groups(vec![GroupId(text(group))]);
        let answer = self.connection.call(4, &request).await?;
        let found = answer.groups.into_iter().next();
        let found = found.ok_or_else(|| ClientError::NotFound { what: what.clone() })?;
        ClientError::check(&what, found.error_code, None)?;
        if &*found.group_state == "Dead" {
            return Err(ClientError::NotFound { what });
        }
        let members = found.members.iter().map(|member| GroupMember {
            id: member.member_id.to_string(),
            instance: member.group_instance_id.as_ref().map(|i| i.to_string()),
            client: member.client_id.to_string(),
            host: member.client_host.to_string(),
            topics: topics_of(member.member_metadata.clone()),
        });
        Ok(GroupDetail {
            group: group.to_owned(),
            state: found.group_state.to_string(),
            protocol: found.protocol_data.to_string(),
            members: members.collect(),
            offsets: self.group_offsets(group).await?,
        })
    }

    async fn group_offsets(&mut self, group: &str) -> Result<Vec<GroupOffset>, ClientError> {
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(None);
        let answer = self.connection.call(5, &request).await?;
        let what = format!("find the offsets of group {group:?}");
        ClientError::check(&what, answer.error_code, None)?;
        let mut offsets = Vec::new();
        for topic in &answer.topics {
            let name = topic.name.to_string();
            let indexes: Vec<i32> = topic.partitions.iter().map(|p| p.partition_index).collect();
            let ends = match self.offsets(&name, &indexes, LATEST).await {
                Err(ClientError::NotFound { .. }) => BTreeMap::new(),
                ends => ends?,
            };
            for partition in &topic.partitions {
                ClientError::check(&what, partition.error_code, None)?;
                offsets.push(GroupOffset {
                    topic: name.clone(),
                    partition: partition.partition_index,
                    committed: partition.committed_offset,
                    end: ends.get(&partition.partition_index).copied(),
                    metadata: partition
                        .metadata
                        .as_ref()
                        .map(|m| m.to_string())
                        .unwrap_or_default(),
                });
            }
        }
        offsets.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        Ok(offsets)
    }

    /// Resets a group's offsets on one partition of a topic, or on all. A dry run if `commit` is
    /// false.
    ///
    /// # Errors
    /// When the group has members, which would ignore the new offsets. Also
    /// [`ClientError::NotFound`], or another [`ClientError`] if the request fails.
    pub async fn reset_offsets(
        &mut self,
        group: &str,
        topic: &str,
        partition: Option<i32>,
        to: ResetTo,
        commit: bool,
    ) -> Result<Vec<OffsetReset>, ClientError> {
        let what = format!("reset the offsets of group {group:?}");
        let before = match self.describe_group(group).await {
            Ok(found) if found.members.is_empty() => found.offsets,
            Ok(found) => {
                let reason = format!(
                    "it has {} active members, which would ignore the new offsets. Hint: stop \
                     them first",
                    found.members.len()
                );
                let code = crate::codec::ErrorCode::NonEmptyGroup.code();
                return Err(ClientError::Refused { what, code, reason });
            }
            // Offsets can be set before the group exists.
            Err(ClientError::NotFound { .. }) => Vec::new(),
            Err(error) => return Err(error),
        };
        let mut partitions = self.partitions(topic).await?;
        partitions.retain(|p| partition.is_none_or(|wanted| wanted == *p));
        if partitions.is_empty() {
            let what = format!("find partition {} of {topic:?}", partition.unwrap_or(0));
            return Err(ClientError::NotFound { what });
        }
        let first = self.offsets(topic, &partitions, EARLIEST).await?;
        let end = self.offsets(topic, &partitions, LATEST).await?;
        let at_time = match to {
            ResetTo::Time(ms) => self.offsets(topic, &partitions, ms).await?,
            _ => BTreeMap::new(),
        };
        let resets = partitions.iter().map(|p| {
            let at = |offsets: &BTreeMap<i32, i64>| offsets.get(p).copied().unwrap_or(0);
            let has = PartitionOffsets {
                first: at(&first),
                end: at(&end),
            };
            let known = before
                .iter()
                .find(|o| o.topic == topic && o.partition == *p);
            OffsetReset {
                partition: *p,
                before: known.map(|o| o.committed),
                after: to.offset(has, at_time.get(p).copied()),
            }
        });
        let resets: Vec<OffsetReset> = resets.collect();
        if commit {
            self.commit(&what, group, topic, &resets).await?;
        }
        Ok(resets)
    }

    async fn commit(
        &mut self,
        what: &str,
        group: &str,
        topic: &str,
        resets: &[OffsetReset],
    ) -> Result<(), ClientError> {
        let partitions = resets.iter().map(|reset| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(reset.partition)
                .with_committed_offset(reset.after)
        });
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(partitions.collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        let answer = self.connection.call(7, &request).await?;
        let mut covered = 0;
        for partition in answer.topics.iter().flat_map(|t| &t.partitions) {
            ClientError::check(what, partition.error_code, None)?;
            covered += 1;
        }
        match covered == resets.len() {
            true => Ok(()),
            false => Err((self.connection).protocol_error(format!(
                "{what}: the response covers only {covered} partitions"
            ))),
        }
    }

    /// Deletes a group with all that it has committed.
    ///
    /// # Errors
    /// When the group has members. Also [`ClientError::NotFound`], or another [`ClientError`] if
    /// the request fails.
    pub async fn delete_group(&mut self, group: &str) -> Result<(), ClientError> {
        let groups_names = vec![GroupId(text(group))];
        let request = DeleteGroupsRequest::default().with_groups_names(groups_names);
        let answer = self.connection.call(1, &request).await?;
        let what = format!("delete group {group:?}");
        let result = self.single_result(&what, answer.results)?;
        ClientError::check(&what, result.error_code, None)
    }
}

/// The topics of a subscription. Groups of other kinds (Kafka Connect's) have none.
fn topics_of(subscription: Bytes) -> Vec<String> {
    let topics = codec::read_subscription(subscription).unwrap_or_default();
    topics.iter().map(|topic| topic.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_reset_to_one_that_the_partition_has() {
        let has = PartitionOffsets { first: 10, end: 20 };
        for (to, expected) in [
            (ResetTo::Earliest, 10),
            (ResetTo::Latest, 20),
            (ResetTo::Offset(15), 15),
            (ResetTo::Offset(0), 10),
            (ResetTo::Offset(99), 20),
            (ResetTo::Time(5), 20),
        ] {
            assert_eq!(to.offset(has, None), expected, "{to:?}");
        }
        assert_eq!(ResetTo::Time(5).offset(has, Some(12)), 12);
    }
}
