//! The audit log.

use outbox_broker::client::{Admin, Client as RelayClient};
use outbox_broker::{AuditOptions, Operation, Pattern, Rule};
use proto_kafka::messages::create_topics_request::CreatableTopic;
use proto_kafka::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use proto_kafka::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use proto_kafka::messages::{
    AddOffsetsToTxnRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeTransactionsRequest,
    GroupId, IncrementalAlterConfigsRequest, InitProducerIdRequest, ListTransactionsRequest,
    TransactionalId, TxnOffsetCommitRequest,
};

use super::rig::*;
use crate::rig::{Client, Rig, TOPIC, batch, topic_name};

/// A broker with the topic, and an audit log next to its data directory.
async fn audited() -> Rig {
    let rig = guarded(|options| {
        let path = options.log.dir.with_file_name("audit.log");
        options.audit = Some(AuditOptions { path, json: false });
    })
    .await;
    rig.create_topic(TOPIC, 1).await;
    rig
}

/// Stops the broker and returns its audit log.
async fn written(rig: Rig) -> String {
    rig.broker.stop().await;
    std::fs::read_to_string(rig.dir.path().join("audit.log")).expect("written")
}

/// Describes a transaction whose topic the client may not see, and lists transactions. Neither
/// request names a forbidden resource.
async fn see_transactions(rig: &Rig, shop: &mut Client) {
    let log = rig.broker.log();
    for id in ["mail", "shop"] {
        let producer = log.init_producer_as(None, Some(id), 60_000, None).await;
        let producer = producer.expect("a producer");
        let partition = [(TOPIC.into(), 0)];
        let added = log.transaction_add_partitions(id, producer, &partition);
        added.await.expect("added");
    }
    let all = shop.call(0, &ListTransactionsRequest::default()).await;
    let [only] = &all.transaction_states[..] else {
        panic!("{all:?}")
    };
    let named = vec![only.transactional_id.clone()];
    let describe = DescribeTransactionsRequest::default().with_transactional_ids(named);
    let described = shop.call(0, &describe).await;
    assert_eq!(described.transaction_states[0].topics, []);
}

#[tokio::test]
async fn logins_denials_and_topic_changes_are_audited() {
    let elsewhere = tempfile::tempdir().expect("a folder");
    let path = elsewhere.path().join("audit.jsonl");
    let rig = guarded(|options| {
        options.audit = Some(AuditOptions {
            path: path.clone(),
            json: true,
        });
        let rule = |user: &str, operation| Rule {
            users: vec![user.to_owned()],
            allow: vec![operation],
            ..Rule::default()
        };
        options.security.rules = vec![
            Rule {
                topics: vec![Pattern::from("*")],
                ..rule("mail", Operation::All)
            },
            Rule {
                transactional_ids: vec![Pattern::from("shop")],
                ..rule("shop", Operation::Describe)
            },
        ];
    })
    .await;
    rig.create_topic(TOPIC, 1).await;
    let (mut mail, mut shop) = (logged_in(&rig, "mail").await, logged_in(&rig, "shop").await);
    see_transactions(&rig, &mut shop).await;
    for _ in 0..3 {
        assert_eq!(shop.produce(0, batch(&["x"])).await.error_code, 29);
    }
    let new = CreatableTopic::default().with_name(topic_name("new"));
    let create = CreateTopicsRequest::default().with_topics(vec![new]);
    let refused = shop.call(5, &create).await.topics.remove(0);
    let cure = refused.error_message.expect("a text");
    assert_eq!(refused.error_code, 29);
    assert!(cure.ends_with("\"create\" on the topic"), "{cure}");
    let relay = RelayClient::new(options(&rig, "shop"))
        .check_publishes()
        .await;
    let refused = relay.expect_err("no right").to_string();
    assert!(refused.contains("as any publisher"), "{refused}");
    for name in ["shop", "hunter2"] {
        assert_eq!(plain(&mut rig.connect().await, name, "wrong").await, 58);
    }
    let delete = DeleteTopicsRequest::default().with_topic_names(vec![topic_name(TOPIC)]);
    assert_eq!(mail.call(5, &delete).await.responses[0].error_code, 0);
    drop((mail, shop));
    let Rig { broker, dir: _dir } = rig;
    broker.stop().await;

    let written = std::fs::read_to_string(&path).expect("written");
    let lines = written.lines().map(|line| {
        let line: serde_json::Value = serde_json::from_str(line).expect("JSON");
        let field = |name: &str| line[name].as_str().unwrap_or_default().to_owned();
        assert!(field("peer").starts_with("127.0.0.1:"), "{line}");
        [field("user"), field("event"), field("on")]
    });
    let lines: Vec<_> = lines.collect();
    let expected = [
        ["mail", "logged_in", ""],
        ["shop", "logged_in", ""],
        ["shop", "refused", "topic orders"],
        ["shop", "refused", "topic new"],
        ["shop", "refused", "publisher *"],
        ["shop", "login_failed", ""],
        ["", "login_failed", ""],
        ["mail", "topic_deleted", TOPIC],
    ];
    assert_eq!(lines, expected, "{written}");
}

