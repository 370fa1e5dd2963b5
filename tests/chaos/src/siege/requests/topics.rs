//! About topics and their records.

use bytes::Bytes;
use proto_kafka::messages::alter_configs_request as all_configs;
use proto_kafka::messages::create_partitions_request::CreatePartitionsTopic;
use proto_kafka::messages::create_topics_request::CreatableTopic;
use proto_kafka::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use proto_kafka::messages::describe_configs_request::DescribeConfigsResource;
use proto_kafka::messages::describe_log_dirs_request::DescribableLogDirTopic;
use proto_kafka::messages::describe_producers_request::TopicRequest;
use proto_kafka::messages::fetch_request::{FetchPartition, FetchTopic};
use proto_kafka::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use proto_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use proto_kafka::messages::metadata_request::MetadataRequestTopic;
use proto_kafka::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use proto_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use proto_kafka::messages::{
    AlterConfigsRequest, BrokerId, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteRecordsRequest, DeleteTopicsRequest, DescribeConfigsRequest, DescribeLogDirsRequest,
    DescribeProducersRequest, FetchRequest, IncrementalAlterConfigsRequest, ListOffsetsRequest,
    MetadataRequest, OffsetForLeaderEpochRequest, ProduceRequest,
};

use super::{Make, batch, text, topic_name, transactional_id};
use crate::siege::wire::frame;

/// How long a change may take, in ms.
const CHANGE_MS: i32 = 30_000;
/// A resource of the configuration requests that is a topic.
const TOPIC: i8 = 2;

pub(super) const KINDS: [Make; 14] = [
    |name| create_topic(name, 1),
    |name| create_partitions(name, 1_000),
    delete_topic,
    delete_records,
    alter_configs,
    alter_all_configs,
    describe_configs,
    describe_log_dirs,
    describe_producers,
    |name| fetch(name, 4, 0, 1),
    list_offsets,
    |name| metadata(Some(name)),
    offset_for_leader_epoch,
    |name| produce(None, name, &[(0, batch(b"an intruder"))]),
];

/// CreateTopics.
pub fn create_topic(name: &str, partitions: i32) -> Vec<u8> {
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(partitions)
        .with_replication_factor(-1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    frame(5, &request.with_timeout_ms(CHANGE_MS))
}

/// CreatePartitions.
pub fn create_partitions(name: &str, count: i32) -> Vec<u8> {
    let topic = CreatePartitionsTopic::default()
        .with_name(topic_name(name))
        .with_count(count)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic]);
    frame(3, &request.with_timeout_ms(CHANGE_MS))
}

/// DeleteTopics.
pub fn delete_topic(name: &str) -> Vec<u8> {
    let request = DeleteTopicsRequest::default().with_topic_names(vec![topic_name(name)]);
    frame(5, &request.with_timeout_ms(CHANGE_MS))
}

fn delete_records(name: &str) -> Vec<u8> {
    // Up to the end, wherever that is.
    let all = DeleteRecordsPartition::default().with_offset(-1);
    let topic = DeleteRecordsTopic::default()
        .with_name(topic_name(name))
        .with_partitions(vec![all]);
    let request = DeleteRecordsRequest::default().with_topics(vec![topic]);
    frame(2, &request.with_timeout_ms(CHANGE_MS))
}

fn alter_configs(name: &str) -> Vec<u8> {
    let shortest = AlterableConfig::default()
        .with_name(text("retention.ms"))
        .with_value(Some(text("1")));
    let topic = AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(name))
        .with_configs(vec![shortest]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![topic]);
    frame(1, &request)
}

fn alter_all_configs(name: &str) -> Vec<u8> {
    let least = all_configs::AlterableConfig::default()
        .with_name(text("retention.bytes"))
        .with_value(Some(text("1")));
    let topic = all_configs::AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(name))
        .with_configs(vec![least]);
    frame(
        2,
        &AlterConfigsRequest::default().with_resources(vec![topic]),
    )
}

