//! Authorization and error mapping shared by the producer and transaction APIs.

use outbox_log_broker::{Producer, TransactionDescription, TransactionError, TransactionState};

use super::Call;
use super::group::offsets_error;
use crate::codec::ErrorCode;
use crate::codec::messages::ProducerId;
use crate::security::{Operation, Resource};

/// The error code for a failed transaction step. `fenced` is the code for a fenced producer, which
/// depends on the API version.
pub(super) fn transaction_error(error: &TransactionError, fenced: ErrorCode) -> ErrorCode {
    match error {
        TransactionError::Fenced { .. } => fenced,
        TransactionError::Id { .. } => ErrorCode::InvalidRequest,
        TransactionError::Timeout { .. } => ErrorCode::InvalidTransactionTimeout,
        TransactionError::UnknownProducer { .. } => ErrorCode::InvalidProducerIdMapping,
        TransactionError::State { .. } => ErrorCode::InvalidTxnState,
        TransactionError::UnknownPartition { .. } => ErrorCode::UnknownTopicOrPartition,
        TransactionError::TooManyIds
        | TransactionError::TooMuchOfOne { .. }
        | TransactionError::Full
        | TransactionError::TooManyAborted
        | TransactionError::TooManyPartitions { .. }
        | TransactionError::TooManyOffsets { .. } => ErrorCode::PolicyViolation,
        TransactionError::Append(error) => offsets_error(error),
        _ => ErrorCode::UnknownServerError,
    }
}

/// The error code for a fenced producer. Versions before `known_from` lack PRODUCER_FENCED.
pub(super) fn fenced(version: i16, known_from: i16) -> ErrorCode {
    if version < known_from {
        ErrorCode::InvalidProducerEpoch
    } else {
        ErrorCode::ProducerFenced
    }
}

/// Whether this client may use a transactional id.
pub(super) fn check_id(call: &Call<'_>, operation: Operation, id: &str) -> Result<(), ErrorCode> {
    match call.authorize(operation, Resource::TransactionalId(id)) {
        true => Ok(()),
        false => Err(ErrorCode::TransactionalIdAuthorizationFailed),
    }
}

/// Builds a producer from a request's id and epoch.
pub(super) fn producer(id: ProducerId, epoch: i16) -> Producer {
    Producer { id: id.0, epoch }
}

/// Returns Kafka's name for the transaction state.
pub(super) fn state(transaction: &TransactionDescription) -> &'static str {
    match transaction.state {
        TransactionState::Empty => "Empty",
        TransactionState::Ongoing => "Ongoing",
        TransactionState::Committed => "CompleteCommit",
        TransactionState::Aborted => "CompleteAbort",
    }
}

/// All of Kafka's transaction states. The log never uses the intermediate ones.
pub(super) const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];
