//! The bundled log through the ports of the outbox.

use std::sync::Arc;
use std::time::Duration;

use chrono::DateTime;
use outbox_broker_adapters::{LogBroker, LogBrokerOptions, LogSource};
use outbox_core::{
    Batch, Broker, Class, Fence, Headers, Outcome, Pending, Record, Source, Stopped,
    TopicPartition, TopicPattern,
};
use outbox_log_broker::limits::PARTITIONS_MAX;
use outbox_log_broker::{Log, LogOptions, TopicOptions};
use uuid::Uuid;

struct Rig {
    dir: tempfile::TempDir,
    log: Arc<Log>,
    broker: LogBroker,
    source: LogSource,
}

fn rig() -> Rig {
    rig_with(LogBrokerOptions {
        partitions: 4,
        ..LogBrokerOptions::default()
    })
}

fn rig_with(options: LogBrokerOptions) -> Rig {
    let dir = tempfile::tempdir().expect("a folder");
    let log = open(dir.path());
    Rig {
        broker: LogBroker::with_options(log.clone(), options),
        source: LogSource::new(log.clone()),
        dir,
        log,
    }
}

fn open(dir: &std::path::Path) -> Arc<Log> {
    let mut options = LogOptions::new(dir);
    options.wal_file_bytes = 1024 * 1024;
    Log::open(options).expect("the log opens")
}

fn message(seq: i64, key: Option<&str>, payload: &str) -> Pending {
    Pending {
        seq,
        id: Uuid::from_u128(seq as u128),
        topic: "orders.placed".into(),
        key: key.map(Into::into),
        payload: payload.to_owned().into(),
        content_type: "application/json".into(),
        headers: None,
        created_at: DateTime::from_timestamp_micros(1_700_000_000_123_456 + seq).expect("in range"),
        deliver_after: None,
        expires_at: None,
        late: false,
        attempts: 0,
        redelivery: 0,
        unreadable: None,
    }
}

fn batch(epoch: i64, messages: Vec<Pending>) -> Batch {
    Batch {
        fence: Fence {
            incarnation: "system-1".into(),
            destination: "orders".into(),
            epoch,
        },
        ordered: true,
        patience: Duration::from_secs(1),
        last_seq: messages.iter().map(|m| m.seq).max(),
        messages,
    }
}

async fn everything(source: &LogSource) -> Vec<Record> {
    let all: TopicPattern = "*".parse().expect("a pattern");
    let mut records = Vec::new();
    for partition in source.partitions(&[all]).await.expect("partitions") {
        let mut offset = 0;
        let mut ended = false;
        while !ended {
            let fetched = source.fetch(&partition, offset, 1000).await.expect("reads");
            for (due, record) in (offset..).zip(&fetched.records) {
                assert_eq!(record.offset, due, "no offset is skipped");
            }
            (offset, ended) = (fetched.next, fetched.ended);
            records.extend(fetched.records);
        }
    }
    records
}

fn word(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Sent { .. } => "sent",
        Outcome::Untried => "untried",
        Outcome::Failed(failure) => match failure.class {
            Class::Permanent => "dead",
            Class::Transient => "retried",
            Class::Outage => "held",
        },
    }
}

fn duplicates(outcomes: &[Outcome]) -> Vec<bool> {
    let duplicate = |o: &Outcome| match o {
        Outcome::Sent { duplicate } => *duplicate,
        other => panic!("{other:?}"),
    };
    outcomes.iter().map(duplicate).collect()
}

