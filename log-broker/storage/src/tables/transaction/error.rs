//! Why a step of a producer or a transaction was not done. Texts complete "failed to …".

use std::sync::Arc;

use super::TransactionState;
use crate::base::error::AppendError;
use crate::limits;
use crate::tables::producer::Producer;

/// Why a step of a producer or a transaction was not done.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// The transactional id cannot be.
    #[error("use a transactional id of {bytes} bytes: it must have 1 to {limit}")]
    Id {
        /// Its length.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The timeout is out of bounds.
    #[error(
        "begin with a transaction timeout of {timeout_ms} ms: it must be 1 to {limit} ms. Cure: set \
         transaction.timeout.ms at the producer, or raise the log's transaction_timeout_max"
    )]
    Timeout {
        /// The timeout.
        timeout_ms: u32,
        /// The longest allowed.
        limit: u32,
    },
    /// There are too many transactional ids.
    #[error(
        "begin: there are {} transactional ids, which is the limit. Cure: use ids again, or lower \
         the log's transactional_id_expiry",
        limits::TRANSACTIONAL_IDS_MAX
    )]
    TooManyIds,
    /// One user has as many transactional ids, or as much open, as one may have.
    #[error(
        "go on: user {user:?} has {} transactional ids, which take {} bytes of each checkpoint with what they have \
         open, and may have no more. Cure: use ids again, and end what is open",
        taken.count,
        taken.bytes
    )]
    TooMuchOfOne {
        /// The user.
        user: Arc<str>,
        /// What he has.
        taken: crate::Taken,
    },
    /// The transactional id is unknown, or belongs to another producer's id.
    #[error("use transactional id {transactional_id:?}: producer {producer:?} does not hold it")]
    UnknownProducer {
        /// The transactional id.
        transactional_id: Arc<str>,
        /// Who asked.
        producer: Producer,
    },
    /// Somebody else has taken the transactional id since, or the transaction timed out.
    #[error(
        "use transactional id {transactional_id:?}: producer {producer:?} is fenced, {newer:?} holds \
         it"
    )]
    Fenced {
        /// The transactional id.
        transactional_id: Arc<str>,
        /// Who asked.
        producer: Producer,
        /// Who holds it.
        newer: Producer,
    },
    /// It makes no sense now.
    #[error("{wish} the transaction of {transactional_id:?}: it is {state:?}")]
    State {
        /// The transactional id.
        transactional_id: Arc<str>,
        /// Where it stands.
        state: TransactionState,
        /// What was asked.
        wish: &'static str,
    },
    /// A partition does not exist. None was added.
    #[error("add {topic}-{partition} to a transaction: it does not exist")]
    UnknownPartition {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
    },
    /// The transaction has too many, or its end would not fit one frame of the log.
    #[error(
        "add partitions to the transaction of {transactional_id:?}: {partitions} are too many, it may have {} and its \
         end must fit one file of the WAL. Cure: make several transactions of it",
        limits::TRANSACTION_PARTITIONS_MAX
    )]
    TooManyPartitions {
        /// The transactional id.
        transactional_id: Arc<str>,
        /// How many it would have.
        partitions: usize,
    },
    /// The transaction has as many groups or offsets as it may have.
    #[error(
        "commit offsets in the transaction of {transactional_id:?}: it may have {} groups and {} \
         offsets",
        limits::TRANSACTION_GROUPS_MAX,
        limits::TRANSACTION_OFFSETS_MAX
    )]
    TooManyOffsets {
        /// The transactional id.
        transactional_id: Arc<str>,
    },
    /// Transactional ids and open transactions take as much of a checkpoint as they may.
    #[error(
        "go on with a transaction: all of them take {} bytes of each checkpoint, which is the limit. Cure: end \
         those that are open, and use transactional ids again",
        limits::TRANSACTIONS_BYTES_MAX
    )]
    Full,
    /// So many transactions were aborted, in all or of one user, that readers could not be told of more.
    #[error(
        "add partitions to a transaction: too many aborted ones are remembered. There may be {} in all, and of one \
         user the {}th part of what others left. Cure: a shorter retention of the topics that they wrote to",
        limits::ABORTED_TRANSACTIONS_MAX,
        limits::TRANSACTIONAL_IDS_SHARES
    )]
    TooManyAborted,
    /// The log does not take it.
    #[error(transparent)]
    Append(#[from] AppendError),
}
