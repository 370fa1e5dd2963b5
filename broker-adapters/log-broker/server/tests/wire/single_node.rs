//! Cluster admin APIs respond like a healthy single-node Kafka cluster.

use proto_kafka::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use proto_kafka::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use proto_kafka::messages::describe_configs_request::DescribeConfigsResource;
use proto_kafka::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, CreateTopicsRequest, DescribeConfigsRequest,
    DescribeQuorumRequest, ElectLeadersRequest, ListConfigResourcesRequest,
    describe_quorum_request, elect_leaders_request,
};
use proto_kafka::protocol::StrBytes;

use crate::rig::{Rig, TOPIC, topic_name};

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

#[tokio::test]
async fn no_partition_needs_another_leader() {
    let rig = Rig::with_topic(2).await;
    let mut client = rig.connect().await;
    for version in 0..=2 {
        let all = ElectLeadersRequest::default().with_topic_partitions(None);
        let answer = client.call(version, &all).await;
        assert_eq!(
            (answer.error_code, answer.replica_election_results.len()),
            (0, 0)
        );
        let named = elect_leaders_request::TopicPartitions::default()
            .with_topic(topic_name(TOPIC))
            .with_partitions(vec![1, 2, 1]);
        let some = ElectLeadersRequest::default().with_topic_partitions(Some(vec![named]));
        let answer = client.call(version, &some).await;
        let results = &answer.replica_election_results[0].partition_result;
        let results: Vec<_> = results
            .iter()
            .map(|p| (p.partition_id, p.error_code))
            .collect();
        assert_eq!(results, [(1, 84), (2, 3)], "version {version}");
    }
}

#[tokio::test]
async fn partitions_can_be_moved_to_where_they_are_and_nowhere_else() {
    let rig = Rig::with_topic(4).await;
    let to = |index, brokers: Option<&[i32]>| {
        let brokers = brokers.map(|ids| ids.iter().map(|id| BrokerId(*id)).collect());
        ReassignablePartition::default()
            .with_partition_index(index)
            .with_replicas(brokers)
    };
    let partitions = vec![
        to(0, Some(&[1])),
        to(1, Some(&[1, 2])),
        to(2, None),
        to(9, Some(&[1])),
    ];
    let topic = ReassignableTopic::default()
        .with_name(topic_name(TOPIC))
        .with_partitions(partitions);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    for version in 0..=1 {
        let answer = rig.connect().await.call(version, &request).await;
        let partitions = &answer.responses[0].partitions;
        let codes: Vec<_> = partitions.iter().map(|p| p.error_code).collect();
        assert_eq!((answer.error_code, codes), (0, vec![0, 39, 85, 3]));
    }
}

#[tokio::test]
async fn this_broker_is_the_whole_quorum() {
    let rig = Rig::start().await;
    let mut client = rig.connect().await;
    for version in 0..=2 {
        for (name, code, voters) in [("__cluster_metadata", 0, vec![1]), (TOPIC, 3, vec![])] {
            let topic = describe_quorum_request::TopicData::default()
                .with_topic_name(topic_name(name))
                .with_partitions(vec![Default::default()]);
            let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
            let answer = client.call(version, &request).await;
            let quorum = &answer.topics[0].partitions[0];
            let found: Vec<_> = quorum
                .current_voters
                .iter()
                .map(|v| v.replica_id.0)
                .collect();
            assert_eq!(
                (quorum.error_code, found),
                (code, voters),
                "version {version}"
            );
        }
    }
}

#[tokio::test]
async fn what_has_a_configuration_is_listed() {
    let rig = Rig::with_topic(1).await;
    let mut client = rig.connect().await;
    let (topic, broker) = ((2, TOPIC.to_owned()), (4, "1".to_owned()));
    for (version, asked, expected) in [
        (0, vec![], vec![]),
        (1, vec![], vec![broker, topic.clone()]),
        (1, vec![2, 16], vec![topic]),
    ] {
        let request = ListConfigResourcesRequest::default().with_resource_types(asked);
        let answer = client.call(version, &request).await;
        let found = answer.config_resources.iter();
        let found: Vec<_> = found
            .map(|r| (r.resource_type, r.resource_name.to_string()))
            .collect();
        assert_eq!((answer.error_code, found), (0, expected));
    }
    let unknown = ListConfigResourcesRequest::default().with_resource_types(vec![77]);
    assert_eq!(client.call(1, &unknown).await.error_code, 35);
}

#[tokio::test]
async fn settings_of_a_kafka_topic_are_shown_as_they_were_set_also_after_a_restart() {
    let settings = [
        ("remote.storage.enable", "true"),
        ("local.retention.ms", "3600000"),
        ("local.retention.bytes", "-2"),
        ("remote.log.copy.disable", "true"),
        ("remote.log.delete.on.disable", "true"),
        ("remote.copy.lag.ms", "60000"),
        ("remote.copy.lag.bytes", "1000"),
        ("max.decompressed.message.bytes", "131072"),
        ("errors.deadletterqueue.group.enable", "true"),
        ("segment.ms", "86400000"),
        ("compression.type", "zstd"),
    ];
    let rig = Rig::start().await;
    let configs = settings.iter().map(|(name, value)| {
        CreatableTopicConfig::default()
            .with_name(text(name))
            .with_value(Some(text(value)))
    });
    let topic = CreatableTopic::default()
        .with_name(topic_name(TOPIC))
        .with_num_partitions(1)
        .with_replication_factor(1)
        .with_configs(configs.collect());
    let create = CreateTopicsRequest::default().with_topics(vec![topic]);
    let created = rig.connect().await.call(7, &create).await;
    assert_eq!(created.topics[0].error_code, 0);
    rig.broker.stop().await;
    let options = crate::rig::options(&rig.dir);
    let broker = outbox_broker::Broker::start(options)
        .await
        .expect("starts again");
    let rig = Rig { broker, ..rig };

    let resource = DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text(TOPIC))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource])
        .with_include_documentation(true);
    let described = rig
        .connect()
        .await
        .call(4, &request)
        .await
        .results
        .remove(0);
    for (name, value) in settings {
        let found = described.configs.iter().find(|c| *c.name == *name);
        let found = found.unwrap_or_else(|| panic!("{name} is not described"));
        assert_eq!(found.value.as_deref(), Some(value), "{name}");
        let why = found.documentation.clone().unwrap_or_default();
        assert!(why.starts_with("No effect: "), "{name}: {why:?}");
    }
}
