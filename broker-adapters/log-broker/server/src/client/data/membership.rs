//! Consumer group membership, assignment and committed offsets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use outbox_log_broker::OffsetCommit;

use super::topics::topic_name;
use super::{Client, TopicPartitions};
use crate::client::ClientError;
use crate::codec::messages::join_group_request::JoinGroupRequestProtocol;
use crate::codec::messages::leave_group_request::MemberIdentity;
use crate::codec::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use crate::codec::messages::offset_fetch_request::OffsetFetchRequestTopic;
use crate::codec::messages::sync_group_request::SyncGroupRequestAssignment;
use crate::codec::messages::{
    GroupId, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest,
    OffsetFetchRequest, SyncGroupRequest,
};
use crate::codec::{self, ErrorCode, READ_TOPIC, StrBytes, Subscription};

const FETCH_VERSION: i16 = 7;
const COMMIT_VERSION: i16 = 8;
const JOIN_VERSION: i16 = 5;
const SYNC_VERSION: i16 = 3;
const HEARTBEAT_VERSION: i16 = 3;
const LEAVE_VERSION: i16 = 3;
const PROTOCOL_TYPE: &str = "consumer";
/// The assignor's name, which all members must support.
const PROTOCOL: &str = "range";
/// The generation of a commit from outside the group.
const NO_GENERATION: i32 = -1;

/// A topic's name and a partition.
pub type Partition = (Arc<str>, u32);

/// How a group is joined.
#[derive(Clone, Debug)]
pub struct JoinOptions {
    /// The group.
    pub group: String,
    /// The `group.instance.id`, for static membership. A restarted member immediately replaces its
    /// previous instance, which is fenced.
    pub instance: Option<String>,
    /// The subscribed topics.
    pub topics: Vec<Arc<str>>,
    /// The broker removes a member that sends no heartbeat for this long.
    pub session_timeout: Duration,
    /// Longest time that the others wait for a member to join again.
    pub rebalance_timeout: Duration,
}

/// A member of one generation of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The group.
    pub group: String,
    /// The member id that the broker assigned.
    pub id: String,
    /// See [`JoinOptions::instance`].
    pub instance: Option<String>,
    /// Counts rebalances.
    pub generation: i32,
}

/// A member's partitions in one generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The member.
    pub member: Member,
    /// Its partitions, sorted.
    pub partitions: Vec<Partition>,
}

impl Client {
    /// Returns a group's committed offsets. Partitions without one are omitted.
    ///
    /// # Errors
    /// [`ClientError`]; code 88 while an open transaction holds one of them.
    pub async fn committed(
        &self,
        group: &str,
        of: &[Partition],
    ) -> Result<BTreeMap<Partition, i64>, ClientError> {
        let topics = of.chunk_by(|a, b| a.0 == b.0).map(|same| {
            OffsetFetchRequestTopic::default()
                .with_name(topic_name(&same[0].0))
                .with_partition_indexes(same.iter().map(|(_, p)| *p as i32).collect())
        });
        let request = OffsetFetchRequest::default()
            .with_group_id(group_id(group))
            .with_topics(Some(topics.collect()))
            .with_require_stable(true);
        let answer = self.call(FETCH_VERSION, &request, Duration::ZERO).await?;
        let what = format!("look up the offsets of group {group:?}");
        ClientError::check(&what, answer.error_code, None)?;
        let mut offsets = BTreeMap::new();
        for topic in answer.topics {
            let name: Arc<str> = topic.name.0.as_str().into();
            for partition in topic.partitions {
                ClientError::check(&what, partition.error_code, None)?;
                if partition.committed_offset >= 0 {
                    let key = (name.clone(), partition.partition_index as u32);
                    offsets.insert(key, partition.committed_offset);
                }
            }
        }
        Ok(offsets)
    }

    /// Commits the next offsets to read. A member can commit only during its generation. Offsets of
    /// a topic that was deleted since it was read are skipped without an error.
    ///
    /// # Errors
    /// [`ClientError`]: the first one if several partitions are rejected. See
    /// [`ClientError::is_rebalance`].
    pub async fn commit(
        &self,
        group: &str,
        member: Option<&Member>,
        next: &[OffsetCommit],
    ) -> Result<(), ClientError> {
        let of_one =
            |a: &OffsetCommit, b: &OffsetCommit| a.topic == b.topic && a.topic_id == b.topic_id;
        let topics = next.chunk_by(of_one).map(|same| {
            let partitions = same.iter().map(|commit| {
                OffsetCommitRequestPartition::default()
                    .with_partition_index(commit.partition as i32)
                    .with_committed_offset(commit.next_offset)
                    .with_committed_metadata(Some(text(&commit.metadata)))
            });
            let read = same[0].topic_id.iter();
            let read = read.map(|id| (READ_TOPIC, Bytes::copy_from_slice(id.as_bytes())));
            OffsetCommitRequestTopic::default()
                .with_name(topic_name(&same[0].topic))
                .with_partitions(partitions.collect())
                .with_unknown_tagged_fields(read.collect())
        });
        let request = OffsetCommitRequest::default()
            .with_group_id(group_id(group))
            .with_generation_id_or_member_epoch(member.map_or(NO_GENERATION, |m| m.generation))
            .with_member_id(text(member.map_or("", |m| &m.id)))
            .with_group_instance_id(member.and_then(Member::instance))
            .with_topics(topics.collect());
        let answer = self.call(COMMIT_VERSION, &request, Duration::ZERO).await?;
        let what = format!("commit offsets of group {group:?}");
        let mut covered = 0;
        for partition in answer.topics.iter().flat_map(|t| &t.partitions) {
            if partition.error_code != ErrorCode::UnknownTopicId.code() {
                ClientError::check(&what, partition.error_code, None)?;
            }
            covered += 1;
        }
        match covered == next.len() {
            true => Ok(()),
            false => Err(self.protocol_error(&format!(
                "{what}: the response covers only {covered} partitions"
            ))),
        }
    }

