//! A user without permissions changes nothing, learns nothing, and costs others little.

use std::time::Instant;

use futures_util::future::join_all;
use outbox_broker::limits::{ANSWER_BYTES_OF_ONE_MAX, NEWCOMER_PACE, SILENCE_FOR_WORK_MAX};
use outbox_broker::{BrokerOptions, Operation, Pattern, Rule, SecurityOptions};
use proto_kafka::messages::create_topics_request::CreatableTopic;
use proto_kafka::messages::metadata_request::MetadataRequestTopic;
use proto_kafka::messages::offset_fetch_request::OffsetFetchRequestGroup;
use proto_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use proto_kafka::messages::{
    ApiVersionsRequest, ConsumerGroupHeartbeatRequest, CreateTopicsRequest, GroupId,
    InitProducerIdRequest, MetadataRequest, OffsetFetchRequest, ProduceRequest,
};
use proto_kafka::protocol::StrBytes;
use tokio::io::AsyncReadExt;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::managed::{ALLOW, DENY, READ, WRITE, acl, create};
use super::quotas::{NEXT_TO_NO_TIME, alter};
use super::rig::*;
use crate::rig::{Client, Rig, TOPIC, batch, empty_produce, produce_request, topic_name};

const GROUP_REFUSED: i16 = 30;
const CLUSTER_REFUSED: i16 = 31;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// The user `mail` may do everything, `shop` nothing.
fn unequal(options: &mut BrokerOptions) {
    options.security.rules = vec![Rule {
        users: vec!["mail".to_owned()],
        allow: vec![Operation::All],
        topics: vec![Pattern::from("*")],
        groups: vec![Pattern::from("*")],
        cluster: true,
        ..Rule::default()
    }];
}

/// Gives `shop` the same permissions.
async fn make_equal(rig: &Rig) {
    let mut options = crate::rig::options(&rig.dir);
    unequal(&mut options);
    options.security.users = vec![user("shop"), user("mail")];
    options.security.rules[0].users.push("shop".to_owned());
    let reloaded = rig.broker.reload(options.security).await;
    reloaded.expect("taken over");
}

#[tokio::test]
async fn many_connections_give_an_unprivileged_user_no_extra_time() {
    let rig = guarded(unequal).await;
    let mut mail = logged_in(&rig, "mail").await;
    assert_eq!(alter(&mut mail, ("user", "shop"), NEXT_TO_NO_TIME).await, 0);
    let mut asking = JoinSet::new();
    for _ in 0..8 {
        let mut shop = logged_in(&rig, "shop").await;
        asking.spawn(async move { shop.call(9, &empty_produce(1)).await });
    }
    let heard = timeout(3 * SILENCE_FOR_WORK_MAX, asking.join_next()).await;
    assert!(heard.is_err(), "he has not paid for that");
    make_equal(&rig).await;
    asking.join_all().await;
}

#[tokio::test]
async fn an_unprivileged_address_does_not_throttle_the_same_user_elsewhere() {
    let rig = guarded(unequal).await;
    let mut mail = logged_in(&rig, "mail").await;
    let elsewhere = acl("shop", TOPIC, READ, ALLOW).with_host(text("127.0.0.2"));
    assert_eq!(create(&mut mail, vec![elsewhere]).await, [0]);
    assert_eq!(alter(&mut mail, ("user", "shop"), NEXT_TO_NO_TIME).await, 0);
    let mut asking = JoinSet::new();
    for _ in 0..8 {
        let mut shop = logged_in(&rig, "shop").await;
        asking.spawn(async move { shop.call(9, &empty_produce(1)).await });
    }
    let mut there = Client::connect_from([127, 0, 0, 2], rig.broker.local_addr()).await;
    assert_eq!(plain(&mut there, "shop", PASSWORD).await, 0);
    // A throttle follows each response. The other requests would finish in that time if they were
    // treated as privileged.
    for _ in 0..3 {
        there.call(9, &empty_produce(1)).await;
    }
    assert!(asking.try_join_next().is_none(), "they stand in line");
}