/// DescribeConfigs, with every option.
pub fn describe_configs(name: &str) -> Vec<u8> {
    let topic = DescribeConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(name))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![topic])
        .with_include_synonyms(true)
        .with_include_documentation(true);
    frame(4, &request)
}

fn describe_log_dirs(name: &str) -> Vec<u8> {
    let topic = DescribableLogDirTopic::default()
        .with_topic(topic_name(name))
        .with_partitions(vec![0, 1]);
    frame(
        4,
        &DescribeLogDirsRequest::default().with_topics(Some(vec![topic])),
    )
}

fn describe_producers(name: &str) -> Vec<u8> {
    let topic = TopicRequest::default()
        .with_name(topic_name(name))
        .with_partition_indexes(vec![0, 1]);
    frame(
        0,
        &DescribeProducersRequest::default().with_topics(vec![topic]),
    )
}

/// Fetch of the first `count` partitions from their start. It waits up to `wait` ms for `bytes`
/// bytes.
pub fn fetch(name: &str, count: i32, wait: i32, bytes: i32) -> Vec<u8> {
    let partitions = (0..count).map(|partition| {
        FetchPartition::default()
            .with_partition(partition)
            .with_partition_max_bytes(i32::MAX)
    });
    let topic = FetchTopic::default()
        .with_topic(topic_name(name))
        .with_partitions(partitions.collect());
    let request = FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(wait)
        .with_min_bytes(bytes)
        .with_max_bytes(i32::MAX)
        .with_session_epoch(-1)
        .with_topics(vec![topic]);
    frame(12, &request)
}

fn list_offsets(name: &str) -> Vec<u8> {
    let first = ListOffsetsPartition::default().with_timestamp(0);
    let topic = ListOffsetsTopic::default()
        .with_name(topic_name(name))
        .with_partitions(vec![first]);
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1));
    frame(7, &request.with_topics(vec![topic]))
}

/// Metadata of one topic, with auto-creation, or of all.
pub fn metadata(name: Option<&str>) -> Vec<u8> {
    let named =
        name.map(|name| vec![MetadataRequestTopic::default().with_name(Some(topic_name(name)))]);
    let request = MetadataRequest::default()
        .with_topics(named)
        .with_allow_auto_topic_creation(true);
    frame(9, &request)
}

fn offset_for_leader_epoch(name: &str) -> Vec<u8> {
    let topic = OffsetForLeaderTopic::default()
        .with_topic(topic_name(name))
        .with_partitions(vec![OffsetForLeaderPartition::default()]);
    let request = OffsetForLeaderEpochRequest::default().with_replica_id(BrokerId(-1));
    frame(4, &request.with_topics(vec![topic]))
}

/// Produce of a batch for each of these partitions.
pub fn produce(transaction: Option<&str>, name: &str, batches: &[(i32, Bytes)]) -> Vec<u8> {
    let request = produce_request(name, batches);
    frame(
        9,
        &request.with_transactional_id(transaction.map(transactional_id)),
    )
}

/// Produce without records, for many partitions of a topic that no user owns. The request is small,
/// and its error response large.
pub fn empty_produce(partitions: usize) -> Vec<u8> {
    let nothing: Vec<_> = (0..partitions as i32).map(|n| (n, Bytes::new())).collect();
    produce(None, "nowhere", &nothing)
}

/// Produce, for a caller that reads the response.
pub fn produce_request(name: &str, batches: &[(i32, Bytes)]) -> ProduceRequest {
    let partitions = batches.iter().map(|(partition, batch)| {
        PartitionProduceData::default()
            .with_index(*partition)
            .with_records(Some(batch.clone()))
    });
    let topic = TopicProduceData::default()
        .with_name(topic_name(name))
        .with_partition_data(partitions.collect());
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(CHANGE_MS)
        .with_topic_data(vec![topic])
}