    /// Joins or rejoins a group, and waits for the assignment. `known` is the previous member id,
    /// if any, and is updated. Rejoining under a new id would make the group wait for the old one.
    ///
    /// # Errors
    /// [`ClientError`]. If [`ClientError::is_rebalance`], retry immediately.
    ///
    /// # Cancellation
    /// The broker removes the member after its session timeout.
    pub async fn join(
        &self,
        options: &JoinOptions,
        known: &mut Option<String>,
    ) -> Result<Assignment, ClientError> {
        let mut joined = self
            .join_as(options, known.as_deref().unwrap_or(""))
            .await?;
        // The broker assigns a new member an id, and requires it to rejoin with that id.
        if let Joined::Named(id) = joined {
            joined = self.join_as(options, known.insert(id)).await?;
        }
        let Joined::Member(member, members) = joined else {
            return Err(self.protocol_error(&"the broker assigned a group member id twice"));
        };
        *known = Some(member.id.clone());
        let assignments = match members.is_empty() {
            true => Vec::new(),
            false => self.assignments(members).await?,
        };
        self.sync(member, assignments).await
    }

    async fn join_as(&self, options: &JoinOptions, id: &str) -> Result<Joined, ClientError> {
        let subscription =
            codec::write_subscription(&options.topics).map_err(|e| self.protocol_error(&e))?;
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(text(PROTOCOL))
            .with_metadata(subscription);
        let request = JoinGroupRequest::default()
            .with_group_id(group_id(&options.group))
            .with_session_timeout_ms(ms(options.session_timeout))
            .with_rebalance_timeout_ms(ms(options.rebalance_timeout))
            .with_member_id(text(id))
            .with_group_instance_id(options.instance.as_deref().map(text))
            .with_protocol_type(text(PROTOCOL_TYPE))
            .with_protocols(vec![protocol]);
        let wait = options.rebalance_timeout;
        let answer = self.call(JOIN_VERSION, &request, wait).await?;
        if answer.error_code == ErrorCode::MemberIdRequired.code() {
            return Ok(Joined::Named(answer.member_id.to_string()));
        }
        ClientError::check(
            &format!("join group {:?}", options.group),
            answer.error_code,
            None,
        )?;
        let mut members = Vec::with_capacity(answer.members.len());
        for member in answer.members {
            let subscription =
                codec::read_subscription(member.metadata).map_err(|e| self.protocol_error(&e))?;
            members.push((member.member_id.to_string(), subscription));
        }
        let member = Member {
            group: options.group.clone(),
            id: answer.member_id.to_string(),
            instance: options.instance.clone(),
            generation: answer.generation_id,
        };
        Ok(Joined::Member(member, members))
    }

    /// Computes every member's assignment, as the group leader.
    async fn assignments(
        &self,
        members: Vec<(String, Subscription)>,
    ) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
        let partitions = self.topics().await?;
        let mut assignments = Vec::with_capacity(members.len());
        for (id, partitions) in spread(&members, &partitions) {
            let assignment =
                codec::write_assignment(&partitions).map_err(|e| self.protocol_error(&e))?;
            assignments.push(
                SyncGroupRequestAssignment::default()
                    .with_member_id(text(&id))
                    .with_assignment(assignment),
            );
        }
        Ok(assignments)
    }

    async fn sync(
        &self,
        member: Member,
        assignments: Vec<SyncGroupRequestAssignment>,
    ) -> Result<Assignment, ClientError> {
        let request = SyncGroupRequest::default()
            .with_group_id(group_id(&member.group))
            .with_generation_id(member.generation)
            .with_member_id(text(&member.id))
            .with_group_instance_id(member.instance())
            .with_assignments(assignments);
        // The response waits for the leader's assignments.
        let wait = self.options.timeout;
        let answer = self.call(SYNC_VERSION, &request, wait).await?;
        ClientError::check(
            &format!("join group {:?}", member.group),
            answer.error_code,
            None,
        )?;
        let partitions =
            codec::read_assignment(answer.assignment).map_err(|e| self.protocol_error(&e))?;
        Ok(Assignment { member, partitions })
    }

    /// Sends a heartbeat.
    ///
    /// # Errors
    /// [`ClientError`]. If [`ClientError::is_rebalance`], the member must rejoin.
    pub async fn heartbeat(&self, member: &Member) -> Result<(), ClientError> {
        let request = HeartbeatRequest::default()
            .with_group_id(group_id(&member.group))
            .with_generation_id(member.generation)
            .with_member_id(text(&member.id))
            .with_group_instance_id(member.instance());
        let answer = self
            .call(HEARTBEAT_VERSION, &request, Duration::ZERO)
            .await?;
        ClientError::check(
            &format!("send a heartbeat to group {:?}", member.group),
            answer.error_code,
            None,
        )
    }

    /// Leaves, so that the others take over at once.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn leave(&self, member: &Member) -> Result<(), ClientError> {
        let leaving = MemberIdentity::default()
            .with_member_id(text(&member.id))
            .with_group_instance_id(member.instance());
        let request = LeaveGroupRequest::default()
            .with_group_id(group_id(&member.group))
            .with_members(vec![leaving]);
        let answer = self.call(LEAVE_VERSION, &request, Duration::ZERO).await?;
        ClientError::check(
            &format!("leave group {:?}", member.group),
            answer.error_code,
            None,
        )
    }
}