#[tokio::test]
async fn connections_that_come_to_nothing_have_a_pace_with_a_log_in_and_without() {
    const AT_ONCE: u32 = 50;
    const EACH: u32 = 16;
    let rig = guarded(unequal).await;
    let addr = rig.broker.local_addr();
    for logs_in in [false, true] {
        let come_and_go = async || {
            for _ in 0..EACH {
                let mut client = Client::connect(addr).await;
                match logs_in {
                    true => assert_eq!(plain(&mut client, "shop", PASSWORD).await, 0),
                    false => assert_eq!(handshake(&mut client, "PLAIN").await.error_code, 0),
                }
            }
        };
        let began = Instant::now();
        join_all((0..AT_ONCE).map(|_| come_and_go())).await;
        let took = began.elapsed();
        assert!(took >= AT_ONCE * EACH * NEWCOMER_PACE, "all in {took:?}");
    }
}

#[tokio::test]
async fn a_long_name_is_not_repeated_for_each_partition() {
    const PARTITIONS: i32 = 16_000;
    let rig = guarded(unequal).await;
    let partitions = (0..PARTITIONS).map(|n| PartitionProduceData::default().with_index(n));
    let topic = TopicProduceData::default()
        .with_name(topic_name(&"x".repeat(30_000)))
        .with_partition_data(partitions.collect());
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_topic_data(vec![topic]);
    for user in ["shop", "mail"] {
        let mut client = logged_in(&rig, user).await;
        client.send(9, &request).await;
        let bytes = client.receive_raw().await.len();
        assert!(bytes < 40 * PARTITIONS as usize, "{user}: {bytes} bytes");
    }
}

#[tokio::test]
async fn a_user_without_a_quota_is_throttled_only_while_unprivileged() {
    let rig = guarded(unequal).await;
    let topic = |n: i32| {
        TopicProduceData::default()
            .with_name(topic_name(&n.to_string()))
            .with_partition_data(vec![PartitionProduceData::default()])
    };
    let costly = ProduceRequest::default()
        .with_acks(-1)
        .with_topic_data((0..16_000).map(topic).collect());
    let mut shop = logged_in(&rig, "shop").await;
    let mut served = 0;
    let throttled = loop {
        assert_eq!(shop.call(9, &costly).await.throttle_time_ms, 0);
        let id = shop.send(3, &ApiVersionsRequest::default()).await;
        let mut first = [0];
        let soon = timeout(SILENCE_FOR_WORK_MAX / 20, shop.stream.peek(&mut first)).await;
        if soon.is_err() {
            break id;
        }
        shop.receive::<ApiVersionsRequest>(3, id).await;
        served += 1;
        assert!(served < 100, "the user is never throttled");
    };
    // The throttle lasts 50 times as long as the request took, unless the permissions end it.
    make_equal(&rig).await;
    shop.receive::<ApiVersionsRequest>(3, throttled).await;
    // If the limit still applied, these responses would report a throttle time.
    for _ in 0..3 {
        assert_eq!(shop.call(9, &costly).await.throttle_time_ms, 0);
    }
}

#[tokio::test]
async fn a_client_with_too_many_unread_responses_is_disconnected() {
    const CLIENTS: usize = 8;
    let rig = guarded(unequal).await;
    let topics = (0..8_000).map(|n| {
        CreatableTopic::default()
            .with_name(topic_name(&format!("t{n}")))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
    });
    let ask = CreateTopicsRequest::default()
        .with_topics(topics.collect())
        .with_validate_only(true);
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        let mut client = logged_in(&rig, "mail").await;
        client.send(7, &ask).await;
        clients.push(client);
    }
    // Once its socket is readable, each client has a response or was disconnected.
    let mut answered = Vec::new();
    for client in &mut clients {
        answered.push(client.stream.read_i32().await.ok());
    }
    let bytes = answered.iter().flatten().next().expect("the first one");
    let fit = ANSWER_BYTES_OF_ONE_MAX / *bytes as usize;
    assert!(fit < CLIENTS, "{bytes} bytes each: all fit");
    let answered = answered.iter().flatten().count();
    assert!(answered <= fit, "{answered} answers of {bytes} bytes");
    assert_eq!(
        logged_in(&rig, "shop")
            .await
            .call(7, &ask)
            .await
            .topics
            .len(),
        8_000
    );
}