#[tokio::test]
async fn offsets_that_a_transaction_sets_for_no_member_are_written_down() {
    let rig = audited().await;
    let mut shop = logged_in(&rig, "shop").await;
    let (id, group) = (TransactionalId("shop".into()), GroupId("billing".into()));
    let begin = InitProducerIdRequest::default()
        .with_transactional_id(Some(id.clone()))
        .with_transaction_timeout_ms(60_000);
    let producer = shop.call(4, &begin).await;
    let add = AddOffsetsToTxnRequest::default()
        .with_transactional_id(id.clone())
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch)
        .with_group_id(group.clone());
    assert_eq!(shop.call(3, &add).await.error_code, 0);
    let topic = TxnOffsetCommitRequestTopic::default()
        .with_name(topic_name(TOPIC))
        .with_partitions(vec![TxnOffsetCommitRequestPartition::default()]);
    let commit = TxnOffsetCommitRequest::default()
        .with_transactional_id(id)
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch)
        .with_group_id(group)
        .with_generation_id(-1)
        .with_topics(vec![topic]);
    let answer = shop.call(3, &commit).await;
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
    let written = written(rig).await;
    let line = r#"user="shop" group_offsets_set on="billing""#;
    assert!(written.contains(line), "{written}");
}

#[tokio::test]
async fn what_was_changed_of_a_topic_is_written_down() {
    let rig = audited().await;
    let setting = AlterableConfig::default()
        .with_name("retention.ms".into())
        .with_value(Some("1".into()));
    let topic = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(TOPIC.into())
        .with_configs(vec![setting]);
    let alter = IncrementalAlterConfigsRequest::default().with_resources(vec![topic]);
    let mut shop = logged_in(&rig, "shop").await;
    for _ in 0..2 {
        assert_eq!(shop.call(1, &alter).await.responses[0].error_code, 0);
    }
    let written = written(rig).await;
    let line = r#"user="shop" topic_altered on="orders" detail="retention.ms=1""#;
    assert_eq!(written.matches(line).count(), 1, "{written}");
}

#[tokio::test]
async fn how_a_topic_was_made_is_written_down() {
    let rig = audited().await;
    let mut shop = Admin::connect(&options(&rig, "shop")).await.expect("in");
    let brief = [("retention.ms".to_owned(), "1".to_owned())];
    let made = shop.create_topic("brief", Some(3), &brief);
    made.await.expect("made");
    let written = written(rig).await;
    let line = r#"topic_created on="brief" detail="3 partitions retention.ms=1""#;
    assert!(written.contains(line), "{written}");
}

#[test]
fn a_folder_is_no_audit_log_also_when_nothing_is_started() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut options = crate::rig::options(&dir);
    let path = dir.path().to_owned();
    options.audit = Some(AuditOptions { path, json: false });
    let refused = options.examine().expect_err("refused").to_string();
    assert!(refused.contains("audit log"), "{refused}");
}
