//! Produce: the only request that starts before earlier requests have their responses.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use outbox_log_broker::batch::BatchHeader;
use outbox_log_broker::limits::TOPIC_BYTES_MAX;
use outbox_log_broker::{Append, Slice};

use super::error::{Refusal, append_error, append_text, batch_error};
use super::records::RequestRecords;
use super::{Call, publish};
use crate::blocking::block_in_place_if;
use crate::codec::{ErrorCode, PartitionOutcome, PartitionRecords, ProduceRequest};
use crate::limits::BYTES_AT_ONCE_MAX;
use crate::pipeline::InFlight;
use crate::security::{Operation, Resource};

/// The first supported version. Earlier ones use unsupported record formats.
const SERVED_FROM: i16 = 3;
/// The first version that allows zstd.
const ZSTD_FROM: i16 = 7;

const COMPRESSION_MASK: i16 = 0x07;
const ZSTD: i16 = 4;

/// Validates a request and starts one append per partition, so that partitions fail independently.
/// Waits for capacity in the log, but not for the disk sync.
pub(crate) async fn start(call: &Call<'_>, request: ProduceRequest) -> InFlight {
    let (head, version) = (call.head, call.version);
    if let Some((publication, layout)) = request.publication {
        let (acks, partitions) = (request.acks, request.partitions);
        return publish::start(call, acks, partitions, publication, layout).await;
    }
    let mut started = InFlight {
        correlation_id: head.correlation_id,
        version,
        answered: request.acks != 0,
        bytes: 0,
        throttle_ms: 0,
        since: Instant::now(),
        outcomes: Vec::with_capacity(request.partitions.len()),
        submitted: VecDeque::with_capacity(request.partitions.len()),
        publishing: None,
    };
    let refusal = refused(version, request.acks);
    let (mut topics, mut records) = (Topics::default(), RequestRecords::default());
    for partition in request.partitions {
        // Rejected partitions never await, so thousands of them would starve other tasks.
        tokio::task::coop::consume_budget().await;
        let mut outcome = outcome(&partition);
        let checked = match &refusal {
            Some(refusal) => Err(refusal.clone()),
            None => check(call, &mut topics, &partition),
        };
        let checked = match checked {
            Ok(()) => records.check(call, &partition, &mut outcome).await,
            Err(refusal) => Err(refusal),
        };
        let submitted = match checked {
            Ok(max_timestamp) => submit(call, &partition, max_timestamp).await,
            Err(refusal) => Err(refusal),
        };
        match submitted {
            Ok(submitted) => {
                started.bytes += partition.records.len();
                let index = started.outcomes.len();
                started.submitted.push_back((index, submitted));
            }
            Err((code, text)) => {
                outcome.error_code = code.code();
                outcome.error_message = Some(text.into());
            }
        }
        started.outcomes.push(outcome);
    }
    call.shared
        .meters
        .produced_bytes
        .increment(started.bytes as u64);
    started
}

async fn submit(
    call: &Call<'_>,
    partition: &PartitionRecords,
    max_timestamp: Option<i64>,
) -> Result<outbox_log_broker::Submitted, Refusal> {
    let records = &partition.records;
    let buffer = block_in_place_if(records.len() > BYTES_AT_ONCE_MAX, || {
        // This is the only time that the records are copied.
        let mut buffer = records.to_vec();
        if let Some(max_timestamp) = max_timestamp {
            BatchHeader::correct_max_timestamp(&mut buffer, max_timestamp);
        }
        buffer
    });
    let append = Append {
        buffer,
        slices: vec![Slice {
            topic: partition.topic.clone(),
            partition: partition.partition as u32,
            bytes: records.len(),
        }],
        publication: None,
    };
    let submitted = call.shared.log.submit_as(call.user(), append).await;
    submitted.map_err(|error| (append_error(&error), append_text(&error)))
}

pub(super) fn outcome(partition: &PartitionRecords) -> PartitionOutcome {
    PartitionOutcome::unstored(partition.topic.clone(), partition.partition)
}

/// Returns an error that applies to the whole request.
fn refused(version: i16, acks: i16) -> Option<Refusal> {
    if version < SERVED_FROM {
        let text = format!(
            "Produce version {version} is not supported. Hint: use version {SERVED_FROM} to 9"
        );
        return Some((ErrorCode::UnsupportedVersion, text));
    }
    if !(-1..=1).contains(&acks) {
        let text = format!("acks is {acks}, but must be -1, 0 or 1");
        return Some((ErrorCode::InvalidRequiredAcks, text));
    }
    None
}

