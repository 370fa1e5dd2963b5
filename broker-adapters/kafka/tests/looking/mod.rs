//! The reader for reconciliation, with a transactional and a plain producer.

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_broker_kit::conformance::looking::{
    expect_exactly_what_was_published, expect_seek_to_skip_only_history, look,
};
use outbox_broker_kit::conformance::{PASSWORD, Stand};
use outbox_core::{Absence, LedgerError};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};

use crate::stand::{Kafka, PARTITIONS};

const LONG: Duration = Duration::from_secs(30);
/// The reader's group ID, which no broker may learn.
const GROUP: &str = "outbox-onlooker";

pub async fn every_record_is_seen<const ONCE: bool>(stand: &Kafka<ONCE>) {
    const FIRST: i64 = 50;
    let topics = ["seen", "seen.too"];
    for topic in topics {
        stand.create(topic).await;
    }
    let (adapter, address) = (stand.adapter(), stand.address(PASSWORD));
    tokio::task::block_in_place(|| stand.forbid_group(GROUP));
    expect_exactly_what_was_published(adapter, &address, &topics).await;

    for partition in 0..PARTITIONS {
        stand.forget("seen", partition, FIRST).await;
    }
    let seen = look(adapter, &address, &topics).await.expect("read");
    let whole = tokio::task::block_in_place(|| stored_last(stand, "seen", FIRST));
    seen.expect_whole_since("seen", Some(whole));
    seen.expect_whole_since("seen.too", None);
    assert_eq!(seen.explain("seen"), Absence::Undecided);
    stand.create("sought").await;
    expect_seek_to_skip_only_history(adapter, &address, "sought").await;
    let groups = tokio::task::block_in_place(|| {
        let admin = stand.admin();
        let groups = admin.inner().fetch_group_list(None, LONG).expect("groups");
        let names = groups.groups().iter().map(|group| group.name().to_owned());
        names.collect::<Vec<_>>()
    });
    assert!(!groups.iter().any(|group| group == GROUP), "{groups:?}");
}

/// When the last of the partitions got its first record from `offset` on.
fn stored_last<const ONCE: bool>(stand: &Kafka<ONCE>, topic: &str, offset: i64) -> DateTime<Utc> {
    let mut config = stand.client();
    let consumer: BaseConsumer = config.set("group.id", "nobody").create().expect("a client");
    let mut list = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        let added = list.add_partition_offset(topic, partition, Offset::Offset(offset));
        added.expect("an offset");
    }
    consumer.assign(&list).expect("assigned");
    let mut first = BTreeMap::new();
    while first.len() < PARTITIONS as usize {
        let record = consumer.poll(LONG).expect("a record").expect("a record");
        let stored = record.timestamp().to_millis().expect("a time");
        first.entry(record.partition()).or_insert(stored);
    }
    let last = first.into_values().max().expect("there are partitions");
    DateTime::from_timestamp_millis(last).expect("a time")
}

#[allow(dead_code, reason = "it is the same with transactions")]
pub async fn who_cannot_look_is_told_why<const ONCE: bool>(stand: &Kafka<ONCE>) {
    stand.create("hidden").await;
    expect_exactly_what_was_published(stand.adapter(), &stand.address(PASSWORD), &["hidden"]).await;
    tokio::task::block_in_place(|| stand.forbid_reading("hidden"));
    for (password, topic, problem) in [
        (
            PASSWORD,
            "never.made",
            "topic \"never.made\", to which messages were sent",
        ),
        (PASSWORD, "hidden", "topic \"hidden\""),
        ("wrong", "hidden", "uthentication"),
    ] {
        let seen = look(stand.adapter(), &stand.address(password), &[topic]).await;
        let error = seen.err().expect(topic);
        assert!(error.to_string().contains(problem), "{error}");
        assert_eq!(matches!(error, LedgerError::Outage(_)), password == "wrong");
    }
    let away = "kafka://127.0.0.1:1".parse().expect("an address");
    let seen = look(stand.adapter(), &away, &["hidden"]).await;
    assert!(matches!(seen, Err(LedgerError::Outage(_))));
}
