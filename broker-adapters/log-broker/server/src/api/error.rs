//! The one mapping from the log's errors to those of the protocol.

use outbox_log_broker::batch::BatchError;
use outbox_log_broker::{AppendError, FetchError, TopicError};

use crate::codec::ErrorCode;
use crate::security::Operation;

/// The error code and message of a rejected operation.
pub(crate) type Refusal = (ErrorCode, String);

/// The error message for a client that may not do `what`, because it lacks the operation `needs` on
/// the resource type `on`.
pub(crate) fn no_permission(what: &str, needs: Operation, on: &str) -> String {
    let needs = needs.name();
    format!(
        "no permission to {what}. Hint: add a rule that allows this user \"{needs}\" on the {on}"
    )
}

/// The error code for a failed append or metadata change.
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
        // Clients treat this as success.
        AppendError::OldDuplicate { .. } => ErrorCode::DuplicateSequenceNumber,
        AppendError::StaleProducer { .. } => ErrorCode::InvalidProducerEpoch,
        // Clients abort their transaction, and continue with a new epoch.
        AppendError::UnknownProducer { .. } | AppendError::Reused { .. } => {
            ErrorCode::UnknownProducerId
        }
        AppendError::NotInTransaction { .. } => ErrorCode::InvalidTxnState,
        AppendError::NoTransactionalId { .. } => ErrorCode::InvalidProducerIdMapping,
        // Clients retry these, since space may be freed or the broker restarted.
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

/// The error message for a client. Details of disk errors appear only in the broker's log output,
/// because file names can reveal other users' topics.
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

/// The error code for an invalid record batch.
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

/// The error code for a failed read.
pub(crate) fn fetch_error(error: &FetchError) -> ErrorCode {
    match error {
        FetchError::Unknown { .. } => ErrorCode::UnknownTopicOrPartition,
        FetchError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        FetchError::Corrupt { .. } => ErrorCode::CorruptMessage,
        FetchError::Disk(_) => ErrorCode::KafkaStorageError,
        _ => ErrorCode::UnknownServerError,
    }
}

/// The error code for a failed topic creation or change.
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
