//! Deduplicated publish: a Produce request that carries a publication. Its partitions are stored
//! atomically, in one append. Nothing is stored if the publication has a stale epoch or lists a
//! record that is already stored.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use outbox_log_broker::batch::{BatchHeader, RecordView, Records};
use outbox_log_broker::{Append, AppendError, Appended, Publication, Sequence, Slice, Submitted};
use uuid::Uuid;

use super::Call;
use super::error::{Refusal, append_error, append_text};
use super::produce::{Topics, outcome};
use crate::codec::{ErrorCode, PartitionOutcome, PartitionRecords, PublicationVersion, Published};
use crate::pipeline::{InFlight, Publishing};
use crate::security::{Operation, Resource};
use crate::shared::Shared;

/// Checks a request and starts its append.
pub(crate) async fn start(
    call: &Call<'_>,
    acks: i16,
    partitions: Vec<PartitionRecords>,
    publication: Publication,
    version: PublicationVersion,
) -> InFlight {
    let since = Instant::now();
    let mut outcomes: Vec<PartitionOutcome> = partitions.iter().map(outcome).collect();
    let publishing = match check(call, acks, &partitions, &publication.publisher) {
        // A relay of version 1 ends a batch with an empty publication when no message is left to
        // store.
        Ok(())
            if version == PublicationVersion::V1
                && partitions.is_empty()
                && publication.sequences.is_empty() =>
        {
            Publishing::Done(Published::Stored)
        }
        Ok(()) => match submit(call, &partitions, publication, version).await {
            Ok(submitted) => Publishing::Submitted(submitted, version),
            Err(error) => Publishing::Done(version.outcome(refused(&mut outcomes, error))),
        },
        Err((code, text)) => {
            refuse(&mut outcomes, code, &text);
            Publishing::Done(version.outcome(match acks {
                -1 if code == ErrorCode::TopicAuthorizationFailed => Published::Forbidden {
                    topic: forbidden(call, &partitions).to_owned(),
                },
                -1 => Published::Refused(text),
                // This was only a probe. Report a temporary failure, since the permission can be
                // granted.
                _ if code == ErrorCode::ClusterAuthorizationFailed => Published::Unavailable(text),
                _ => Published::Refused(text),
            }))
        }
    };
    InFlight {
        correlation_id: call.head.correlation_id,
        version: call.version,
        since,
        throttle_ms: 0,
        answered: acks != 0,
        bytes: partitions.iter().map(|p| p.records.len()).sum(),
        outcomes,
        submitted: VecDeque::new(),
        publishing: Some(publishing),
    }
}

async fn submit(
    call: &Call<'_>,
    partitions: &[PartitionRecords],
    mut publication: Publication,
    version: PublicationVersion,
) -> Result<Submitted, AppendError> {
    let bytes = partitions.iter().map(|p| p.records.len()).sum();
    let mut buffer = Vec::with_capacity(bytes);
    let mut slices = Vec::with_capacity(partitions.len());
    for partition in partitions {
        // This is the only time that the records are copied.
        buffer.extend_from_slice(&partition.records);
        slices.push(Slice {
            topic: partition.topic.clone(),
            partition: partition.partition as u32,
            bytes: partition.records.len(),
        });
    }
    if version == PublicationVersion::V1 {
        fill_ids(&mut publication.sequences, &buffer);
    }
    let append = Append {
        buffer,
        slices,
        publication: Some(publication),
    };
    call.shared.log.submit_as(call.user(), append).await
}

/// Sets the ids that version 1 lacks from the records' `ce_id` headers, so that a batch is
/// recognized when a relay of either version repeats it. The log rejects batches that cannot be
/// read here.
fn fill_ids(sequences: &mut [Sequence], mut batches: &[u8]) {
    let batches = std::iter::from_fn(|| {
        let records = Records::new(batches).ok()?;
        batches = batches.get(records.header().bytes..)?;
        Some(records.map_while(Result::ok))
    });
    let message_id = |mut record: RecordView<'_>| {
        let header = record.headers.find(|header| header.name == b"ce_id")?;
        Uuid::try_parse_ascii(header.value?).ok()
    };
    for (sequence, record) in sequences.iter_mut().zip(batches.flatten()) {
        sequence.id = message_id(record).map_or(0, Sequence::id_of);
    }
}

