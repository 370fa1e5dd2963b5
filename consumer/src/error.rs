//! Why a consumer could not start, or ended. Completes "failed to …".

use outbox_core::{InvalidPattern, TopicPartition};
use uuid::Uuid;

/// Why [`crate::Consumer::run`] did not end by its shutdown token.
///
/// An inbox or a source that cannot be reached is none of these: the consumer waits for it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConsumerError {
    /// No name, or one that is too long or has other characters. Nothing was read.
    #[error(
        "start the consumer: invalid name {name:?} ({len} bytes). Hint: pass 1 to {limit} bytes \
         of [a-z0-9_-] to .name(…), and use a different name for each consumer in the same \
         database"
    )]
    Name {
        /// The name.
        name: String,
        /// Its length.
        len: usize,
        /// The longest name.
        limit: usize,
    },
    /// A topic pattern given to `on` is invalid. Nothing was read.
    #[error("start consumer {consumer:?}: .on({pattern:?}): {}", r#source)]
    Pattern {
        /// The consumer.
        consumer: String,
        /// The pattern.
        pattern: String,
        /// What is wrong with it.
        r#source: InvalidPattern,
    },
    /// There is no handler. Nothing was read.
    #[error(
        "start consumer {consumer:?}: it has no handler. Hint: add one with .on(topic, handler)"
    )]
    NoHandler {
        /// The consumer.
        consumer: String,
    },
    /// Some handlers have a transaction, and others have none. Nothing was read.
    #[error(
        "start consumer {consumer:?}: it has handlers with and without a transaction. Hint: use a \
         consumer for each kind, or call delivery.transaction(…) in handlers without one"
    )]
    MixedHandlers {
        /// The consumer.
        consumer: String,
    },
    /// A number is out of its bounds. Nothing was read.
    #[error("start consumer {consumer:?}: {field} is {value}, it must be 1 to {limit}")]
    OutOfBounds {
        /// The consumer.
        consumer: String,
        /// The setting.
        field: &'static str,
        /// Its value.
        value: usize,
        /// The largest allowed.
        limit: usize,
    },
    /// A record failed permanently under [`crate::DeadPolicy::Stop`]. Nothing of it was kept, and
    /// its offset was not committed: the next run starts with it.
    #[error(
        "apply {topic} partition {partition} offset {offset} (id {id}) in consumer {consumer:?} \
         after {attempts} attempts (stopping because of DeadPolicy::Stop): {error}",
        topic = of.topic, partition = of.partition
    )]
    Stopped {
        /// The consumer.
        consumer: String,
        /// The record's partition.
        of: TopicPartition,
        /// Its offset.
        offset: i64,
        /// Its id.
        id: Uuid,
        /// Failed attempts.
        attempts: u32,
        /// The handler's last error.
        error: String,
    },
    /// A worker panicked outside a handler (panics in a handler count as failed attempts): a bug.
    #[error("run consumer {consumer:?}: a worker panicked: {text}")]
    Worker {
        /// The consumer.
        consumer: String,
        /// Tokio's description of the panic.
        text: String,
    },
    /// The inbox's schema is missing, or the login lacks a privilege.
    #[error("start consumer {consumer:?}: {reason}")]
    Access {
        /// The consumer.
        consumer: String,
        /// The database's error, and the repair.
        reason: String,
    },
    /// An option needs an inbox on PostgreSQL or MySQL. Nothing was read.
    #[error(
        "start consumer {consumer:?}: this inbox does not support {option}. Hint: remove the \
         option, or use an inbox on PostgreSQL or MySQL"
    )]
    Unsupported {
        /// The consumer.
        consumer: String,
        /// The option.
        option: &'static str,
    },
    /// The pool given to `listen_on` cannot receive notifications. Nothing was read.
    #[error(
        "start consumer {consumer:?}: the pool of .listen_on(…) cannot receive notifications. \
         Hint: pass a PgPool of sqlx, or remove the option"
    )]
    CannotListen {
        /// The consumer.
        consumer: String,
    },
    /// The source `inbox:NAME` names another consumer. Nothing was read.
    #[error(
        "start consumer {consumer:?}: its source inbox:{name} is another consumer's queue. Hint: \
         use inbox:{consumer}, or inbox:"
    )]
    OtherInbox {
        /// The consumer.
        consumer: String,
        /// The name in the URL.
        name: String,
    },
}

impl ConsumerError {
    pub(crate) fn panicked(consumer: &str, error: &tokio::task::JoinError) -> Self {
        Self::Worker {
            consumer: consumer.to_owned(),
            text: error.to_string(),
        }
    }
}
