//! Per-user quotas.

use std::time::{Duration, Instant};

use outbox_broker::Broker;
use outbox_broker::limits::{
    PACKED_AT_ONCE_BYTES_MAX, PIPELINE_PARTITIONS_FREE, REQUEST_BYTES_MIN, SILENCE_FOR_WORK_MAX,
    SILENCE_MAX,
};
use proto_kafka::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use proto_kafka::messages::create_topics_request::CreatableTopic;
use proto_kafka::messages::delete_topics_request::DeleteTopicState;
use proto_kafka::messages::describe_client_quotas_request::ComponentData;
use proto_kafka::messages::metadata_request::MetadataRequestTopic;
use proto_kafka::messages::{
    AlterClientQuotasRequest, ApiVersionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeClientQuotasRequest, MetadataRequest, TopicName,
};
use proto_kafka::protocol::StrBytes;
use tokio::task::JoinSet;

use super::rig::*;
use crate::rig::{
    Client, Rig, TOPIC, altered, batch, empty_produce, fetch_request, options, produce_request,
};

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const TOPIC_ALREADY_EXISTS: i16 = 36;
const INVALID_REQUEST: i16 = 42;
const THROTTLING_QUOTA_EXCEEDED: i16 = 89;

/// One nanosecond per second, which every request exceeds.
pub const NEXT_TO_NO_TIME: (&str, f64) = ("request_percentage", 0.000_000_1);

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Sets a quota, and returns the error code.
pub async fn alter(client: &mut Client, of: (&str, &str), quota: (&str, f64)) -> i16 {
    let entity = EntityData::default()
        .with_entity_type(text(of.0))
        .with_entity_name(Some(text(of.1)));
    let op = OpData::default()
        .with_key(text(quota.0))
        .with_value(quota.1);
    let entry = EntryData::default()
        .with_entity(vec![entity])
        .with_ops(vec![op]);
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    client.call(1, &request).await.entries[0].error_code
}

/// Returns the quotas of an entity type.
async fn described(client: &mut Client, entity_type: &str) -> Vec<(Option<String>, f64)> {
    let any = ComponentData::default()
        .with_entity_type(text(entity_type))
        .with_match_type(2);
    let request = DescribeClientQuotasRequest::default().with_components(vec![any]);
    let answer = client.call(1, &request).await;
    let entries = answer.entries.expect("allowed").into_iter();
    let entries = entries.map(|entry| {
        let name = entry.entity[0].entity_name.as_ref();
        (name.map(|name| name.to_string()), entry.values[0].value)
    });
    entries.collect()
}

#[tokio::test]
async fn exceeding_a_quota_throttles_only_that_user() {
    let rig = guarded(|_| {}).await;
    rig.create_topic(TOPIC, 1).await;
    let (mut shop, mut mail) = (logged_in(&rig, "shop").await, logged_in(&rig, "mail").await);
    let (user, rate) = (("user", "shop"), 1_000_000.0);
    for key in ["producer_byte_rate", "consumer_byte_rate"] {
        assert_eq!(alter(&mut mail, user, (key, rate)).await, 0);
    }
    let large = "x".repeat(1_200_000);
    let write = produce_request(-1, &[(0, batch(&[&large]))]);
    let mut read = fetch_request(&[(0, 0)]);
    read.topics[0].partitions[0].partition_max_bytes = 1;
    for reads in [false, true] {
        let take = async |client: &mut Client| match reads {
            false => client.call(9, &write).await.throttle_time_ms,
            true => client.call(12, &read).await.throttle_time_ms,
        };
        let began = Instant::now();
        let told = take(&mut shop).await;
        assert!((1..=200).contains(&told), "{told} ms");
        assert_eq!(take(&mut mail).await, 0);
        shop.call(3, &ApiVersionsRequest::default()).await;
        let silent = Duration::from_millis(told as u64);
        assert!(began.elapsed() >= silent, "heard before {silent:?}");
    }
}

#[tokio::test]
async fn reconnecting_does_not_clear_quota_debt() {
    let rig = guarded(|_| {}).await;
    rig.create_topic(TOPIC, 1).await;
    let (mut shop, mut mail) = (logged_in(&rig, "shop").await, logged_in(&rig, "mail").await);
    let quota = ("producer_byte_rate", 1_000_000.0);
    assert_eq!(alter(&mut mail, ("user", "shop"), quota).await, 0);
    let write = produce_request(-1, &[(0, batch(&[&"x".repeat(1_500_000)]))]);
    let told = shop.call(9, &write).await.throttle_time_ms;
    assert!((300..=500).contains(&told), "{told} ms");
    let (began, silent) = (Instant::now(), Duration::from_millis(told as u64));
    drop(shop);
    let mut again = logged_in(&rig, "shop").await;
    again.call(3, &ApiVersionsRequest::default()).await;
    let waited = began.elapsed();
    assert!(
        waited >= silent / 2,
        "heard after {waited:?}, not {silent:?}"
    );
}