/// Records a publication's result in each partition's outcome, and returns the overall result.
pub(crate) fn note(
    outcomes: &mut [PartitionOutcome],
    result: Result<Appended, AppendError>,
    shared: &Shared,
) -> Published {
    match result {
        Ok(appended) => {
            for (outcome, first) in outcomes.iter_mut().zip(&appended.first_offsets) {
                outcome.base_offset = *first;
                let offsets = shared.log.offsets(&outcome.topic, outcome.partition as u32);
                outcome.log_start_offset = offsets.map_or(-1, |(first, _)| first);
            }
            Published::Stored
        }
        Err(error) => refused(outcomes, error),
    }
}

fn refused(outcomes: &mut [PartitionOutcome], error: AppendError) -> Published {
    refuse(outcomes, append_error(&error), &append_text(&error));
    match error {
        AppendError::Duplicates { indexes } => Published::Duplicates(indexes),
        AppendError::Fenced { epoch, newer, .. } => Published::Fenced { epoch, newer },
        AppendError::Forked { seq, .. } => Published::Forked { seq },
        AppendError::BatchTooLarge { topic, limit, .. } => Published::TooLarge {
            topic: topic.to_string(),
            limit,
        },
        AppendError::NoKey { topic } => Published::NoKey {
            topic: topic.to_string(),
        },
        AppendError::Batch { .. }
        | AppendError::Invalid(_)
        | AppendError::NotOwner { .. }
        | AppendError::TooManyPublishers { .. }
        | AppendError::TooLarge { .. } => Published::Refused(error.to_string()),
        _ => Published::Unavailable(append_text(&error)),
    }
}

fn refuse(outcomes: &mut [PartitionOutcome], code: ErrorCode, text: &str) {
    let text: Arc<str> = text.into();
    for outcome in outcomes {
        outcome.error_code = code.code();
        outcome.error_message = Some(text.clone());
    }
}

fn check(
    call: &Call<'_>,
    acks: i16,
    partitions: &[PartitionRecords],
    publisher: &str,
) -> Result<(), Refusal> {
    if acks != -1 {
        // A relay uses this to probe whether it could publish.
        let who = call.session.principal();
        if !who.is_some_and(|who| call.shared.security.allows_any_publish(who)) {
            call.record_denied(Operation::Write, Resource::Publisher("*"));
            let text = no_permission("any publisher");
            return Err((ErrorCode::ClusterAuthorizationFailed, text));
        }
        let text = format!("acks is {acks}, but a relay's publication requires -1");
        return Err((ErrorCode::InvalidRequiredAcks, text));
    }
    // Required even without records, because a publication alone records progress and fences older
    // epochs.
    if !call.authorize(Operation::Write, Resource::Publisher(publisher)) {
        let text = no_permission(&format!("{publisher:?}"));
        return Err((ErrorCode::ClusterAuthorizationFailed, text));
    }
    let mut topics = Topics::default();
    for partition in partitions {
        topics.check(call, partition)?;
        check_batches(&partition.records)?;
    }
    Ok(())
}

/// The first topic that the client may not write to.
fn forbidden<'a>(call: &Call<'_>, partitions: &'a [PartitionRecords]) -> &'a str {
    let mut topics = partitions.iter().map(|partition| &*partition.topic);
    let forbidden = topics.find(|topic| !call.may(Operation::Write, Resource::Topic(topic)));
    forbidden.unwrap_or_default()
}

fn no_permission(publisher: &str) -> String {
    format!(
        "no permission to publish as {publisher}. Hint: in the broker's configuration, add a \
         [[broker.allow]] rule for this user with operations = [\"write\"] and publishers = \
         [\"*\"]"
    )
}

/// Rejects control batches and producer ids, which the log does not check. A publication replaces
/// producer sequence numbers.
fn check_batches(mut records: &[u8]) -> Result<(), Refusal> {
    while let Ok(header) = BatchHeader::parse(records) {
        if header.is_control() || header.producer_id >= 0 {
            let text =
                "a relay's publication must not contain control batches or producer ids".to_owned();
            return Err((ErrorCode::InvalidRecord, text));
        }
        records = records.get(header.bytes..).unwrap_or_default();
    }
    Ok(())
}
