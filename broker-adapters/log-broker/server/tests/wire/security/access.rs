//! Authorization by configured rules.

use outbox_broker::client::{Admin, Client};
use outbox_broker::{Operation, Pattern, Rule};
use outbox_log_broker::limits::PARTITIONS_MAX;
use proto_kafka::messages::create_partitions_request::CreatePartitionsTopic;
use proto_kafka::messages::create_topics_request::CreatableTopic;
use proto_kafka::messages::delete_topics_request::DeleteTopicState;
use proto_kafka::messages::elect_leaders_request::TopicPartitions;
use proto_kafka::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, ElectLeadersRequest,
    ListGroupsRequest, MetadataRequest,
};

use super::rig::*;
use crate::groups::rig::{JOIN, join_request};
use crate::rig::{Rig, TOPIC, batch, topic_name};

const TOPIC_REFUSED: i16 = 29;
const GROUP_REFUSED: i16 = 30;
const CLUSTER_REFUSED: i16 = 31;
const UNKNOWN_TOPIC_ID: i16 = 100;

fn rule(user: &str, allow: &[Operation]) -> Rule {
    Rule {
        users: vec![user.to_owned()],
        allow: allow.to_vec(),
        ..Rule::default()
    }
}

const POLICY_VIOLATION: i16 = 44;

/// Auto-creates a topic, as a relay does.
async fn name_topic(rig: &Rig, user: &str, topic: &str, partitions: u32) -> Result<u32, i16> {
    let client = Client::new(options(rig, user));
    let named = client.create_topic(topic, partitions, "orders").await;
    named.map_err(|error| error.code().unwrap_or_else(|| panic!("{error}")))
}

#[tokio::test]
async fn auto_created_topics_count_against_their_own_user() {
    let rig = guarded(|options| {
        let rule = |user: &str, cluster| Rule {
            topics: vec![Pattern::from("*")],
            cluster,
            ..rule(user, &[Operation::Create, Operation::Describe])
        };
        options.security.rules = vec![rule("shop", false), rule("mail", true)];
    })
    .await;
    let share = PARTITIONS_MAX / 4;
    assert_eq!(
        name_topic(&rig, "shop", "a", share - 1).await,
        Ok(share - 1)
    );
    let mut shop = Admin::connect(&options(&rig, "shop")).await.expect("in");
    let ordered = shop.create_topic("b", Some(1), &[]).await;
    ordered.expect("it may, and it counts: it may not order any topic");
    assert_eq!(
        name_topic(&rig, "shop", "c", 1).await,
        Err(POLICY_VIOLATION)
    );
    let refused = shop.create_topic("c", Some(1), &[]).await;
    let refused = refused.expect_err("full").to_string();
    assert!(refused.contains("user \"shop\""), "{refused}");

    // A quarter of what is left.
    let rest = share / 4 * 3;
    assert_eq!(name_topic(&rig, "mail", "d", rest).await, Ok(rest));
    rig.broker.log().delete_topic("a").await.expect("deleted");
    let mut mail = Admin::connect(&options(&rig, "mail")).await.expect("in");
    let ordered = mail.create_topic("e", Some(1), &[]).await;
    ordered.expect("what an administrator orders does not count");
}

#[tokio::test]
async fn validate_only_checks_the_partition_limit() {
    let rig = guarded(|options| {
        options.security.rules = vec![Rule {
            topics: vec![Pattern::from("*")],
            ..rule("shop", &[Operation::Create, Operation::Alter])
        }];
    })
    .await;
    rig.create_topic(TOPIC, 1).await;
    let mut shop = logged_in(&rig, "shop").await;
    let share = PARTITIONS_MAX as i32 / 4;
    for (partitions, due) in [(share - 1, 0), (share + 1, POLICY_VIOLATION)] {
        let new = CreatableTopic::default()
            .with_name(topic_name("new"))
            .with_num_partitions(partitions)
            .with_replication_factor(1);
        let create = CreateTopicsRequest::default()
            .with_topics(vec![new])
            .with_validate_only(true);
        assert_eq!(shop.call(7, &create).await.topics[0].error_code, due);
        let wider = CreatePartitionsTopic::default()
            .with_name(topic_name(TOPIC))
            .with_count(partitions)
            .with_assignments(None);
        let grow = CreatePartitionsRequest::default()
            .with_topics(vec![wider])
            .with_validate_only(true);
        assert_eq!(shop.call(1, &grow).await.results[0].error_code, due);
    }
    let topics = rig.broker.log().topics();
    assert_eq!((topics.len(), topics[0].1.partitions), (1, 1));
}