#[tokio::test]
async fn a_group_that_is_there_is_refused_like_one_that_is_not() {
    let rig = guarded(unequal).await;
    rig.create_topic(TOPIC, 1).await;
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("payments")))
        .with_member_id(text("a"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![topic_name(TOPIC)]))
        .with_topic_partitions(Some(Vec::new()));
    assert_eq!(
        logged_in(&rig, "mail")
            .await
            .call(1, &join)
            .await
            .error_code,
        0
    );
    let mut stranger = logged_in(&rig, "shop").await;
    let groups = ["payments", "nobody's"].map(|name| {
        OffsetFetchRequestGroup::default()
            .with_group_id(GroupId(text(name)))
            .with_member_id(Some(text("x")))
            .with_member_epoch(1)
    });
    let ask = OffsetFetchRequest::default().with_groups(groups.to_vec());
    let told = stranger.call(9, &ask).await.groups;
    let told: Vec<_> = told.iter().map(|group| group.error_code).collect();
    assert_eq!(told, [GROUP_REFUSED; 2]);
}

#[tokio::test]
async fn a_user_who_cannot_write_gets_no_producer_id_and_causes_no_write() {
    let rig = guarded(unequal).await;
    let frames = rig.broker.log().version();
    let ask = InitProducerIdRequest::default().with_transactional_id(None);
    let refused = logged_in(&rig, "shop").await.call(4, &ask).await;
    assert_eq!(refused.error_code, CLUSTER_REFUSED);
    assert!(!frames.has_changed().expect("it is open"));
    let given = logged_in(&rig, "mail").await.call(4, &ask).await;
    assert_eq!(given.error_code, 0);
}

#[tokio::test]
async fn a_denied_user_or_one_allowed_only_from_other_hosts_gets_no_producer_id() {
    let write = || acl("shop", TOPIC, WRITE, ALLOW);
    for acls in [
        vec![write().with_host(text("127.0.0.2"))],
        vec![write(), acl("shop", "*", WRITE, DENY)],
    ] {
        let rig = guarded(unequal).await;
        let made = create(&mut logged_in(&rig, "mail").await, acls).await;
        assert!(made.iter().all(|error| *error == 0), "{made:?}");
        let ask = InitProducerIdRequest::default().with_transactional_id(None);
        let refused = logged_in(&rig, "shop").await.call(4, &ask).await;
        assert_eq!(refused.error_code, CLUSTER_REFUSED);
    }
}

#[tokio::test]
async fn the_name_of_a_topic_is_not_found_out_by_asking_for_it_beside_its_id() {
    let rig = guarded(unequal).await;
    rig.create_topic(TOPIC, 1).await;
    let by_id = MetadataRequestTopic::default()
        .with_name(None)
        .with_topic_id(rig.broker.log().topic_id(TOPIC).expect("an id"));
    let mut stranger = logged_in(&rig, "shop").await;
    for guess in [TOPIC, "refunds"] {
        let by_name = MetadataRequestTopic::default().with_name(Some(topic_name(guess)));
        let ask = MetadataRequest::default().with_topics(Some(vec![by_id.clone(), by_name]));
        assert_eq!(stranger.call(12, &ask).await.topics.len(), 2, "{guess}");
    }
}

#[tokio::test]
async fn enabling_authentication_forces_existing_connections_to_log_in() {
    let rig = Rig::with_topic(1).await;
    let mut early = rig.connect().await;
    assert_eq!(early.produce(0, batch(&["a"])).await.error_code, 0);
    let security = SecurityOptions {
        users: vec![user("shop")],
        ..SecurityOptions::default()
    };
    rig.broker.reload(security).await.expect("taken over");
    let late = produce_request(-1, &[(0, batch(&["b"]))]);
    early.send(9, &late).await;
    early.expect_closed().await;
    let mut known: Client = logged_in(&rig, "shop").await;
    assert_eq!(known.produce(0, batch(&["c"])).await.error_code, 0);
}