#[tokio::test]
async fn many_connections_cannot_exceed_the_produce_quota() {
    let rig = guarded(|_| {}).await;
    rig.create_topic(TOPIC, 1).await;
    let mut mail = logged_in(&rig, "mail").await;
    let (mut first, mut second) = (logged_in(&rig, "shop").await, logged_in(&rig, "shop").await);
    let mut impatient = logged_in(&rig, "shop").await;
    let (shop, rate) = (("user", "shop"), "producer_byte_rate");
    assert_eq!(alter(&mut mail, shop, (rate, 1_000.0)).await, 0);
    let write = produce_request(-1, &[(0, batch(&[&"x".repeat(500_000)]))]);
    let offset = async |client: &mut Client| {
        let answer = client.call(9, &write).await;
        answer.responses[0].partition_responses[0].base_offset
    };
    assert_eq!(offset(&mut first).await, 0);
    impatient.send(9, &write).await;
    drop(impatient);
    let (held_back, ()) = tokio::join!(offset(&mut second), async {
        for due in 1..=3 {
            assert_eq!(offset(&mut mail).await, due, "nothing more of his");
        }
        assert_eq!(alter(&mut mail, shop, (rate, 1e9)).await, 0);
    });
    assert_eq!(held_back, 4, "what was given up is not stored");
    assert_eq!(offset(&mut mail).await, 5);
}

#[tokio::test]
async fn many_connections_cannot_exceed_the_fetch_quota() {
    let rig = guarded(|_| {}).await;
    rig.create_topic(TOPIC, 1).await;
    let mut mail = logged_in(&rig, "mail").await;
    let (mut first, mut second) = (logged_in(&rig, "shop").await, logged_in(&rig, "shop").await);
    let quota = ("consumer_byte_rate", 1_000.0);
    assert_eq!(alter(&mut mail, ("user", "shop"), quota).await, 0);
    let records = batch(&[&"x".repeat(500_000)]);
    let (bytes, write) = (records.len(), produce_request(-1, &[(0, records)]));
    mail.call(9, &write).await;
    let read = async |client: &mut Client| {
        let answer = client.call(12, &fetch_request(&[(0, 0)])).await;
        let partition = &answer.responses[0].partitions[0];
        assert_eq!((partition.error_code, partition.high_watermark), (0, 1));
        let bytes = partition.records.as_ref().map_or(0, |r| r.len());
        (bytes, answer.throttle_time_ms)
    };
    let silence = SILENCE_MAX.as_millis() as i32;
    assert_eq!(read(&mut first).await, (bytes, silence));
    assert_eq!(read(&mut second).await, (0, silence));
    assert_eq!(read(&mut mail).await, (bytes, 0));
}

#[tokio::test]
async fn many_connections_cannot_exceed_the_request_time_quota() {
    const MANY: usize = 32;
    let rig = guarded(|_| {}).await;
    rig.create_topic(TOPIC, 1).await;
    let mut mail = logged_in(&rig, "mail").await;
    let mut clients = Vec::new();
    for _ in 0..MANY {
        clients.push(logged_in(&rig, "shop").await);
    }
    assert_eq!(alter(&mut mail, ("user", "shop"), NEXT_TO_NO_TIME).await, 0);
    let began = Instant::now();
    let ask = |mut client: Client| async move { name(&mut client, TOPIC).await };
    let mut asking: JoinSet<_> = clients.into_iter().map(ask).collect();
    // Two run at a time, so the fifth has waited twice.
    for _ in 0..5 {
        asking.join_next().await.expect("some").expect("answered");
    }
    let waited = began.elapsed();
    assert!(waited >= SILENCE_FOR_WORK_MAX, "five in {waited:?}");
    assert_eq!(name(&mut mail, TOPIC).await, 0);
    let before = std::iter::from_fn(|| asking.try_join_next()).count();
    assert!(before < MANY / 2, "another user waited for {before}");
}

#[tokio::test]
async fn requests_to_many_partitions_wait_for_a_quota_of_time_on_whichever_connection() {
    let rig = guarded(|_| {}).await;
    let mut mail = logged_in(&rig, "mail").await;
    let (mut first, mut second) = (logged_in(&rig, "shop").await, logged_in(&rig, "shop").await);
    assert_eq!(alter(&mut mail, ("user", "shop"), NEXT_TO_NO_TIME).await, 0);
    let wide = empty_produce(PIPELINE_PARTITIONS_FREE + 1);
    first.call(9, &wide).await;
    let began = Instant::now();
    second.call(9, &wide).await;
    let waited = began.elapsed();
    assert!(waited >= SILENCE_FOR_WORK_MAX, "after {waited:?}");
}

#[tokio::test]
async fn a_request_that_is_too_large_counts_for_the_quota_like_any_other() {
    let rig = guarded(|options| options.request_bytes_max = REQUEST_BYTES_MIN).await;
    let (mut shop, mut mail) = (logged_in(&rig, "shop").await, logged_in(&rig, "mail").await);
    let quota = ("producer_byte_rate", 1_000.0);
    assert_eq!(alter(&mut mail, ("user", "shop"), quota).await, 0);
    let write = produce_request(-1, &[(0, batch(&[&"x".repeat(REQUEST_BYTES_MIN)]))]);
    let told = shop.call(9, &write).await.throttle_time_ms;
    assert_eq!(told, SILENCE_MAX.as_millis() as i32);
}

