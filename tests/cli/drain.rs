//! A group's backlog goes to a wider topic and is read there, whatever is killed on the way.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use outbox_broker::client::ClientOptions;
use outbox_broker_adapters::RemoteLogSource;
use outbox_core::{Source, TopicPattern};
use outbox_log_broker::batch::{BatchEncoder, HeaderBlock, RecordFields};
use outbox_log_broker::{Append, Log, LogOptions, OffsetCommit, Slice, TopicOptions};
use tokio::time::timeout;

use crate::broker::Served;
use crate::harness::{Place, wait_for};
use crate::log::in_runtime;

const NARROW: &str = "orders";
const WIDE: &str = "orders.wide";
const PARTITIONS: u32 = 2;
const RECORDS: u32 = 4_000;
const KEYS: u32 = 50;
/// Large enough that moving the records takes several batches.
const BODY: usize = 8 * 1024;
/// Offsets of each partition that the group had read before.
const READ: i64 = 300;

/// The command that moves what `group` has not read.
fn drain<'a>(group: &'a str, to_topic: &'a str) -> [&'a str; 9] {
    [
        "group",
        "drain",
        group,
        "--topic",
        NARROW,
        "--to-topic",
        to_topic,
        "--partitions",
        "16",
    ]
}

/// Record `n` of its key is stored after all earlier ones.
fn fill(place: &Place) {
    let log = Log::open(LogOptions::new(place.path().join("outbox-data/log"))).expect("opens");
    let options = TopicOptions {
        partitions: PARTITIONS,
        ..TopicOptions::default()
    };
    in_runtime(log.create_topic(NARROW, options)).expect("created");
    for begin in (0..RECORDS).step_by(200) {
        for partition in 0..PARTITIONS {
            let own = (begin..begin + 200).filter(|n| n % KEYS % PARTITIONS == partition);
            append(&log, partition, own);
        }
    }
    let read = [0, 1].map(|partition| OffsetCommit::new(NARROW.into(), partition, READ));
    in_runtime(log.commit("billing", &read)).expect("committed");
}

fn append(log: &Arc<Log>, partition: u32, numbers: impl Iterator<Item = u32>) {
    let (mut append, none) = (Append::default(), HeaderBlock::default());
    let mut encoder = BatchEncoder::begin(&mut append.buffer);
    for n in numbers {
        let mut value = format!("{n} ").into_bytes();
        value.resize(BODY, b'.');
        encoder.record(&RecordFields {
            timestamp: chrono::Utc::now().timestamp_millis(),
            key: Some(format!("customer-{}", n % KEYS).as_bytes()),
            value: Some(&value),
            shared: &none,
            own: &none,
        });
    }
    let bytes = encoder.finish().bytes;
    append.slices.push(Slice {
        topic: NARROW.into(),
        partition,
        bytes,
    });
    in_runtime(log.append(append)).expect("appended");
}

/// What the group has read, by key.
type Ledger = BTreeMap<Vec<u8>, Vec<u32>>;

/// Reads as a member of the group until `enough` records are there, and commits them.
async fn read(
    served: &Served<'_>,
    topic: &str,
    enough: usize,
    ledger: &mut Ledger,
) -> BTreeSet<uuid::Uuid> {
    let source = RemoteLogSource::new(ClientOptions::new(&served.addr), "billing");
    let topic: TopicPattern = topic.parse().expect("a topic");
    let (mut count, mut ids) = (0, BTreeSet::new());
    while count < enough {
        for partition in source
            .partitions(std::slice::from_ref(&topic))
            .await
            .expect("its own")
        {
            let from = source
                .committed("billing", &partition)
                .await
                .expect("known");
            let stretch = source.fetch(&partition, from, 1 << 20).await.expect("read");
            for record in &stretch.records {
                let text = String::from_utf8_lossy(&record.payload);
                let n = text.split(' ').next().and_then(|n| n.parse().ok());
                let key = record.key.clone().unwrap_or_default().to_vec();
                ledger.entry(key).or_default().push(n.expect("a number"));
                ids.extend(record.id);
            }
            count += stretch.records.len();
            let next = [(partition, stretch.next)];
            source.commit("billing", &next).await.expect("committed");
        }
        // After an empty fetch, wait briefly and fetch again.
        let _ = timeout(Duration::from_millis(100), source.changed()).await;
    }
    source.close().await;
    ids
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_goes_to_a_wider_topic_once_and_in_order_whatever_is_killed() {
    let place = Place::new();
    tokio::task::block_in_place(|| fill(&place));
    let served = Served::start(&place, &[]);
    let command = [
        &drain("billing", WIDE)[..],
        &["--json", "--broker", &served.addr],
    ]
    .concat();
    for _ in 0..2 {
        let before = committed(&served);
        let killed = place.start(&command);
        wait_for("some records to be moved", || {
            (committed(&served) > before).then_some(())
        });
        killed.kill();
    }
    // The rest is in the wide topic: from the narrow one alone it would look as if all were read.
    served
        .run(&drain("billing", "other"))
        .ended_with(7)
        .complained("drain into orders.wide");
    let last = place.start(&command);
    let expected = RECORDS as usize - 2 * READ as usize;
    let mut ledger = Ledger::new();
    let ids = read(&served, WIDE, expected, &mut ledger).await;
    let ended = last.output();
    let said = ended.ended_with(0).json();
    assert_eq!(said["over"], true, "{said}");
    assert_eq!(moved(&served), expected as i64, "each is there once");
    assert_eq!(ids.len(), expected, "each has an id of its own");
    let all: usize = ledger.values().map(Vec::len).sum();
    assert_eq!((all, ledger.len()), (expected, KEYS as usize));
    for (key, numbers) in &ledger {
        assert!(numbers.is_sorted_by(|a, b| a < b), "{key:?}: {numbers:?}");
    }
    // The consumers continue in the narrow topic, where nothing is left for them.
    let group = served.run(&["group", "describe", "billing"]).json();
    let offsets = group["offsets"].as_array().expect("offsets");
    assert!(offsets.iter().all(|offset| offset["lag"] == 0), "{group}");
}

/// How far the group is in the narrow topic.
fn committed(served: &Served<'_>) -> i64 {
    let group = served.run(&["group", "describe", "billing"]).json();
    let offsets = group["offsets"].as_array().expect("offsets").iter();
    let narrow = offsets.filter(|offset| offset["topic"] == NARROW);
    narrow
        .filter_map(|offset| offset["committed"].as_i64())
        .sum()
}

/// Records in the wide topic.
fn moved(served: &Served<'_>) -> i64 {
    let topic = served.run(&["topic", "describe", WIDE]);
    if topic.code != Some(0) {
        return 0;
    }
    let topic = topic.json();
    let partitions = topic["partitions"].as_array().expect("partitions").iter();
    partitions
        .filter_map(|partition| partition["end"].as_i64())
        .sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_consumers_still_read_is_not_drained() {
    let place = Place::new();
    tokio::task::block_in_place(|| fill(&place));
    let served = Served::start(&place, &[]);
    let source = RemoteLogSource::new(ClientOptions::new(&served.addr), "billing");
    let topics = [NARROW.parse().expect("a topic")];
    source.partitions(&topics).await.expect("its own");
    let refused = served.run(&drain("billing", WIDE));
    refused
        .ended_with(7)
        .complained("switch all its consumers to orders.wide");
    source.close().await;
    let itself = served.run(&drain("billing", NARROW));
    itself.ended_with(7).complained("into itself");
    let mistyped = served.run(&drain("biling", WIDE));
    mistyped.ended_with(8);
}
