//! Groups that use the consumer protocol (KIP-848).

use proto_kafka::messages::consumer_group_heartbeat_request::TopicPartitions;
use proto_kafka::messages::offset_fetch_request::OffsetFetchRequestGroup;
use proto_kafka::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DescribeGroupsRequest,
    ListGroupsRequest, OffsetFetchRequest,
};

use super::rig::*;
use crate::rig::{Rig, TOPIC, topic_name};

/// The newest version served.
const CONSUMER_HEARTBEAT: i16 = 1;

fn joins(member: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group())
        .with_member_id(text(member))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_regex(Some(text("ord.*")))
        .with_topic_partitions(Some(Vec::new()))
}

#[tokio::test]
async fn a_member_subscribes_by_regex_and_can_be_described() {
    let rig = Rig::start_with(hasty).await;
    rig.create_topic(TOPIC, 3).await;
    rig.create_topic("disorder", 2).await;
    let id = rig.broker.log().topic_id(TOPIC).expect("its id");
    let mut client = rig.connect().await;
    let joined = client.call(CONSUMER_HEARTBEAT, &joins("one")).await;
    assert_eq!((joined.error_code, joined.member_epoch), (0, 2));
    let told = joined.assignment.expect("it is told").topic_partitions;
    let told: Vec<_> = told
        .iter()
        .map(|t| (t.topic_id, &t.partitions[..]))
        .collect();
    assert_eq!(told, [(id, &[0, 1, 2][..])]);

    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group()]);
    let described = client.call(1, &request).await.groups.remove(0);
    let state = (&*described.group_state, &*described.assignor_name);
    assert_eq!((described.error_code, state), (0, ("Stable", "uniform")));
    let member = &described.members[0];
    assert_eq!(member.subscribed_topic_regex, Some(text("ord.*")));
    let read = &member.assignment.topic_partitions[0];
    assert_eq!(
        (&read.topic_name, &read.partitions[..]),
        (&topic_name(TOPIC), &[0, 1, 2][..])
    );
    let request = DescribeGroupsRequest::default().with_groups(vec![group()]);
    let seen = client.call(5, &request).await.groups.remove(0);
    assert_eq!((&*seen.group_state, seen.members.len()), ("Stable", 1));

    for (wanted, count) in [("consumer", 1), ("classic", 0)] {
        let request = ListGroupsRequest::default().with_types_filter(vec![text(wanted)]);
        assert_eq!(
            client.call(5, &request).await.groups.len(),
            count,
            "{wanted}"
        );
    }
    for (epoch, error) in [(2, 0), (1, 113)] {
        let asks = OffsetFetchRequestGroup::default()
            .with_group_id(group())
            .with_member_id(Some(text("one")))
            .with_member_epoch(epoch)
            .with_topics(None);
        let request = OffsetFetchRequest::default().with_groups(vec![asks]);
        let found = client.call(9, &request).await.groups.remove(0);
        assert_eq!(found.error_code, error, "epoch {epoch}");
    }
}

#[tokio::test]
async fn members_of_the_two_protocols_are_not_in_one_group() {
    let rig = hasty_broker().await;
    let mut member = Member::alone(&rig).await;
    let mut client = rig.connect().await;
    let refused = client.call(CONSUMER_HEARTBEAT, &joins("one")).await;
    assert_eq!(refused.error_code, 69);
    let said = refused.error_message.unwrap_or_default();
    assert!(said.contains("stop them all"), "{said:?}");
    assert_eq!(member.leave().await, 0);
    assert_eq!(
        client
            .call(CONSUMER_HEARTBEAT, &joins("one"))
            .await
            .error_code,
        0
    );
    let refused = client.call(JOIN, &join_request("")).await;
    assert_eq!(refused.error_code, 23);
}

#[tokio::test]
async fn a_heartbeat_that_makes_no_sense_is_refused_with_a_reason() {
    let rig = Rig::with_topic(1).await;
    let mut client = rig.connect().await;
    let one = || joins("one");
    let owned = TopicPartitions::default().with_partitions(vec![0]);
    let refused = [
        (one().with_member_id(text("")), 42, "member id"),
        (one().with_member_epoch(-3), 42, "epoch"),
        (one().with_rebalance_timeout_ms(-1), 42, "rebalance timeout"),
        (
            one().with_topic_partitions(Some(vec![owned])),
            42,
            "not own partitions",
        ),
        (
            one().with_subscribed_topic_regex(None),
            42,
            "subscribe to topics",
        ),
        (
            one().with_subscribed_topic_regex(Some(text("(a"))),
            128,
            "unclosed",
        ),
        (
            one().with_subscribed_topic_regex(Some(text("(a{999}){999}"))),
            128,
            "size limit",
        ),
        (
            one().with_server_assignor(Some(text("best"))),
            112,
            "uniform, range",
        ),
        (one().with_member_epoch(3), 25, "no such member"),
        (one().with_member_epoch(-2), 42, "instance"),
    ];
    for (request, error, part) in refused {
        let answer = client.call(CONSUMER_HEARTBEAT, &request).await;
        let said = answer.error_message.unwrap_or_default();
        assert!(said.contains(part), "{said:?} does not say {part:?}");
        assert_eq!(answer.error_code, error, "{said:?}");
    }
}
