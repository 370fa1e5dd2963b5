//! Requests of a megabyte with as many names as fit, to expose work that the broker does per name.

use outbox_tests::seed::Seed;
use proto_kafka::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use proto_kafka::messages::describe_user_scram_credentials_request::UserName;
use proto_kafka::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use proto_kafka::messages::offset_fetch_request::OffsetFetchRequestGroup;
use proto_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use proto_kafka::messages::{
    AddPartitionsToTxnRequest, DescribeUserScramCredentialsRequest, OffsetCommitRequest,
    OffsetFetchRequest, ProduceRequest,
};
use rand::RngExt;

use super::{Make, group_id, text, topic_name, transactional_id};
use crate::siege::wire::frame;

/// The longest name that the protocol has room for.
const NAME_BYTES: usize = i16::MAX as usize;

const KINDS: [Make; 5] = [produce, add_partitions, commit, fetch_offsets, users];

/// Returns a random one.
pub fn swollen(seed: &mut Seed, name: &str) -> Vec<u8> {
    KINDS[seed.random_range(0..KINDS.len())](name)
}

fn produce(_: &str) -> Vec<u8> {
    let partitions = (0..16_000).map(|n| PartitionProduceData::default().with_index(n));
    let topic = TopicProduceData::default()
        .with_name(topic_name(&"x".repeat(NAME_BYTES)))
        .with_partition_data(partitions.collect());
    let request = ProduceRequest::default().with_acks(-1);
    frame(9, &request.with_topic_data(vec![topic]))
}

fn add_partitions(id: &str) -> Vec<u8> {
    let topic = AddPartitionsToTxnTopic::default()
        .with_name(topic_name(&"x".repeat(NAME_BYTES)))
        .with_partitions((0..250_000).rev().collect());
    let request = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(transactional_id(id))
        .with_v3_and_below_topics(vec![topic]);
    frame(3, &request)
}

fn commit(group: &str) -> Vec<u8> {
    let topics = (0..40_000).map(|n| {
        OffsetCommitRequestTopic::default()
            .with_name(topic_name(&n.to_string()))
            .with_partitions(vec![OffsetCommitRequestPartition::default()])
    });
    let request = OffsetCommitRequest::default()
        .with_group_id(group_id(group))
        .with_generation_id_or_member_epoch(-1);
    frame(8, &request.with_topics(topics.collect()))
}

fn fetch_offsets(_: &str) -> Vec<u8> {
    let groups = (0..100_000).map(|n| {
        let group = OffsetFetchRequestGroup::default();
        group.with_group_id(group_id(&n.to_string()))
    });
    let request = OffsetFetchRequest::default().with_require_stable(true);
    frame(8, &request.with_groups(groups.collect()))
}

fn users(name: &str) -> Vec<u8> {
    let users = (0..60_000).map(|n| UserName::default().with_name(text(&format!("{name}{n}"))));
    let request = DescribeUserScramCredentialsRequest::default();
    frame(0, &request.with_users(Some(users.collect())))
}
