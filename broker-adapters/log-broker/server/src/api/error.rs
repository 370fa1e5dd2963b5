//! The one mapping from the log's errors to those of the protocol.

use outbox_log_broker::batch::BatchError;
use outbox_log_broker::{AppendError, FetchError, TopicError};

use crate::codec::ErrorCode;
use crate::security::Operation;

/// Why something is not done for a client.
pub(crate) type Refusal = (ErrorCode, String);

/// What a client is told who may not do `what`, for which he needs an operation `on` something.
pub(crate) fn no_right(what: &str, needs: Operation, on: &str) -> String {
    let needs = needs.name();
    format!(
        "no permission to {what}. Hint: add a rule that allows this user \"{needs}\" on the {on}"
    )
}

/// Why records were not stored, or a change not made.
pub(crate) fn append_error(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::Batch { source, .. } => batch_error(source),
        AppendError::Invalid(_) => ErrorCode::InvalidRequest,
        AppendError::NoKey { .. } => ErrorCode::InvalidRecord,
        AppendError::TooLarge { .. } => ErrorCode::RecordListTooLarge,
        AppendError::BatchTooLarge { .. } => ErrorCode::MessageTooLarge,
        AppendError::Unknown { .. } => ErrorCode::UnknownTopicOrPartition,
        AppendError::Fenced { .. } => ErrorCode::InvalidProducerEpoch,
        AppendError::TooManyOffsets { .. } => ErrorCode::InvalidCommitOffsetSize,
        AppendError::NotOwner { .. } => ErrorCode::ClusterAuthorizationFailed,
        AppendError::TooManyPublishers { .. } => ErrorCode::PolicyViolation,
        AppendError::OutOfOrder { .. } => ErrorCode::OutOfOrderSequenceNumber,
        // Clients take this for success.
        AppendError::OldDuplicate { .. } => ErrorCode::DuplicateSequenceNumber,
        AppendError::StaleProducer { .. } => ErrorCode::InvalidProducerEpoch,
        // Clients abort their transaction then, and go on with a new epoch.
        AppendError::UnknownProducer { .. } | AppendError::Reused { .. } => {
            ErrorCode::UnknownProducerId
        }
        AppendError::NotInTransaction { .. } => ErrorCode::InvalidTxnState,
        AppendError::NoTransactionalId { .. } => ErrorCode::InvalidProducerIdMapping,
        // Clients try these again: there may be room then, or another process.
        AppendError::Full(_)
        | AppendError::OutOfFiles(_)
        | AppendError::Checkpoint(_)
        | AppendError::ReadOnly(_)
        | AppendError::Failed(_) => ErrorCode::KafkaStorageError,
        AppendError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        AppendError::Closed => ErrorCode::NotLeaderOrFollower,
        _ => ErrorCode::UnknownServerError,
    }
}

/// The same in words for a client. Where the disk is at fault, the broker's own log says more: files are named after topics,
/// and these may be others'.
pub(crate) fn append_text(error: &AppendError) -> String {
    let text = match error {
        AppendError::Full(_) => "its disk is full. Hint: free disk space, or shorten the retention",
        AppendError::OutOfFiles(_) => {
            "it has too many open files, for this user or in total. Hint: write to fewer \
             partitions at a time, or raise the broker's open-file limit"
        }
        AppendError::Checkpoint(_) => "its log's metadata is too large to checkpoint",
        AppendError::ReadOnly(_) => "its log is corrupt and read-only",
        AppendError::Failed(_) => {
            "its disk has failed. Hint: repair the disk and restart the broker"
        }
        error => return error.to_string(),
    };
    format!("append: the broker is rejecting writes: {text}")
}

/// Why bytes are no record batch.
pub(crate) fn batch_error(error: &BatchError) -> ErrorCode {
    match error {
        BatchError::Short { .. } | BatchError::Checksum { .. } => ErrorCode::CorruptMessage,
        BatchError::Magic { .. } => ErrorCode::UnsupportedForMessageFormat,
        BatchError::Length { length, limit } if *length > *limit as i32 => {
            ErrorCode::MessageTooLarge
        }
        BatchError::Length { .. } => ErrorCode::CorruptMessage,
        _ => ErrorCode::InvalidRecord,
    }
}

/// Why nothing was read.
pub(crate) fn fetch_error(error: &FetchError) -> ErrorCode {
    match error {
        FetchError::Unknown { .. } => ErrorCode::UnknownTopicOrPartition,
        FetchError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        FetchError::Corrupt { .. } => ErrorCode::CorruptMessage,
        FetchError::Disk(_) => ErrorCode::KafkaStorageError,
        _ => ErrorCode::UnknownServerError,
    }
}

/// Why a topic was not created or changed.
pub(crate) fn topic_error(error: &TopicError) -> ErrorCode {
    match error {
        TopicError::Name { .. } => ErrorCode::InvalidTopicException,
        TopicError::Exists { .. } => ErrorCode::TopicAlreadyExists,
        TopicError::Unknown { .. } => ErrorCode::UnknownTopicOrPartition,
        TopicError::Partitions { .. } => ErrorCode::InvalidPartitions,
        TopicError::Full { .. } | TopicError::FullFor { .. } => ErrorCode::PolicyViolation,
        TopicError::Option { option, .. } if *option == "partitions" => {
            ErrorCode::InvalidPartitions
        }
        TopicError::Option { .. } => ErrorCode::InvalidConfig,
        TopicError::Append(error) => append_error(error),
        _ => ErrorCode::UnknownServerError,
    }
}
