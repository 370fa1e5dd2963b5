//! Consumer groups of both protocols, and their offsets.

use bytes::Bytes;
use proto_kafka::messages::*;

use super::{Body, Tenant, text, versions};

/// Long enough that no member expires during fuzzing.
pub const SESSION_MS: i32 = 1_800_000;

pub fn all(of: Tenant) -> Vec<Body> {
    let member = leave_group_request::MemberIdentity::default().with_member_id(of.member_id());
    let leave = LeaveGroupRequest::default().with_group_id(of.group());
    [
        versions(FindCoordinatorRequest::default().with_key(of.group().0)),
        versions(FindCoordinatorRequest::default().with_coordinator_keys(vec![of.group().0])),
        versions(join(of)),
        versions(join(of).with_member_id(of.member_id())),
        versions(sync(of)),
        versions(heartbeat(of)),
        versions(leave.clone().with_member_id(of.member_id())),
        versions(leave.with_members(vec![member])),
        versions(commit(of)),
        versions(committed(of)),
        versions(committed_of_several(of)),
        versions(delete_offsets(of)),
        versions(describe(of)),
        versions(ListGroupsRequest::default()),
        versions(DeleteGroupsRequest::default().with_groups_names(vec![of.group()])),
        versions(join_new(of)),
        versions(join_new(of).with_subscribed_topic_regex(Some(text(".*")))),
        versions(beat_new(of)),
        versions(describe_new(of)),
    ]
    .concat()
}

pub fn join(of: Tenant) -> JoinGroupRequest {
    let reads = [b"\0\0\0\0\0\x01\0\x08", of.topic().as_bytes(), &[0xff; 4]].concat();
    let protocol = join_group_request::JoinGroupRequestProtocol::default()
        .with_name(text("range"))
        .with_metadata(Bytes::from(reads));
    JoinGroupRequest::default()
        .with_group_id(of.group())
        .with_session_timeout_ms(SESSION_MS)
        .with_rebalance_timeout_ms(10_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol])
}

pub fn sync(of: Tenant) -> SyncGroupRequest {
    let partitions = b"\0\0\0\x01\0\0\0\0\xff\xff\xff\xff";
    let gets = [b"\0\0\0\0\0\x01\0\x08", of.topic().as_bytes(), partitions].concat();
    let assignment = sync_group_request::SyncGroupRequestAssignment::default()
        .with_member_id(of.member_id())
        .with_assignment(Bytes::from(gets));
    SyncGroupRequest::default()
        .with_group_id(of.group())
        .with_generation_id(1)
        .with_member_id(of.member_id())
        .with_assignments(vec![assignment])
}

pub fn heartbeat(of: Tenant) -> HeartbeatRequest {
    HeartbeatRequest::default()
        .with_group_id(of.group())
        .with_generation_id(1)
        .with_member_id(of.member_id())
}

pub fn commit(of: Tenant) -> OffsetCommitRequest {
    let partition = offset_commit_request::OffsetCommitRequestPartition::default()
        .with_committed_offset(1)
        .with_committed_metadata(Some(text("said")));
    let topic = offset_commit_request::OffsetCommitRequestTopic::default()
        .with_name(of.topic())
        .with_partitions(vec![partition]);
    OffsetCommitRequest::default()
        .with_group_id(of.group())
        .with_generation_id_or_member_epoch(1)
        .with_member_id(of.member_id())
        .with_topics(vec![topic])
}

pub fn committed(of: Tenant) -> OffsetFetchRequest {
    OffsetFetchRequest::default()
        .with_group_id(of.group())
        .with_topics(None)
}

fn committed_of_several(of: Tenant) -> OffsetFetchRequest {
    let topic = offset_fetch_request::OffsetFetchRequestTopics::default()
        .with_name(of.topic())
        .with_partition_indexes(vec![0]);
    let group = offset_fetch_request::OffsetFetchRequestGroup::default()
        .with_group_id(of.group())
        .with_topics(Some(vec![topic]));
    OffsetFetchRequest::default().with_groups(vec![group])
}

fn delete_offsets(of: Tenant) -> OffsetDeleteRequest {
    let topic = offset_delete_request::OffsetDeleteRequestTopic::default()
        .with_name(of.topic())
        .with_partitions(vec![Default::default()]);
    OffsetDeleteRequest::default()
        .with_group_id(of.group())
        .with_topics(vec![topic])
}

pub fn describe(of: Tenant) -> DescribeGroupsRequest {
    DescribeGroupsRequest::default().with_groups(vec![of.group()])
}

pub fn join_new(of: Tenant) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(of.new_group())
        .with_member_id(of.name("member"))
        .with_rebalance_timeout_ms(SESSION_MS)
        .with_subscribed_topic_names(Some(vec![of.topic()]))
        .with_topic_partitions(Some(Vec::new()))
}

fn beat_new(of: Tenant) -> ConsumerGroupHeartbeatRequest {
    let owned = consumer_group_heartbeat_request::TopicPartitions::default()
        .with_topic_id(of.topic_id())
        .with_partitions(vec![0, 1]);
    join_new(of)
        .with_member_epoch(1)
        .with_server_assignor(Some(text("range")))
        .with_topic_partitions(Some(vec![owned]))
}

pub fn describe_new(of: Tenant) -> ConsumerGroupDescribeRequest {
    ConsumerGroupDescribeRequest::default().with_group_ids(vec![of.new_group()])
}
