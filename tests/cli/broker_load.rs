//! Clients of which each is harmless: producers that name hundreds of partitions in each request
//! and send several requests ahead, as they do by default, and idle connections.

use std::collections::VecDeque;
use std::io;
use std::net::TcpStream;

use bytes::Bytes;
use outbox_log_broker::batch::{BatchEncoder, HeaderBlock, RecordFields};
use proto_kafka::messages::ProduceRequest;
use proto_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use tokio::task::JoinSet;

use crate::broker::{Served, get, logged};
use crate::broker_kills::wire::{Wire, topic_name};
use crate::harness::{Place, wait_for};

const TOPIC: &str = "wide";
/// More than a task of the runtime may do in one turn.
const PARTITIONS: i32 = 300;
const PRODUCERS: usize = 4;
const REQUESTS: usize = 100;
/// Requests that a client sends without waiting: the default of most.
const AHEAD: usize = 5;
const VERSION: i16 = 9;

fn batch() -> Bytes {
    let (none, mut buffer) = (HeaderBlock::default(), Vec::new());
    let mut encoder = BatchEncoder::begin(&mut buffer);
    encoder.record(&RecordFields {
        timestamp: 1_700_000_000_000,
        key: None,
        value: Some(&[b'x'; 200]),
        shared: &none,
        own: &none,
    });
    encoder.finish();
    buffer.into()
}

fn request() -> ProduceRequest {
    let batch = batch();
    let partitions = (0..PARTITIONS).map(|index| {
        PartitionProduceData::default()
            .with_index(index)
            .with_records(Some(batch.clone()))
    });
    let topic = TopicProduceData::default()
        .with_name(topic_name(TOPIC))
        .with_partition_data(partitions.collect());
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(60_000)
        .with_topic_data(vec![topic])
}

/// Returns how many batches were acknowledged.
async fn produce(addr: String) -> io::Result<usize> {
    let (mut wire, request) = (Wire::connect(&addr).await?, request());
    let (mut sent, mut stored) = (VecDeque::new(), 0);
    for n in 0..REQUESTS + AHEAD {
        if n < REQUESTS {
            sent.push_back(wire.send(VERSION, &request).await?);
        }
        if n >= AHEAD
            && let Some(id) = sent.pop_front()
        {
            let answer = wire.receive::<ProduceRequest>(VERSION, id).await?;
            let partitions = answer.responses.iter().flat_map(|t| &t.partition_responses);
            stored += partitions.filter(|p| p.error_code == 0).count();
        }
    }
    Ok(stored)
}

#[test]
fn producers_of_hundreds_of_partitions_are_served_and_no_thread_stalls() {
    let place = Place::new();
    let served = Served::start(&place, &["--http-listen", "127.0.0.1:0"]);
    let http = logged(&place, "serving /livez, /readyz and /metrics addr=");
    let partitions = PARTITIONS.to_string();
    let create = ["topic", "create", TOPIC, "--partitions", &partitions];
    served.run(&create).ended_with(0);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let stored = runtime.block_on(async {
        let mut producers = JoinSet::new();
        for _ in 0..PRODUCERS {
            producers.spawn(produce(served.addr.clone()));
        }
        producers.join_all().await
    });
    for stored in stored {
        assert_eq!(stored.expect("served"), REQUESTS * PARTITIONS as usize);
    }
    let metrics = get(&http, "/metrics");
    assert!(
        metrics.contains("\noutbox_runtime_stalls_total 0\n"),
        "{metrics}"
    );
    served.terminate().ended_with(0);
}

/// Files that the broker may open, which is little, and connections that would take them all.
const FILES: usize = 512;
const SILENT: usize = 600;

#[test]
fn silent_connections_take_no_file_from_the_log() {
    let place = Place::new();
    let served = Served::start_with_files(&place, FILES, &["--http-listen", "127.0.0.1:0"]);
    let http = logged(&place, "serving /livez, /readyz and /metrics addr=");
    let partitions = PARTITIONS.to_string();
    let create = ["topic", "create", TOPIC, "--partitions", &partitions];
    served.run(&create).ended_with(0);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let silent = runtime.block_on(async {
        let mut wire = Wire::connect(&served.addr).await.expect("connected");
        // A connection that has sent a request keeps its slot.
        let nothing = ProduceRequest::default().with_acks(-1);
        wire.call(VERSION, &nothing).await.expect("served");
        let connect = |_| TcpStream::connect(&served.addr).expect("it listens");
        let mut silent: Vec<TcpStream> = (0..SILENT).map(connect).collect();
        let connect = |_| TcpStream::connect(&http).expect("it listens");
        silent.extend((0..SILENT / 2).map(connect));
        // The first record of each partition needs a file.
        let answer = wire.call(VERSION, &request()).await.expect("served");
        let partitions = answer.responses.iter().flat_map(|t| &t.partition_responses);
        for partition in partitions {
            assert_eq!(partition.error_code, 0, "{partition:?}");
        }
        silent
    });
    drop(silent);
    wait_for("a place for others", || {
        let listed = served.run(&["topic", "list"]);
        (listed.code == Some(0)).then_some(())
    });
    let ready = get(&http, "/readyz");
    assert!(ready.starts_with("HTTP/1.1 200"), "{ready}");
    served.terminate().ended_with(0);
}
