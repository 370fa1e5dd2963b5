//! Metadata and topic auto-creation.

use outbox_broker::Broker;
use outbox_log_broker::limits::PARTITIONS_MAX;
use proto_kafka::messages::create_topics_request::CreatableTopic;
use proto_kafka::messages::metadata_request::MetadataRequestTopic;
use proto_kafka::messages::{CreateTopicsRequest, MetadataRequest};
use uuid::Uuid;

use crate::rig::{Rig, TOPIC, options, topic_name};

fn request(topics: Option<&[&str]>, create: bool) -> MetadataRequest {
    let topics = topics.map(|names| {
        let names = names.iter();
        names
            .map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name))))
            .collect()
    });
    MetadataRequest::default()
        .with_topics(topics)
        .with_allow_auto_topic_creation(create)
}

#[tokio::test]
async fn every_version_names_this_broker_and_its_topics() {
    let rig = Rig::with_topic(3).await;
    let mut client = rig.connect().await;
    let addr = rig.broker.local_addr();
    for version in 0..=12 {
        let create = version < 4;
        let answer = client.call(version, &request(Some(&[TOPIC]), create)).await;
        let broker = &answer.brokers[0];
        assert_eq!((broker.node_id.0, broker.port), (1, i32::from(addr.port())));
        assert_eq!(broker.host.to_string(), "127.0.0.1");
        let topic = &answer.topics[0];
        assert_eq!((topic.error_code, topic.partitions.len()), (0, 3));
        assert!(topic.partitions.iter().all(|p| p.leader_id.0 == 1));
        if version >= 1 {
            assert_eq!(answer.controller_id.0, 1, "version {version}");
        }
        if version >= 2 {
            assert!(answer.cluster_id.is_some(), "version {version}");
        }
    }
}

#[tokio::test]
async fn every_topic_is_an_empty_list_in_version_0_and_null_from_version_1_on() {
    let rig = Rig::with_topic(1).await;
    rig.create_topic("other", 1).await;
    let mut client = rig.connect().await;
    let old = client.call(0, &request(Some(&[]), true)).await;
    assert_eq!(old.topics.len(), 2);
    let all = client.call(1, &request(None, true)).await;
    assert_eq!(all.topics.len(), 2);
    let none = client.call(1, &request(Some(&[]), true)).await;
    assert!(none.topics.is_empty());
}

#[tokio::test]
async fn a_topic_that_is_asked_for_is_created_at_once() {
    let rig = Rig::start().await;
    let answer = rig
        .connect()
        .await
        .call(9, &request(Some(&["new"]), true))
        .await;
    assert_eq!(answer.topics[0].error_code, 0);
    assert_eq!(answer.topics[0].partitions.len(), 16);
    assert!(rig.broker.log().topic("new").is_some());
}

#[tokio::test]
async fn auto_creation_is_limited_per_request() {
    let rig = Rig::start_with(|options| options.topic.partitions = 1).await;
    let names: Vec<_> = (0..150).map(|n| format!("new-{n}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let mut client = rig.connect().await;
    for there in [100, 150] {
        let answer = client.call(9, &request(Some(&names), true)).await;
        let errors = answer.topics.iter().map(|topic| topic.error_code);
        let errors: Vec<_> = errors.filter(|error| *error != 0).collect();
        // Clients retry for the rest.
        assert_eq!(errors, vec![3; names.len() - there]);
    }
}

#[tokio::test]
async fn names_that_cannot_be_keep_no_topic_from_being_created() {
    let rig = Rig::start_with(|options| options.topic.partitions = 1).await;
    let names: Vec<_> = (0..150).map(|n| format!("not a name {n}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).chain(["new"]).collect();
    let mut client = rig.connect().await;
    let answer = client.call(9, &request(Some(&names), true)).await;
    let created = answer.topics.iter().filter(|topic| topic.error_code == 0);
    assert_eq!(created.count(), 1);
}

#[tokio::test]
async fn the_client_or_the_broker_can_disable_auto_creation() {
    let rig = Rig::start().await;
    let mut client = rig.connect().await;
    let answer = client.call(9, &request(Some(&["new"]), false)).await;
    assert_eq!(answer.topics[0].error_code, 3);
    let rig = Rig::start_with(|options| options.auto_create_topics = false).await;
    let mut client = rig.connect().await;
    for version in [3, 9] {
        let answer = client.call(version, &request(Some(&["new"]), true)).await;
        assert_eq!(answer.topics[0].error_code, 3);
    }
}

#[tokio::test]
async fn a_topic_is_found_by_its_id_also_after_a_restart_and_no_other_one_is() {
    let rig = Rig::with_topic(3).await;
    let id = rig.broker.log().topic_id(TOPIC).expect("there");
    rig.broker.stop().await;
    let broker = Broker::start(options(&rig.dir))
        .await
        .expect("starts again");
    let rig = Rig { broker, ..rig };
    let mut client = rig.connect().await;
    let gone = Uuid::from_u128(7);
    // Clients leave the name out, or give an empty one.
    for name in [None, Some(topic_name(""))] {
        let by_id = |id| {
            MetadataRequestTopic::default()
                .with_topic_id(id)
                .with_name(name.clone())
        };
        let topics = [gone, id, id].map(by_id).to_vec();
        let request = MetadataRequest::default().with_topics(Some(topics));
        let topics = client.call(12, &request).await.topics;
        let found: Vec<_> = topics
            .iter()
            .map(|t| (t.error_code, t.topic_id, t.name.clone(), t.partitions.len()))
            .collect();
        let expected = [(100, gone, None, 0), (0, id, Some(topic_name(TOPIC)), 3)];
        assert_eq!(found, expected);
    }
}

#[tokio::test]
async fn a_topic_beyond_the_limit_gets_a_fatal_error() {
    let rig = Rig::with_topic(PARTITIONS_MAX).await;
    let mut client = rig.connect().await;
    let answer = client.call(12, &request(Some(&["new"]), true)).await;
    assert_eq!(answer.topics[0].error_code, 17);
    let topic = CreatableTopic::default()
        .with_name(topic_name("new"))
        .with_num_partitions(1)
        .with_replication_factor(1);
    let create = CreateTopicsRequest::default().with_topics(vec![topic]);
    let refused = client.call(7, &create).await.topics.remove(0);
    let text = refused.error_message.unwrap_or_default();
    assert_eq!(refused.error_code, 44);
    assert!(text.contains("100000"), "{text:?}");
    let all = client.call(12, &request(None, false)).await;
    assert_eq!(all.topics[0].partitions.len(), PARTITIONS_MAX as usize);
}

#[tokio::test]
async fn a_name_that_cannot_be_is_an_error() {
    let rig = Rig::start().await;
    let names = ["a/b", "..", "", "ü"];
    let answer = rig
        .connect()
        .await
        .call(9, &request(Some(&names), true))
        .await;
    assert!(answer.topics.iter().all(|t| t.error_code == 17));
}

#[tokio::test]
async fn clients_get_the_advertised_address() {
    let rig = Rig::start_with(|options| {
        options.advertised = Some("broker.example.com:1234".parse().expect("an address"));
    })
    .await;
    let answer = rig.connect().await.call(9, &request(None, false)).await;
    let broker = &answer.brokers[0];
    assert_eq!(broker.host.to_string(), "broker.example.com");
    assert_eq!(broker.port, 1234);
}