#[tokio::test]
async fn users_do_what_a_rule_allows_and_see_what_they_may_see() {
    let rig = guarded(|options| {
        options.security.rules = vec![
            Rule {
                topics: vec![Pattern::from("ord*")],
                ..rule("shop", &[Operation::Write, Operation::Create])
            },
            Rule {
                topics: vec![Pattern::from("ord*")],
                groups: vec![Pattern::from("mail-*")],
                ..rule("mail", &[Operation::Read])
            },
        ];
    })
    .await;
    rig.create_topic(TOPIC, 1).await;
    rig.create_topic("secrets", 1).await;
    let mut shop = logged_in(&rig, "shop").await;
    let mut mail = logged_in(&rig, "mail").await;

    assert_eq!(shop.produce(0, batch(&["x"])).await.error_code, 0);
    assert_eq!(shop.fetch(0, 0).await.error_code, TOPIC_REFUSED);
    assert_eq!(mail.fetch(0, 0).await.error_code, 0);
    assert_eq!(
        mail.produce(0, batch(&["x"])).await.error_code,
        TOPIC_REFUSED
    );

    let all = MetadataRequest::default().with_topics(None);
    let seen = shop.call(9, &all).await;
    let names: Vec<_> = seen.topics.iter().filter_map(|t| t.name.as_ref()).collect();
    assert_eq!(names.len(), 1, "secrets stay secret: {names:?}");

    let refused = mail.call(JOIN, &join_request("")).await;
    assert_eq!(refused.error_code, GROUP_REFUSED);
    let mut request = join_request("");
    request.group_id.0 = "mail-1".to_owned().into();
    assert_eq!(mail.call(JOIN, &request).await.error_code, 79);
    assert_eq!(shop.call(JOIN, &request).await.error_code, GROUP_REFUSED);
    let groups = shop.call(4, &ListGroupsRequest::default()).await.groups;
    assert_eq!(groups, []);
}

#[tokio::test]
async fn a_topic_id_reveals_nothing_without_describe_permission() {
    let rig = guarded(|options| {
        options.security.rules = vec![Rule {
            topics: vec![Pattern::from("ord*")],
            ..rule("shop", &[Operation::Delete])
        }];
    })
    .await;
    rig.create_topic("secrets", 1).await;
    let id = rig.broker.log().topic_id("secrets").expect("a topic");
    let mut shop = logged_in(&rig, "shop").await;
    let mut delete = async |id| {
        let topic = DeleteTopicState::default().with_topic_id(id);
        let request = DeleteTopicsRequest::default().with_topics(vec![topic]);
        let answer = shop.call(6, &request).await.responses.remove(0);
        (answer.name, answer.error_code)
    };
    let nothing = delete(uuid::Uuid::now_v7()).await;
    assert_eq!(nothing, (None, UNKNOWN_TOPIC_ID));
    assert_eq!(delete(id).await, nothing);
}

#[tokio::test]
async fn unauthorized_leader_election_is_denied_in_every_version() {
    let rig = guarded(|options| {
        let topics = vec![TOPIC.into()];
        options.security.rules = vec![Rule {
            topics,
            ..rule("mail", &[Operation::Read])
        }];
    })
    .await;
    let mut shop = logged_in(&rig, "shop").await;
    let named = TopicPartitions::default()
        .with_topic(topic_name(TOPIC))
        .with_partitions(vec![0]);
    let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![named]));
    let old = shop.call(0, &request).await;
    let result = &old.replica_election_results[0].partition_result[0];
    assert_eq!(result.error_code, CLUSTER_REFUSED);
    for version in 1..=2 {
        assert_eq!(
            shop.call(version, &request).await.error_code,
            CLUSTER_REFUSED
        );
    }
}