impl ClientError {
    /// Whether the member must rejoin its group. It keeps its member id unless
    /// [`ClientError::is_forgotten`].
    pub fn is_rebalance(&self) -> bool {
        let moved_on = [
            ErrorCode::RebalanceInProgress,
            ErrorCode::IllegalGeneration,
            ErrorCode::UnknownMemberId,
        ];
        self.code()
            .is_some_and(|code| moved_on.iter().any(|e| e.code() == code))
    }

    /// Whether the group does not know this member any more.
    pub fn is_forgotten(&self) -> bool {
        self.code() == Some(ErrorCode::UnknownMemberId.code())
    }

    /// Whether another member has joined with the same [`JoinOptions::instance`].
    pub fn is_replaced(&self) -> bool {
        self.code() == Some(ErrorCode::FencedInstanceId.code())
    }
}

impl Member {
    fn instance(&self) -> Option<StrBytes> {
        self.instance.as_deref().map(text)
    }
}

enum Joined {
    /// The member has joined. The leader also gets every member's subscription.
    Member(Member, Vec<(String, Subscription)>),
    /// The member id to rejoin with.
    Named(String),
}

/// Kafka's range assignor. Each topic's subscribers get consecutive partitions, in order of member
/// id. The first members get one more if the partitions do not divide evenly.
fn spread(
    members: &[(String, Subscription)],
    topics: &TopicPartitions,
) -> BTreeMap<String, Vec<Partition>> {
    let mut spread: BTreeMap<String, Vec<Partition>> = members
        .iter()
        .map(|(id, _)| (id.clone(), Vec::new()))
        .collect();
    for (topic, &partitions) in topics {
        let mut takers: Vec<&str> = members
            .iter()
            .filter(|(_, wanted)| wanted.contains(topic))
            .map(|(id, _)| id.as_str())
            .collect();
        takers.sort_unstable();
        let mut next = 0;
        for (position, id) in takers.iter().enumerate() {
            let count = partitions as usize;
            let share = count / takers.len() + usize::from(position < count % takers.len());
            let until = next + share as u32;
            if let Some(own) = spread.get_mut(*id) {
                own.extend((next..until).map(|partition| (topic.clone(), partition)));
            }
            next = until;
        }
    }
    spread
}

fn group_id(group: &str) -> GroupId {
    GroupId(text(group))
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn ms(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(wanted: &[(&str, &[&str])]) -> Vec<(String, Subscription)> {
        let of = |(id, topics): &(&str, &[&str])| {
            let topics = topics.iter().map(|&t| t.into()).collect();
            ((*id).to_owned(), topics)
        };
        wanted.iter().map(of).collect()
    }

    #[test]
    fn every_partition_goes_to_one_member_that_wants_its_topic() {
        let members = members(&[("b", &["t", "u"]), ("a", &["t"]), ("c", &["t"])]);
        let topics = [("t".into(), 7), ("u".into(), 2), ("v".into(), 5)].into();
        let spread = spread(&members, &topics);
        let of =
            |id: &str| -> Vec<(&str, u32)> { spread[id].iter().map(|(t, p)| (&**t, *p)).collect() };
        assert_eq!(of("a"), [("t", 0), ("t", 1), ("t", 2)]);
        assert_eq!(of("b"), [("t", 3), ("t", 4), ("u", 0), ("u", 1)]);
        assert_eq!(of("c"), [("t", 5), ("t", 6)]);
    }

    #[test]
    fn a_surplus_member_gets_an_empty_assignment() {
        let members = members(&[("a", &["t"]), ("b", &["t"])]);
        let spread = spread(&members, &[("t".into(), 1)].into());
        assert_eq!(spread["a"].len(), 1);
        assert_eq!(spread["b"], []);
    }
}
