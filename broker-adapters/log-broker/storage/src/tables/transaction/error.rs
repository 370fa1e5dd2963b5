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
    /// The transactional id is empty or too long.
    #[error("use a transactional id of {bytes} bytes: it must have 1 to {limit}")]
    Id {
        /// Its length.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The timeout is out of bounds.
    #[error(
        "begin a transaction with a timeout of {timeout_ms} ms: it must be 1 to {limit} ms. Hint: \
         set transaction.timeout.ms on the producer, or raise the broker's transaction_timeout_max"
    )]
    Timeout {
        /// The timeout.
        timeout_ms: u32,
        /// The longest allowed.
        limit: u32,
    },
    /// There are too many transactional ids.
    #[error(
        "initialize a producer: the limit of {} transactional ids is reached. Hint: reuse ids, or \
         lower the broker's transactional_id_expiry",
        limits::TRANSACTIONAL_IDS_MAX
    )]
    TooManyIds,
    /// A user has reached the limit of transactional ids or of open transaction state.
    #[error(
        "continue a transaction: user {user:?} has reached the per-user limit, with {} \
         transactional ids that take {} bytes of each checkpoint, including open transactions. \
         Hint: reuse ids, and end open transactions",
        taken.count,
        taken.bytes
    )]
    TooMuchOfOne {
        /// The user.
        user: Arc<str>,
        /// The user's usage.
        taken: crate::Taken,
    },
    /// The transactional id is unknown, or belongs to another producer's id.
    #[error("use transactional id {transactional_id:?}: producer {producer:?} does not hold it")]
    UnknownProducer {
        /// The transactional id.
        transactional_id: Arc<str>,
        /// The requesting producer.
        producer: Producer,
    },
    /// Another producer has taken the transactional id since, or the transaction timed out.
    #[error(
        "use transactional id {transactional_id:?}: producer {producer:?} is fenced by {newer:?}"
    )]
    Fenced {
        /// The transactional id.
        transactional_id: Arc<str>,
        /// The requesting producer.
        producer: Producer,
        /// The producer that holds the id.
        newer: Producer,
    },
    /// The request is invalid in the transaction's current state.
    #[error("{wish} the transaction of {transactional_id:?}: it is {state:?}")]
    State {
        /// The transactional id.
        transactional_id: Arc<str>,
        /// Its state.
        state: TransactionState,
        /// The requested operation.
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
    /// The transaction has too many partitions, or its end would not fit one frame of the log.
    #[error(
        "add partitions to the transaction of {transactional_id:?}: {partitions} are too many. \
         The limit is {}, and the transaction's markers must fit in one WAL file. Hint: split it \
         into several transactions",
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
        "commit offsets in the transaction of {transactional_id:?}: the limit is {} groups and {} \
         offsets",
        limits::TRANSACTION_GROUPS_MAX,
        limits::TRANSACTION_OFFSETS_MAX
    )]
    TooManyOffsets {
        /// The transactional id.
        transactional_id: Arc<str>,
    },
    /// Transactional ids and open transactions have reached their size limit in the checkpoint.
    #[error(
        "continue a transaction: all transactions together have reached the limit of {} bytes per \
         checkpoint. Hint: end open transactions, and reuse transactional ids",
        limits::TRANSACTIONS_BYTES_MAX
    )]
    Full,
    /// The total or per-user limit of remembered aborted transactions is reached.
    #[error(
        "add partitions to a transaction: too many aborted transactions are retained. The limit \
         is {} in total, and one user may use 1/{} of what other users leave. Hint: shorten the \
         retention of the topics that they wrote to",
        limits::ABORTED_TRANSACTIONS_MAX,
        limits::TRANSACTIONAL_IDS_SHARES
    )]
    TooManyAborted,
    /// The log rejected the write.
    #[error(transparent)]
    Append(#[from] AppendError),
}
