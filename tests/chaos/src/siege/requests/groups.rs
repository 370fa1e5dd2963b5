//! About consumer groups.

use bytes::Bytes;
use proto_kafka::messages::join_group_request::JoinGroupRequestProtocol;
use proto_kafka::messages::leave_group_request::MemberIdentity;
use proto_kafka::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use proto_kafka::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use proto_kafka::messages::{
    ConsumerGroupHeartbeatRequest, DeleteGroupsRequest, DescribeGroupsRequest,
    FindCoordinatorRequest, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    ListGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest,
    SyncGroupRequest,
};

use super::{Make, group_id, text, topic_name};
use crate::siege::broker::TOPIC;
use crate::siege::wire::frame;

pub(super) const KINDS: [Make; 12] = [
    |name| heartbeat(name, name, name),
    |name| join_group(name, 100),
    |name| commit(name, TOPIC, 1, ""),
    |name| {
        frame(
            0,
            &DeleteGroupsRequest::default().with_groups_names(vec![group_id(name)]),
        )
    },
    |name| {
        frame(
            5,
            &DescribeGroupsRequest::default().with_groups(vec![group_id(name)]),
        )
    },
    |name| frame(2, &FindCoordinatorRequest::default().with_key(text(name))),
    |name| {
        frame(
            4,
            &HeartbeatRequest::default().with_group_id(group_id(name)),
        )
    },
    leave,
    |_| frame(4, &ListGroupsRequest::default()),
    delete_offsets,
    |name| {
        let request = OffsetFetchRequest::default().with_group_id(group_id(name));
        frame(7, &request.with_topics(None))
    },
    |name| {
        frame(
            4,
            &SyncGroupRequest::default().with_group_id(group_id(name)),
        )
    },
];

/// JoinGroup with `bytes` of member metadata, in a version that admits the member at once.
pub fn join_group(group: &str, bytes: usize) -> Vec<u8> {
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(text("range"))
        .with_metadata(Bytes::from(vec![0; bytes]));
    let request = JoinGroupRequest::default()
        .with_group_id(group_id(group))
        .with_session_timeout_ms(1_800_000)
        .with_rebalance_timeout_ms(1_800_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol]);
    frame(3, &request)
}

/// ConsumerGroupHeartbeat of a new member that reads the topics of a pattern.
pub fn heartbeat(group: &str, member: &str, pattern: &str) -> Vec<u8> {
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group_id(group))
        .with_member_id(text(member))
        .with_rebalance_timeout_ms(1_800_000)
        .with_subscribed_topic_names(Some(Vec::new()))
        .with_subscribed_topic_regex(Some(text(pattern)))
        .with_topic_partitions(Some(Vec::new()));
    frame(1, &request)
}

/// OffsetCommit from a non-member, with metadata for each partition.
pub fn commit(group: &str, topic: &str, partitions: i32, note: &str) -> Vec<u8> {
    let partitions = (0..partitions).map(|partition| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(partition)
            .with_committed_offset(i64::MAX)
            .with_committed_metadata(Some(text(note)))
    });
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(partitions.collect());
    let request = OffsetCommitRequest::default()
        .with_group_id(group_id(group))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    frame(8, &request)
}

fn leave(group: &str) -> Vec<u8> {
    let member = MemberIdentity::default().with_group_instance_id(Some(text(group)));
    let request = LeaveGroupRequest::default().with_group_id(group_id(group));
    frame(4, &request.with_members(vec![member]))
}

fn delete_offsets(group: &str) -> Vec<u8> {
    let topic = OffsetDeleteRequestTopic::default()
        .with_name(topic_name(TOPIC))
        .with_partitions(vec![OffsetDeleteRequestPartition::default()]);
    let request = OffsetDeleteRequest::default().with_group_id(group_id(group));
    frame(0, &request.with_topics(vec![topic]))
}

/// DeleteGroups, for `count` groups whose names begin with `name`.
pub fn delete_groups(name: &str, count: usize) -> Vec<u8> {
    let groups = (0..count).map(|n| group_id(&format!("{name}{n}")));
    let request = DeleteGroupsRequest::default().with_groups_names(groups.collect());
    frame(2, &request)
}
