//! Response amplification: a name that a request repeats gets only one result.

use proto_kafka::messages::describe_configs_request::DescribeConfigsResource;
use proto_kafka::messages::describe_log_dirs_request::DescribableLogDirTopic;
use proto_kafka::messages::describe_producers_request::TopicRequest;
use proto_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use proto_kafka::messages::metadata_request::MetadataRequestTopic;
use proto_kafka::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use proto_kafka::messages::{
    DescribeConfigsRequest, DescribeLogDirsRequest, DescribeProducersRequest, ListOffsetsRequest,
    MetadataRequest, OffsetForLeaderEpochRequest,
};
use proto_kafka::protocol::{Request, StrBytes};

use crate::rig::{Rig, TOPIC, batch, topic_name};

const PARTITIONS: u32 = 1_000;
/// How often the topic is repeated. Each request stays far below its size limit.
const TIMES: usize = 5_000;

/// Returns the size of the response to a request.
async fn answer_bytes<R: Request>(rig: &Rig, version: i16, request: &R) -> usize {
    let mut client = rig.connect().await;
    client.send(version, request).await;
    client.receive_raw().await.len()
}

fn often<T: Clone>(one: &T) -> Vec<T> {
    vec![one.clone(); TIMES]
}

#[tokio::test]
async fn a_topic_that_is_named_thousands_of_times_is_answered_once() {
    let rig = Rig::with_topic(PARTITIONS).await;
    rig.connect().await.produce(0, batch(&["x"])).await;
    let topic = topic_name(TOPIC);

    let named = MetadataRequestTopic::default().with_name(Some(topic.clone()));
    let ask = |topics| MetadataRequest::default().with_topics(Some(topics));
    let once = answer_bytes(&rig, 9, &ask(vec![named.clone()])).await;
    assert_eq!(answer_bytes(&rig, 9, &ask(often(&named))).await, once);

    let named = DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(topic.0.clone());
    let ask = |resources| DescribeConfigsRequest::default().with_resources(resources);
    let once = answer_bytes(&rig, 4, &ask(vec![named.clone()])).await;
    assert_eq!(answer_bytes(&rig, 4, &ask(often(&named))).await, once);

    let named = TopicRequest::default()
        .with_name(topic.clone())
        .with_partition_indexes(vec![0; 8]);
    let ask = |topics| DescribeProducersRequest::default().with_topics(topics);
    let once = answer_bytes(&rig, 0, &ask(vec![named.clone()])).await;
    assert_eq!(answer_bytes(&rig, 0, &ask(often(&named))).await, once);

    let named = DescribableLogDirTopic::default()
        .with_topic(topic.clone())
        .with_partitions(vec![0; 8]);
    let ask = |topics| DescribeLogDirsRequest::default().with_topics(Some(topics));
    let once = answer_bytes(&rig, 4, &ask(vec![named.clone()])).await;
    assert_eq!(answer_bytes(&rig, 4, &ask(often(&named))).await, once);

    let partition = ListOffsetsPartition::default().with_timestamp(0);
    let named = ListOffsetsTopic::default()
        .with_name(topic.clone())
        .with_partitions(vec![partition; 4]);
    let ask = |topics| ListOffsetsRequest::default().with_topics(topics);
    let once = answer_bytes(&rig, 7, &ask(vec![named.clone()])).await;
    assert_eq!(answer_bytes(&rig, 7, &ask(often(&named))).await, once);

    let named = OffsetForLeaderTopic::default()
        .with_topic(topic)
        .with_partitions(vec![OffsetForLeaderPartition::default(); 4]);
    let ask = |topics| OffsetForLeaderEpochRequest::default().with_topics(topics);
    let once = answer_bytes(&rig, 4, &ask(vec![named.clone()])).await;
    assert_eq!(answer_bytes(&rig, 4, &ask(often(&named))).await, once);
}

#[tokio::test]
async fn more_resources_than_may_be_described_are_refused_one_by_one() {
    let rig = Rig::with_topic(1).await;
    let limit = outbox_broker::limits::DESCRIBED_CONFIGS_MAX;
    let topics = (0..=limit).map(|n| {
        DescribeConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(StrBytes::from_string(format!("topic-{n}")))
    });
    let request = DescribeConfigsRequest::default().with_resources(topics.collect());
    let answer = rig.connect().await.call(4, &request).await;
    let last = answer.results.last().expect("all are answered");
    assert_eq!((answer.results.len(), last.error_code), (limit + 1, 44));
}

#[tokio::test]
async fn a_list_of_names_beyond_its_limit_is_not_even_received() {
    let rig = Rig::start().await;
    let bytes = outbox_broker::limits::METADATA_BYTES_MAX as u32 + 1;
    let mut client = rig.connect().await;
    // The length, and the key of Metadata.
    client
        .send_raw(&[&bytes.to_be_bytes()[..], b"\0\x03\0\x09"].concat())
        .await;
    client.expect_closed().await;
}
