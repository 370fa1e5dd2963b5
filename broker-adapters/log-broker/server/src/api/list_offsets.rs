//! ListOffsets: finds the earliest offset, the latest, or the one at a timestamp.

use outbox_log_broker::OffsetAtTime;

use super::Call;
use super::dedup::Once;
use super::error::fetch_error;
use super::fetch::READ_COMMITTED;
use crate::codec::ErrorCode;
use crate::codec::messages::list_offsets_request::ListOffsetsPartition;
use crate::codec::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use crate::codec::messages::{ListOffsetsRequest, ListOffsetsResponse};
use crate::security::{Operation, Resource};

/// Requests the offset after the last record.
const LATEST: i64 = -1;
/// Requests the log start offset.
const EARLIEST: i64 = -2;
/// Requests the record with the highest timestamp, from version 7.
const MAX_TIMESTAMP: i64 = -3;
/// No such record.
const NOTHING: (i64, i64) = (-1, -1);

pub(super) async fn handle(call: &Call<'_>, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let committed = request.isolation_level == READ_COMMITTED;
    let (mut once, mut topics) = (Once::default(), Vec::new());
    for mut topic in request.topics {
        if !once.keep(&topic.name, &mut topic.partitions, |p| p.partition_index) {
            continue;
        }
        let allowed = call.authorize(Operation::Describe, Resource::Topic(&topic.name));
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for wanted in &topic.partitions {
            let find = || partition(call, &topic.name, wanted, committed);
            partitions.push(match wanted.timestamp {
                _ if !allowed => failed(wanted, ErrorCode::TopicAuthorizationFailed),
                LATEST | EARLIEST => find(),
                // A timestamp lookup reads and decompresses batches.
                _ => call.search(find).await,
            });
            // Yield regularly, because the request holds no CPU turn after a search.
            tokio::task::coop::consume_budget().await;
        }
        topics.push(
            ListOffsetsTopicResponse::default()
                .with_partitions(partitions)
                .with_name(topic.name),
        );
    }
    ListOffsetsResponse::default().with_topics(topics)
}

fn partition(
    call: &Call<'_>,
    topic: &str,
    wanted: &ListOffsetsPartition,
    committed: bool,
) -> ListOffsetsPartitionResponse {
    if wanted.current_leader_epoch > 0 {
        return failed(wanted, ErrorCode::UnknownLeaderEpoch);
    }
    let log = &call.shared.log;
    let index = wanted.partition_index as u32;
    let found = log.offsets(topic, index).and_then(|(first, end)| {
        // A `read_committed` consumer sees nothing beyond the last stable offset.
        let end = match committed {
            true => log.last_stable_offset(topic, index)?,
            false => end,
        };
        let seen = |found: Option<OffsetAtTime>| {
            let found = found.filter(|found| found.offset < end);
            found.map_or(NOTHING, |found| (found.offset, found.timestamp))
        };
        Ok(match wanted.timestamp {
            LATEST => (end, -1),
            EARLIEST => (first, -1),
            MAX_TIMESTAMP if call.version >= 7 => seen(log.offset_of_latest(topic, index)?),
            timestamp => seen(log.offset_at_time(topic, index, timestamp)?),
        })
    });
    match found {
        Ok((offset, timestamp)) => ListOffsetsPartitionResponse::default()
            .with_partition_index(wanted.partition_index)
            .with_offset(offset)
            .with_timestamp(timestamp)
            .with_leader_epoch(if call.version >= 4 { 0 } else { -1 }),
        Err(error) => failed(wanted, fetch_error(&error)),
    }
}

fn failed(wanted: &ListOffsetsPartition, error: ErrorCode) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse::default()
        .with_partition_index(wanted.partition_index)
        .with_error_code(error.code())
        .with_offset(-1)
        .with_timestamp(-1)
}
