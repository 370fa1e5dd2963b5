//! Records that Kafka rejects, in a batch with valid ones.

use std::time::Duration;

use outbox_broker_kit::conformance::{Relay, Stand, judge};
use outbox_broker_kit::testing::pending;
use outbox_core::{Class, Pending};
use rdkafka::admin::{NewTopic, TopicReplication};
use tokio::time::timeout;

use crate::formats::with;
use crate::stand::{Kafka, PARTITIONS};

/// A compacted topic rejects a whole batch for one record without a key. Only that message becomes
/// dead.
pub async fn an_illegal_record_dies_alone<const ONCE: bool>(stand: &Kafka<ONCE>) {
    stand.create("compacted").await;
    stand.set("compacted", "cleanup.policy", "compact").await;
    let key = |seq: i64| (seq != 50).then(|| format!("k{}", seq % 10));
    let message = |seq: i64| pending(seq, "compacted", key(seq).as_deref());
    let mut sent: Vec<_> = (1..=100).map(message).collect();
    let failed = Relay::to(stand).await.send(sent.clone()).await;
    let [(message, failure)] = &failed[..] else {
        panic!("{} of them are dead", failed.len());
    };
    assert_eq!((message.seq, failure.class), (50, Class::Permanent));
    sent.remove(49);
    judge(&sent, &stand.read("compacted", sent.len()).await, true);
}

/// Each is rejected in a round of its own, which must not end the producer or its session.
pub async fn many_that_are_too_large_hold_up_no_others<const ONCE: bool>(stand: &Kafka<ONCE>) {
    stand.create("narrow").await;
    stand.set("narrow", "max.message.bytes", "20000").await;
    let message = |seq: i64| Pending {
        payload: match seq % 10 {
            0 => vec![b'x'; 40_000 + seq as usize].into(),
            _ => "small".into(),
        },
        ..pending(seq, "narrow", Some(&format!("k{}", seq % 49)))
    };
    let sent: Vec<_> = (1..=1_000).map(message).collect();
    let relay = Relay::to(stand).await;
    let failed = timeout(Duration::from_secs(60), relay.send(sent.clone())).await;
    let failed = failed.expect("the others have arrived long ago");
    assert!(failed.iter().all(|(_, why)| why.class == Class::Permanent));
    let (large, small): (Vec<_>, Vec<_>) = sent.into_iter().partition(|m| m.payload.len() > 5);
    assert_eq!(failed.len(), large.len());
    judge(&small, &stand.read("narrow", small.len()).await, ONCE);
}

/// The payload is small, and the key or a header makes the record too large.
pub async fn any_part_of_a_record_can_be_too_large<const ONCE: bool>(stand: &Kafka<ONCE>) {
    let topic = NewTopic::new("tiny", PARTITIONS, TopicReplication::Fixed(1));
    stand
        .create_with(topic.set("max.message.bytes", "600"))
        .await;
    let long = "x".repeat(700);
    let message = |seq: i64| match seq {
        20 => pending(seq, "tiny", Some(&long)),
        30 => with(pending(seq, "tiny", Some("h")), "", &[("note", &long)]),
        _ => pending(seq, "tiny", Some(&format!("k{}", seq % 7))),
    };
    let mut sent: Vec<_> = (1..=60).map(message).collect();
    let failed = Relay::to(stand).await.send(sent.clone()).await;
    let mut failed: Vec<_> = failed.iter().map(|(m, why)| (m.seq, why.class)).collect();
    failed.sort_by_key(|(seq, _)| *seq);
    assert_eq!(failed, [(20, Class::Permanent), (30, Class::Permanent)]);
    sent.retain(|message| ![20, 30].contains(&message.seq));
    judge(&sent, &stand.read("tiny", sent.len()).await, true);
}
