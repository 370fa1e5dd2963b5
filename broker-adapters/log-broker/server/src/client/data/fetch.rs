//! Reading: offsets and records.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use super::Client;
use super::topics::topic_name;
use crate::client::{ClientError, PartitionOffsets};
use crate::codec::ErrorCode;
use crate::codec::messages::fetch_request::{FetchPartition, FetchTopic};
use crate::codec::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::codec::messages::{BrokerId, FetchRequest, ListOffsetsRequest};

/// The first version with topic ids. Fetching by name would continue a recreated topic at an offset
/// from the deleted one.
const FETCH_VERSION: i16 = 13;
/// The last version that identifies topics by name. Brokers of release 3d6b46d serve no later one.
const BY_NAME_VERSION: i16 = 12;
const OFFSETS_VERSION: i16 = 7;
/// The `replica_id` of a consumer, as opposed to a follower.
const CONSUMER: BrokerId = BrokerId(-1);
/// Records of committed transactions only.
const READ_COMMITTED: i8 = 1;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

/// The fetch parameters of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchWish {
    /// The topic.
    pub topic: Arc<str>,
    /// The topic id, which identifies the topic in the request.
    pub topic_id: Uuid,
    /// The partition.
    pub partition: u32,
    /// The offset to start at.
    pub offset: i64,
    /// The approximate byte limit. At least one batch is returned, if there is one.
    pub bytes_max: usize,
}

/// The fetch result of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedRange {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: u32,
    /// Whole record batches; the first may begin before the offset asked for.
    pub batches: Bytes,
    /// (producer id, first offset) of aborted transactions with records among the batches.
    pub aborted: Vec<(i64, i64)>,
    /// The last stable offset at the time of the response, or negative if the broker omitted it. A
    /// partition can have records but return none, when others have filled the response.
    pub end: i64,
    /// Kafka's error code, 0 for none.
    pub code: i16,
}

impl Client {
    /// Fetches committed records from several partitions. If none has any, the broker waits for up
    /// to `wait`. Partitions are served in order, so an empty result does not imply the end of a
    /// partition: see [`FetchedRange::end`].
    ///
    /// # Errors
    /// [`ClientError`]. Per-partition errors are in [`FetchedRange::code`].
    pub async fn fetch(
        &self,
        wishes: &[FetchWish],
        bytes_max: usize,
        wait: Duration,
    ) -> Result<Vec<FetchedRange>, ClientError> {
        let by_id = self.serves::<FetchRequest>(FETCH_VERSION).await?;
        let request = FetchRequest::default()
            .with_replica_id(CONSUMER)
            .with_max_wait_ms(i32::try_from(wait.as_millis()).unwrap_or(i32::MAX))
            .with_min_bytes(1)
            .with_max_bytes(i32::try_from(bytes_max).unwrap_or(i32::MAX))
            .with_isolation_level(READ_COMMITTED)
            .with_session_epoch(-1)
            .with_topics(topics(wishes, by_id));
        let version = if by_id {
            FETCH_VERSION
        } else {
            BY_NAME_VERSION
        };
        let answer = self.call(version, &request, wait).await?;
        ClientError::check("fetch", answer.error_code, None)?;
        let mut ranges = Vec::with_capacity(wishes.len());
        let names: HashMap<Uuid, &Arc<str>> =
            wishes.iter().map(|w| (w.topic_id, &w.topic)).collect();
        for topic in answer.responses {
            let name = match names.get(&topic.topic_id) {
                _ if !by_id => topic.topic.0.as_str().into(),
                Some(&name) => name.clone(),
                None => continue,
            };
            for partition in topic.partitions {
                let aborted = partition.aborted_transactions.unwrap_or_default();
                ranges.push(FetchedRange {
                    topic: name.clone(),
                    partition: partition.partition_index as u32,
                    batches: partition.records.unwrap_or_default(),
                    aborted: aborted
                        .iter()
                        .map(|a| (a.producer_id.0, a.first_offset))
                        .collect(),
                    end: partition.last_stable_offset,
                    code: partition.error_code,
                });
            }
        }
        Ok(ranges)
    }

    /// First and end offset of a partition; `None` when there is no such partition.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn offsets(
        &self,
        topic: &str,
        partition: u32,
    ) -> Result<Option<PartitionOffsets>, ClientError> {
        let Some(first) = self.offset_at(topic, partition, EARLIEST).await? else {
            return Ok(None);
        };
        let end = self.offset_at(topic, partition, LATEST).await?;
        Ok(end.map(|end| PartitionOffsets { first, end }))
    }

    /// Returns the first offset whose timestamp is at least `time_ms`, if the partition has one.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn offset_at_time(
        &self,
        topic: &str,
        partition: u32,
        time_ms: i64,
    ) -> Result<Option<i64>, ClientError> {
        let found = self.offset_at(topic, partition, time_ms.max(0)).await?;
        Ok(found.filter(|offset| *offset >= 0))
    }

    async fn offset_at(
        &self,
        topic: &str,
        partition: u32,
        timestamp: i64,
    ) -> Result<Option<i64>, ClientError> {
        let wanted = ListOffsetsPartition::default()
            .with_partition_index(partition as i32)
            .with_timestamp(timestamp);
        let wanted = ListOffsetsTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![wanted]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(CONSUMER)
            .with_topics(vec![wanted]);
        let answer = self.call(OFFSETS_VERSION, &request, Duration::ZERO).await?;
        let what = format!("look up the offsets of {topic:?} partition {partition}");
        let found = answer.topics.iter().flat_map(|t| &t.partitions).next();
        let found =
            found.ok_or_else(|| self.protocol_error(&format!("{what}: the response is empty")))?;
        if found.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            return Ok(None);
        }
        ClientError::check(&what, found.error_code, None)?;
        Ok(Some(found.offset))
    }
}

fn topics(wishes: &[FetchWish], by_id: bool) -> Vec<FetchTopic> {
    let same = wishes.chunk_by(|a, b| a.topic_id == b.topic_id);
    same.map(|wishes| {
        let partitions = wishes.iter().map(|wish| {
            FetchPartition::default()
                .with_partition(wish.partition as i32)
                .with_fetch_offset(wish.offset)
                .with_partition_max_bytes(i32::try_from(wish.bytes_max).unwrap_or(i32::MAX))
        });
        let topic = FetchTopic::default().with_partitions(partitions.collect());
        match by_id {
            true => topic.with_topic_id(wishes[0].topic_id),
            false => topic.with_topic(topic_name(&wishes[0].topic)),
        }
    })
    .collect()
}
