//! The contract of `Source`, held by the bundled log in this process and over the network alike.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use flate2::Compression;
use flate2::write::GzEncoder;
use outbox_broker::{Broker as Server, BrokerOptions};
use outbox_broker_adapters::{LogSource, connect, source};
use outbox_core::{Batch, Fence, Pending, Source, TopicPartition};
use outbox_log_broker::batch::{BatchEncoder, HeaderBlock, RecordFields};
use outbox_log_broker::{Append, Log, LogOptions, Producer, Slice};
use tokio::time::timeout;
use uuid::Uuid;

const TOPIC: &str = "orders.placed";
const PARTITIONS: u32 = 6;
/// Two of them are more than one response holds for a partition, and all of them more than one
/// response.
const LARGE: usize = 800_000;

async fn served() -> (tempfile::TempDir, Server) {
    let dir = tempfile::tempdir().expect("a folder");
    let log = LogOptions::new(dir.path().join("log"));
    let server = Server::start(BrokerOptions::new(log, ([127, 0, 0, 1], 0).into())).await;
    (dir, server.expect("it starts"))
}

/// Large messages in every partition.
async fn publish(url: &str) {
    let message = |seq| Pending {
        seq,
        id: Uuid::now_v7(),
        topic: TOPIC.into(),
        key: Some(format!("k{seq}").into()),
        payload: vec![b'x'; LARGE].into(),
        content_type: "text/plain".into(),
        headers: None,
        created_at: Utc::now(),
        deliver_after: None,
        expires_at: None,
        late: false,
        attempts: 0,
        redelivery: 0,
        unreadable: None,
    };
    let broker = connect(url).await.expect("a broker");
    for seq in 1..=30 {
        let batch = Batch {
            fence: Fence {
                incarnation: "system-1".into(),
                destination: "orders".into(),
                epoch: 1,
            },
            messages: vec![message(seq)],
            ordered: true,
            patience: Duration::from_secs(1),
            last_seq: None,
        };
        broker
            .publish(&batch)
            .await
            .into_result()
            .expect("published");
    }
}

/// A transaction with a record in each partition, which leaves a marker behind it.
async fn transaction(log: &Log, sequence: i32, commits: bool) {
    let id = format!("shop-{sequence}");
    let producer = log.init_producer(Some(&id), 60_000, None).await;
    let producer = producer.expect("an id");
    let partitions: Vec<(Arc<str>, u32)> = (0..PARTITIONS).map(|n| (TOPIC.into(), n)).collect();
    let added = log.transaction_add_partitions(&id, producer, &partitions);
    added.await.expect("added");
    for (_, partition) in partitions {
        append(log, partition, transactional(producer)).await;
    }
    let ended = log.transaction_end(&id, producer, commits).await;
    ended.expect("ended");
}

async fn append(log: &Log, partition: u32, buffer: Vec<u8>) {
    let slices = vec![Slice {
        topic: TOPIC.into(),
        partition,
        bytes: buffer.len(),
    }];
    let append = Append {
        buffer,
        slices,
        ..Append::default()
    };
    log.append(append).await.expect("appended");
}

fn transactional(producer: Producer) -> Vec<u8> {
    let mut batch = plain(&["in a transaction"]);
    batch[43..51].copy_from_slice(&producer.id.to_be_bytes());
    batch[51..53].copy_from_slice(&producer.epoch.to_be_bytes());
    batch[53..57].copy_from_slice(&0_i32.to_be_bytes());
    sealed(batch, 0x10)
}

/// As other producers than the outbox may send them.
fn compressed(values: &[&str]) -> Vec<u8> {
    let mut batch = plain(values);
    let mut packed = GzEncoder::new(Vec::new(), Compression::default());
    packed.write_all(&batch[61..]).expect("packed");
    batch.truncate(61);
    batch.extend(packed.finish().expect("packed"));
    sealed(batch, 1)
}

fn plain(values: &[&str]) -> Vec<u8> {
    let (mut batch, headers) = (Vec::new(), HeaderBlock::default());
    let mut encoder = BatchEncoder::begin(&mut batch);
    for value in values {
        encoder.record(&RecordFields {
            timestamp: 1,
            key: None,
            value: Some(value.as_bytes()),
            shared: &headers,
            own: &headers,
        });
    }
    encoder.finish();
    batch
}

/// Sets the attributes, the length and the checksum of a batch.
fn sealed(mut batch: Vec<u8>, attributes: i16) -> Vec<u8> {
    let length = batch.len() as i32 - 12;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[21..23].copy_from_slice(&attributes.to_be_bytes());
    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

/// Reads everything in turns, as a consumer does, and checks each response. Where each partition
/// ended, and how many records it had.
async fn read(source: &dyn Source) -> BTreeMap<TopicPartition, (i64, usize)> {
    let all = ["*".parse().expect("a pattern")];
    let partitions = source.partitions(&all).await.expect("partitions");
    let mut read: BTreeMap<_, _> = partitions.into_iter().map(|of| (of, (0, 0))).collect();
    let mut open: Vec<TopicPartition> = read.keys().cloned().collect();
    while !open.is_empty() {
        for of in std::mem::take(&mut open) {
            let (offset, records) = read[&of];
            let stretch = source.fetch(&of, offset, 1_000_000).await.expect("reads");
            let offsets: Vec<i64> = stretch.records.iter().map(|r| r.offset).collect();
            let within = offset..stretch.next;
            assert!(offsets.is_sorted() && offsets.iter().all(|o| within.contains(o)));
            read.insert(of.clone(), (stretch.next, records + offsets.len()));
            if !stretch.ended {
                open.push(of);
            }
        }
    }
    read
}

#[tokio::test]
async fn every_record_is_given_and_the_last_offset_is_behind_the_ends_of_transactions() {
    let (_dir, server) = served().await;
    let url = format!("log://{}?partitions={PARTITIONS}", server.local_addr());
    publish(&url).await;
    let log = server.log();
    append(log, 0, compressed(&["one", "two", "three"])).await;
    for (sequence, commits) in [true, false, true, false].into_iter().enumerate() {
        transaction(log, sequence as i32, commits).await;
    }
    let ends = (0..PARTITIONS).map(|n| log.offsets(TOPIC, n).expect("there").1);
    let ends: Vec<i64> = ends.collect();

    let here = read(&LogSource::new(log.clone())).await;
    let remote = source(&url, "billing").await.expect("a source");
    let remote = timeout(Duration::from_secs(30), read(&*remote)).await;
    assert_eq!(remote.expect("all of it"), here);
    let read: Vec<i64> = here.values().map(|(next, _)| *next).collect();
    assert_eq!(read, ends, "what is not for consumers is passed");
    let records: usize = here.values().map(|(_, records)| records).sum();
    assert_eq!(records, 30 + 3 + 2 * PARTITIONS as usize);
}

#[tokio::test]
async fn seek_skips_only_history_in_a_directory_and_over_the_network() {
    use outbox_broker_kit::conformance::looking::expect_seek_to_skip_only_history;
    let (dir, server) = served().await;
    let here = format!("log:{}", dir.path().join("other").display());
    for url in [here, format!("log://{}", server.local_addr())] {
        let (adapter, address) = (&outbox_broker_adapters::log::ADAPTER, url.parse());
        expect_seek_to_skip_only_history(adapter, &address.expect("an address"), TOPIC).await;
    }
}
