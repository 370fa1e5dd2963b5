//! ListOffsets: first, last, and by time.

use outbox_log_broker::TopicOptions;
use proto_kafka::messages::ListOffsetsRequest;
use proto_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use proto_kafka::messages::list_offsets_response::ListOffsetsPartitionResponse;

use crate::rig::{Client, Rig, TOPIC, altered, batch_at, batch_of, in_zstd, topic_name};

/// The position of the maximum timestamp in a batch header.
const MAX_TIMESTAMP_AT: usize = 35;

pub async fn list(
    client: &mut Client,
    version: i16,
    timestamp: i64,
) -> ListOffsetsPartitionResponse {
    let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
    let request = ListOffsetsRequest::default().with_topics(vec![
        ListOffsetsTopic::default()
            .with_name(topic_name(TOPIC))
            .with_partitions(vec![partition]),
    ]);
    let mut answer = client.call(version, &request).await;
    answer.topics.remove(0).partitions.remove(0)
}

#[tokio::test]
async fn first_last_and_by_time_in_every_version() {
    let rig = Rig::with_topic(1).await;
    let mut client = rig.connect().await;
    client.produce(0, batch_at(1000, &["a", "b"])).await;
    client.produce(0, batch_at(2000, &["c"])).await;
    for version in 1..=7 {
        for (timestamp, offset, time) in [
            (-1, 3, -1),
            (-2, 0, -1),
            (0, 0, 1000),
            (1000, 0, 1000),
            (1001, 2, 2000),
            (2001, -1, -1),
        ] {
            let found = list(&mut client, version, timestamp).await;
            assert_eq!(found.error_code, 0);
            let found = (found.offset, found.timestamp);
            assert_eq!(found, (offset, time), "version {version} at {timestamp}");
        }
    }
}

#[tokio::test]
async fn the_record_with_the_latest_time_is_found_from_version_7_on() {
    let rig = Rig::with_topic(1).await;
    let mut client = rig.connect().await;
    let nothing = list(&mut client, 7, -3).await;
    assert_eq!((nothing.error_code, nothing.offset), (0, -1));
    for timestamp in [1000, 5000, 3000] {
        client.produce(0, batch_at(timestamp, &["x"])).await;
    }
    let found = list(&mut client, 7, -3).await;
    assert_eq!((found.offset, found.timestamp), (1, 5000));
}

#[tokio::test]
async fn the_latest_of_what_is_left_is_found_wherever_records_were_deleted() {
    let batches = [[100, 900, 800], [200, 700, 300], [250, 600, 10]];
    let (times, value) = (batches.concat(), "x".repeat(400));
    // One segment, one for each batch, and two.
    for segment_bytes in [1 << 20, 1_024, 3_000] {
        let rig = Rig::start().await;
        let log = rig.broker.log();
        let options = TopicOptions {
            segment_bytes,
            ..TopicOptions::default()
        };
        log.create_topic(TOPIC, options).await.expect("created");
        let mut client = rig.connect().await;
        for batch in batches {
            client
                .produce(0, batch_of(&batch.map(|time| (time, &*value))))
                .await;
        }
        for first in 0..=times.len() {
            log.trim(TOPIC, 0, first as i64).await.expect("deleted");
            let left = (0..).zip(times.iter().copied()).skip(first);
            let due = left.max_by_key(|(_, time)| *time).unwrap_or((-1, -1));
            let found = list(&mut client, 7, -3).await;
            let found = (found.offset, found.timestamp);
            assert_eq!(found, due, "from {first} on, segments of {segment_bytes}");
        }
    }
}

#[tokio::test]
async fn timestamp_lookups_use_record_timestamps_regardless_of_header_and_compression() {
    let plain = batch_of(&[(1000, "a"), (3000, "b"), (2000, "c")]);
    for batch in [in_zstd(&plain), plain] {
        for said in [3000, -1, 1000, i64::MAX] {
            let rig = Rig::with_topic(1).await;
            let mut client = rig.connect().await;
            let sent = altered(&batch, MAX_TIMESTAMP_AT, &said.to_be_bytes());
            assert_eq!(client.produce(0, sent).await.error_code, 0);
            for (timestamp, found) in [(1001, (1, 3000)), (-3, (1, 3000)), (3001, (-1, -1))] {
                let told = list(&mut client, 7, timestamp).await;
                assert_eq!(
                    (told.offset, told.timestamp),
                    found,
                    "{said} at {timestamp}"
                );
            }
            let stored = client.fetch(0, 0).await.records.expect("records");
            assert_eq!(stored[17..], batch[17..], "{said}");
        }
    }
}

#[tokio::test]
async fn a_batch_whose_latest_time_was_damaged_on_its_way_is_refused_and_not_corrected() {
    const CORRUPT_MESSAGE: i16 = 2;
    let rig = Rig::with_topic(1).await;
    let mut damaged = batch_at(1000, &["a"]).to_vec();
    damaged[MAX_TIMESTAMP_AT + 7] ^= 1;
    let answer = rig.connect().await.produce(0, damaged.into()).await;
    assert_eq!(answer.error_code, CORRUPT_MESSAGE);
}

#[tokio::test]
async fn a_partition_that_is_not_there_is_an_error() {
    let rig = Rig::start().await;
    let mut client = rig.connect().await;
    assert_eq!(list(&mut client, 5, -1).await.error_code, 3);
}