/// Caches the authorization of the last topic, since a topic's partitions are consecutive.
#[derive(Default)]
pub(super) struct Topics {
    last: Option<(Arc<str>, Result<(), Refusal>)>,
}

impl Topics {
    /// Runs the checks on a partition that do not need its records.
    pub fn check(&mut self, call: &Call<'_>, partition: &PartitionRecords) -> Result<(), Refusal> {
        let topic = &partition.topic;
        match &self.last {
            Some((last, allowed)) if Arc::ptr_eq(last, topic) => allowed.clone()?,
            _ => {
                let allowed = may_write(call, topic);
                self.last = Some((topic.clone(), allowed.clone()));
                allowed?;
            }
        }
        if partition.partition < 0 {
            let text = format!("partition {} does not exist", partition.partition);
            return Err((ErrorCode::UnknownTopicOrPartition, text));
        }
        Ok(())
    }
}

fn may_write(call: &Call<'_>, topic: &str) -> Result<(), Refusal> {
    // An overlong name would be repeated in each partition's error message.
    if topic.len() > TOPIC_BYTES_MAX {
        let text = format!("a topic name can have at most {TOPIC_BYTES_MAX} bytes");
        return Err((ErrorCode::InvalidTopicException, text));
    }
    if !call.authorize(Operation::Write, Resource::Topic(topic)) {
        let text = format!("no permission to write to topic {topic}");
        return Err((ErrorCode::TopicAuthorizationFailed, text));
    }
    Ok(())
}

/// Enforces the restrictions on clients that the log itself does not check.
fn check(
    call: &Call<'_>,
    topics: &mut Topics,
    partition: &PartitionRecords,
) -> Result<(), Refusal> {
    topics.check(call, partition)?;
    let records = &partition.records;
    let invalid = |text: &str| Err((ErrorCode::InvalidRecord, text.to_owned()));
    if records.is_empty() {
        return invalid("the partition has no record batch. Hint: send exactly one per partition");
    }
    let header = BatchHeader::parse(records).map_err(|e| (batch_error(&e), e.to_string()))?;
    if header.bytes < records.len() {
        return invalid(
            "the partition has more than one record batch. Hint: send exactly one per partition",
        );
    }
    if header.is_control() {
        return invalid("a client may not write control records");
    }
    if header.producer_id >= 0 && (header.base_sequence < 0 || header.producer_epoch < 0) {
        return invalid("a batch with a producer id needs an epoch and a base sequence");
    }
    check_producer(call, header.producer_id)?;
    if header.is_append_time() {
        let text = "a client may not set the timestamp type LogAppendTime".to_owned();
        return Err((ErrorCode::InvalidTimestamp, text));
    }
    match header.attributes & COMPRESSION_MASK {
        codec if codec > ZSTD || (codec == ZSTD && call.version < ZSTD_FROM) => {
            let version = call.version;
            let text =
                format!("Produce version {version} does not support compression codec {codec}");
            Err((ErrorCode::UnsupportedCompressionType, text))
        }
        _ => Ok(()),
    }
}

/// Rejects another user's producer id. That producer's next batch would otherwise be dropped as a
/// duplicate.
fn check_producer(call: &Call<'_>, id: i64) -> Result<(), Refusal> {
    let Some(user) = call.user().filter(|_| id >= 0) else {
        return Ok(());
    };
    let log = &call.shared.log;
    let may_use =
        |held: Arc<str>| call.authorize(Operation::Write, Resource::TransactionalId(&held));
    let has_permission = log.transactional_id_of(id).map(may_use);
    match (has_permission, log.may_produce_as(&user, id)) {
        // Permission on the transactional id allows taking it over, along with its producer id.
        (Some(true), _) | (None, true) => Ok(()),
        (Some(false), true) => Err((
            ErrorCode::TransactionalIdAuthorizationFailed,
            format!("no permission to write as producer {id}, which has a transactional id"),
        )),
        // Both cases get the same error. Ids are easy to guess, and clients must not learn which
        // are transactional.
        (Some(false) | None, false) => Err((
            ErrorCode::InvalidProducerIdMapping,
            format!("producer id {id} belongs to another user. Hint: request a new producer id"),
        )),
    }
}