#[tokio::test]
async fn a_message_comes_out_as_it_went_in() {
    let rig = rig();
    let mut sent = message(7, Some("42"), r#"{"id":42}"#);
    let mut headers = Headers::new();
    headers.insert("traceparent".to_owned(), "00-abc-def-01".to_owned());
    headers.insert("ce_type".to_owned(), "com.example.placed".to_owned());
    headers.insert("ce_id".to_owned(), "not ours".to_owned());
    sent.headers = Some(Arc::new(headers));
    sent.expires_at = DateTime::from_timestamp_micros(1_800_000_000_000_000);
    let outcomes = rig
        .broker
        .publish(&batch(1, vec![sent.clone()]))
        .await
        .into_result();
    let outcomes = outcomes.expect("published");
    assert_eq!(outcomes, [Outcome::Sent { duplicate: false }]);

    let records = everything(&rig.source).await;
    let [record] = &records[..] else {
        panic!("{records:?}");
    };
    assert_eq!(record.partition.topic, sent.topic);
    assert_eq!(record.id, Some(sent.id));
    assert_eq!(record.key.as_deref(), Some(b"42".as_slice()));
    assert_eq!(record.payload, sent.payload);
    assert_eq!(record.content_type.as_deref(), Some("application/json"));
    assert_eq!(record.timestamp, sent.created_at);
    let headers: Vec<_> = record.headers.iter().collect();
    let expected = [
        ("ce_expirytime", "2027-01-15T08:00:00.000000Z"),
        ("ce_type", "com.example.placed"),
        ("traceparent", "00-abc-def-01"),
    ];
    assert_eq!(
        headers,
        expected
            .map(|(n, v)| (n.to_owned(), v.to_owned()))
            .iter()
            .map(|(n, v)| (n, v))
            .collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn messages_of_a_key_keep_their_order_over_batches_and_partitions() {
    let rig = rig();
    let mut seq = 0;
    for _ in 0..5 {
        let messages = (0..200).map(|_| {
            seq += 1;
            message(seq, Some(&format!("key-{}", seq % 17)), &seq.to_string())
        });
        let messages: Vec<_> = messages.collect();
        rig.broker
            .publish(&batch(1, messages))
            .await
            .into_result()
            .expect("published");
    }
    let records = everything(&rig.source).await;
    assert_eq!(records.len(), 1000);
    let mut last = std::collections::HashMap::new();
    let mut partitions = std::collections::HashMap::new();
    for record in records {
        let key = record.key.clone().expect("a key");
        let seq: i64 = std::str::from_utf8(&record.payload)
            .expect("text")
            .parse()
            .expect("a number");
        assert!(
            last.insert(key.clone(), seq)
                .is_none_or(|before| before < seq)
        );
        let partition = record.partition.partition;
        assert_eq!(*partitions.entry(key).or_insert(partition), partition);
    }
}

#[tokio::test]
async fn what_is_stored_is_not_stored_again_even_after_a_reopen() {
    let mut rig = rig();
    let first: Vec<_> = (1..=10).map(|n| message(n, Some("k"), "x")).collect();
    rig.broker
        .publish(&batch(1, first))
        .await
        .into_result()
        .expect("published");
    for round in 0..2 {
        // Batched differently, as by a new leader: five duplicates and five new messages.
        let mixed: Vec<_> = (6..=15).map(|n| message(n, Some("k"), "x")).collect();
        let outcomes = rig
            .broker
            .publish(&batch(2, mixed))
            .await
            .into_result()
            .expect("published");
        let known = if round == 0 { 5 } else { 10 };
        let expected: Vec<bool> = (0..10).map(|n| n < known).collect();
        assert_eq!(duplicates(&outcomes), expected);
        assert_eq!(everything(&rig.source).await.len(), 15);
        let dir = rig.dir;
        drop((rig.broker, rig.source, rig.log));
        let log = open(dir.path());
        rig = Rig {
            broker: LogBroker::new(log.clone()),
            source: LogSource::new(log.clone()),
            dir,
            log,
        };
    }
}

#[tokio::test]
async fn a_raised_redelivery_number_is_stored_once() {
    let rig = rig();
    rig.broker
        .publish(&batch(1, vec![message(1, None, "x")]))
        .await
        .into_result()
        .expect("published");
    let mut again = message(1, None, "x");
    again.redelivery = 1;
    let resend = batch(1, vec![again]);
    for expected in [false, true] {
        let outcomes = rig
            .broker
            .publish(&resend)
            .await
            .into_result()
            .expect("published");
        assert_eq!(duplicates(&outcomes), [expected]);
    }
    assert_eq!(everything(&rig.source).await.len(), 2);
}

#[tokio::test]
async fn a_stale_epoch_stores_nothing() {
    let rig = rig();
    rig.broker
        .publish(&batch(5, vec![message(1, None, "x")]))
        .await
        .into_result()
        .expect("published");
    let stale = rig
        .broker
        .publish(&batch(4, vec![message(2, None, "x")]))
        .await
        .into_result();
    assert_eq!(stale, Err(Stopped::Fenced { newer: Some(5) }));
    assert_eq!(everything(&rig.source).await.len(), 1);
}

#[tokio::test]
async fn a_store_that_was_set_back_is_refused_and_goes_on_under_another_name() {
    let rig = rig();
    let first: Vec<_> = (1..=10).map(|n| message(n, Some("k"), "x")).collect();
    rig.broker
        .publish(&batch(1, first))
        .await
        .into_result()
        .expect("published");
    // 8 is another message now; 11 is new in any history.
    let mut other = message(8, Some("k"), "y");
    other.id = Uuid::from_u128(1_000);
    let mut forked = batch(1, vec![message(11, None, "x"), other]);
    let refused = rig.broker.publish(&forked).await.into_result();
    assert_eq!(refused, Err(Stopped::Forked { seq: 8 }));
    forked.messages.truncate(1);
    forked.last_seq = Some(9);
    let refused = rig.broker.publish(&forked).await.into_result();
    assert_eq!(refused, Err(Stopped::Forked { seq: 10 }));
    assert_eq!(everything(&rig.source).await.len(), 10, "nothing of either");
    forked.fence.incarnation = "system-2".into();
    let outcomes = rig
        .broker
        .publish(&forked)
        .await
        .into_result()
        .expect("published");
    assert_eq!(duplicates(&outcomes), [false]);
}

#[tokio::test]
async fn a_message_too_large_fails_for_good_and_holds_up_only_its_own_key() {
    let rig = rig_with(LogBrokerOptions {
        partitions: 2,
        record_bytes_max: 4096,
    });
    let large = "x".repeat(5000);
    let messages = vec![
        message(1, Some("a"), "1"),
        message(2, Some("a"), &large),
        message(3, Some("a"), "3"),
        message(4, Some("b"), "4"),
    ];
    let outcomes = rig
        .broker
        .publish(&batch(1, messages))
        .await
        .into_result()
        .expect("published");
    let words: Vec<_> = outcomes.iter().map(word).collect();
    assert_eq!(words, ["sent", "dead", "untried", "sent"]);
    // Neither counts as done: both may come again.
    let mut later = batch(
        1,
        vec![message(2, Some("a"), "2"), message(3, Some("a"), "3")],
    );
    later.last_seq = Some(4);
    let outcomes = rig
        .broker
        .publish(&later)
        .await
        .into_result()
        .expect("published");
    assert_eq!(duplicates(&outcomes), [false, false]);
}

#[tokio::test]
async fn a_topic_that_cannot_be_fails_for_good_and_the_others_go_on() {
    let rig = rig();
    let mut odd = message(1, None, "x");
    odd.topic = "..".into();
    let outcomes = rig
        .broker
        .publish(&batch(1, vec![odd, message(2, None, "y")]))
        .await
        .into_result()
        .expect("published");
    assert!(matches!(&outcomes[0], Outcome::Failed(f) if f.class == Class::Permanent));
    assert!(matches!(&outcomes[1], Outcome::Sent { .. }));
}

#[tokio::test]
async fn a_batch_larger_than_an_append_goes_in_several_and_is_known_as_a_whole() {
    let rig = rig();
    let payload = "x".repeat(100_000);
    let messages: Vec<_> = (1..=40).map(|n| message(n, Some("k"), &payload)).collect();
    let large = batch(1, messages);
    for expected in [false, true] {
        let outcomes = rig
            .broker
            .publish(&large)
            .await
            .into_result()
            .expect("published");
        assert_eq!(duplicates(&outcomes), [expected; 40]);
    }
    let records = everything(&rig.source).await;
    let times: Vec<_> = records.iter().map(|r| r.timestamp).collect();
    assert!(times.is_sorted() && times.len() == 40);
}

#[tokio::test]
async fn a_reader_is_told_of_news_and_keeps_its_place() {
    let rig = rig();
    let wait = rig.source.changed();
    let publish = async {
        rig.broker
            .publish(&batch(1, vec![message(1, Some("k"), "x")]))
            .await
            .into_result()
            .expect("published");
    };
    let both = async { tokio::join!(wait, publish) };
    tokio::time::timeout(Duration::from_secs(20), both)
        .await
        .expect("told in time");

    let record = everything(&rig.source).await.remove(0);
    let at: TopicPartition = record.partition;
    assert_eq!(rig.source.committed("billing", &at).await, Ok(0));
    rig.source
        .commit("billing", &[(at.clone(), 1)])
        .await
        .expect("committed");
    assert_eq!(rig.source.committed("billing", &at).await, Ok(1));
    assert_eq!(rig.source.committed("others", &at).await, Ok(0));
    let rest = rig.source.fetch(&at, 1, 100).await.expect("reads");
    assert!(rest.ended && rest.records.is_empty() && rest.next == 1);
    let beyond = rig.source.fetch(&at, 2, 100).await;
    assert!(matches!(
        beyond,
        Err(outbox_core::SourceError::OffsetOutOfRange {
            offset: 2,
            first: 0,
            end: 1
        })
    ));
}

#[tokio::test]
async fn topics_that_find_no_room_hold_up_their_own_messages_only() {
    let rig = rig_with(LogBrokerOptions {
        partitions: PARTITIONS_MAX / 8,
        ..LogBrokerOptions::default()
    });
    let topics = ["a", "b", "made.up", "a"];
    let messages = (1..).zip(topics).map(|(seq, topic)| Pending {
        topic: topic.into(),
        ..message(seq, Some("k"), "x")
    });
    let answer = rig.broker.publish(&batch(1, messages.collect())).await;
    assert_eq!(answer.stopped, None);
    let words: Vec<_> = answer.outcomes.iter().map(word).collect();
    assert_eq!(words, ["sent", "sent", "held", "sent"]);
    let Outcome::Failed(failure) = &answer.outcomes[2] else {
        unreachable!("it is held")
    };
    assert!(failure.text.contains("destination \"orders\""), "{failure}");

    let mut others = batch(1, vec![message(1, None, "x")]);
    others.fence.destination = "mail".into();
    let answer = rig.broker.publish(&others).await;
    assert_eq!(word(&answer.outcomes[0]), "sent", "{answer:?}");
}

/// Lowers what a batch of the topic may take.
async fn limit_batches(rig: &Rig, topic: &str, bytes: u32) {
    let options = TopicOptions {
        partitions: 4,
        max_message_bytes: bytes,
        ..TopicOptions::default()
    };
    rig.log.create_topic(topic, options).await.expect("created");
}

#[tokio::test]
async fn a_topic_that_takes_small_batches_gets_small_ones() {
    let rig = rig();
    limit_batches(&rig, "orders.placed", 2_000).await;
    let messages = (1..=500).map(|n| message(n, Some("k"), &"x".repeat(500)));
    let outcomes = rig
        .broker
        .publish(&batch(1, messages.collect()))
        .await
        .into_result();
    let outcomes = outcomes.expect("no outage");
    assert!(
        outcomes.iter().all(|o| matches!(o, Outcome::Sent { .. })),
        "{outcomes:?}"
    );
    assert_eq!(everything(&rig.source).await.len(), 500);
}

#[tokio::test]
async fn a_message_without_a_key_fails_alone_where_records_are_known_by_their_keys() {
    let rig = rig();
    let options = TopicOptions {
        partitions: 4,
        cleanup: outbox_log_broker::Cleanup::Compact,
        ..TopicOptions::default()
    };
    let created = rig.log.create_topic("orders.placed", options).await;
    created.expect("created");
    let messages = vec![
        message(1, Some("a"), "x"),
        message(2, None, "y"),
        message(3, Some("b"), "z"),
    ];
    let answer = rig.broker.publish(&batch(1, messages)).await;
    let words: Vec<_> = answer.outcomes.iter().map(word).collect();
    assert_eq!(words, ["sent", "dead", "sent"], "{answer:?}");
    assert_eq!(everything(&rig.source).await.len(), 2);
}

#[tokio::test]
async fn a_message_larger_than_its_topic_takes_fails_alone_and_holds_its_key() {
    let rig = rig();
    limit_batches(&rig, "orders.placed", 2_000).await;
    let (small, large) = ("x".to_owned(), "x".repeat(5_000));
    let messages = vec![
        message(1, Some("a"), &small),
        message(2, Some("a"), &large),
        message(3, Some("a"), &small),
        message(4, Some("b"), &small),
        message(5, None, &small),
    ];
    let outcomes = rig.broker.publish(&batch(1, messages)).await.into_result();
    let outcomes = outcomes.expect("no outage");
    let words: Vec<_> = outcomes.iter().map(word).collect();
    assert_eq!(words, ["sent", "dead", "untried", "sent", "sent"]);
    assert_eq!(everything(&rig.source).await.len(), 3);
}

#[tokio::test]
async fn tombstones_and_binary_keys_are_stored_as_in_kafka() {
    let rig = rig();
    let marked = |seq, payload, own: outbox_core::Message| Pending {
        headers: Some(Arc::new(own.headers)),
        ..message(seq, own.key.as_deref(), payload)
    };
    let tombstone = || outbox_core::Message::tombstone("t", "k");
    let sent = vec![
        marked(1, "", tombstone().binary_key(b"abc")),
        message(2, Some("abc"), ""),
        marked(3, "1", tombstone()),
    ];
    let answer = rig.broker.publish(&batch(1, sent)).await;
    let words: Vec<_> = answer.outcomes.iter().map(word).collect();
    assert_eq!(words, ["sent", "sent", "dead"]);
    let records = everything(&rig.source).await;
    let [deleted, empty] = &records[..] else {
        panic!("{records:?}");
    };
    assert!(deleted.is_tombstone() && !empty.is_tombstone());
    assert_eq!(
        (&deleted.key, &deleted.partition),
        (&empty.key, &empty.partition)
    );
}