#[tokio::test]
async fn decompression_counts_against_the_request_time_quota() {
    let rig = guarded(|_| {}).await;
    rig.create_topic(TOPIC, 3).await;
    let (mut shop, mut mail) = (logged_in(&rig, "shop").await, logged_in(&rig, "mail").await);
    assert_eq!(alter(&mut mail, ("user", "shop"), NEXT_TO_NO_TIME).await, 0);
    // The batches claim to be zstd-compressed.
    let large = batch(&[&"x".repeat(PACKED_AT_ONCE_BYTES_MAX)]);
    let batches = [0, 1, 2].map(|partition| (partition, altered(&large, 21, &[0, 4])));
    let began = Instant::now();
    shop.call(9, &produce_request(-1, &batches)).await;
    let waited = began.elapsed();
    assert!(waited >= 2 * SILENCE_FOR_WORK_MAX, "three in {waited:?}");
}

#[tokio::test]
async fn exceeding_the_mutation_quota_delays_only_that_user() {
    let rig = guarded(|options| options.topic.partitions = 1).await;
    let (mut shop, mut mail) = (logged_in(&rig, "shop").await, logged_in(&rig, "mail").await);
    let quota = ("controller_mutation_rate", 100.0);
    assert_eq!(alter(&mut mail, ("user", "shop"), quota).await, 0);
    // This uses the one-second burst, and half a second more.
    assert_eq!(create(&mut shop, "orders", 150).await, 0);
    let began = Instant::now();
    assert_eq!(create(&mut mail, "others", 150).await, 0);
    assert_eq!(create(&mut shop, "parcels", 1).await, 0);
    let waited = began.elapsed();
    assert!(waited >= Duration::from_millis(300), "waited {waited:?}");
    // Creating an existing topic is free. Deleting a topic costs as much as creating it.
    assert_eq!(
        create(&mut shop, "orders", 1_000).await,
        TOPIC_ALREADY_EXISTS
    );
    assert_eq!(create(&mut shop, "wide", 2_000).await, 0);
    assert_eq!(
        create(&mut shop, "late", 1).await,
        THROTTLING_QUOTA_EXCEEDED
    );
    assert_eq!(delete(&mut shop, "wide").await, THROTTLING_QUOTA_EXCEEDED);
    assert_eq!(name(&mut shop, "named").await, UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(name(&mut mail, "named").await, 0);
    assert_eq!(delete(&mut mail, "wide").await, 0);
    // The user's other requests are unaffected.
    assert_eq!(name(&mut shop, "orders").await, 0);
}

async fn create(client: &mut Client, topic: &str, partitions: i32) -> i16 {
    let topic = CreatableTopic::default()
        .with_name(TopicName(text(topic)))
        .with_num_partitions(partitions)
        .with_replication_factor(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    client.call(7, &request).await.topics[0].error_code
}

async fn delete(client: &mut Client, topic: &str) -> i16 {
    let topic = DeleteTopicState::default().with_name(Some(TopicName(text(topic))));
    let request = DeleteTopicsRequest::default().with_topics(vec![topic]);
    client.call(6, &request).await.responses[0].error_code
}

/// Requests a topic's metadata, which auto-creates it.
async fn name(client: &mut Client, topic: &str) -> i16 {
    let topic = MetadataRequestTopic::default().with_name(Some(TopicName(text(topic))));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![topic]))
        .with_allow_auto_topic_creation(true);
    client.call(12, &request).await.topics[0].error_code
}

#[tokio::test]
async fn quotas_are_seen_by_kafkas_tools_and_kept() {
    let rig = guarded(|_| {}).await;
    let mut admin = logged_in(&rig, "mail").await;
    let quota = ("request_percentage", 50.0);
    assert_eq!(alter(&mut admin, ("user", "shop"), quota).await, 0);
    for (of, quota) in [
        (("client-id", "shop"), quota),
        (("user", "shop"), ("speed", 1.0)),
        (("user", "shop"), ("request_percentage", 0.0)),
    ] {
        assert_eq!(alter(&mut admin, of, quota).await, INVALID_REQUEST);
    }
    let seen = [(Some("shop".to_owned()), 50.0)];
    assert_eq!(described(&mut admin, "user").await, seen);
    assert_eq!(described(&mut admin, "client-id").await, []);
    let Rig { broker, dir } = rig;
    broker.stop().await;
    let mut options = options(&dir);
    options.security.users = vec![user("mail")];
    let broker = Broker::start(options).await.expect("starts again");
    let rig = Rig { broker, dir };
    let mut admin = logged_in(&rig, "mail").await;
    assert_eq!(described(&mut admin, "user").await, seen);
}
