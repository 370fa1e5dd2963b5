//! One classification of everything that can go wrong.

use std::error::Error as StdError;

pub use commitsend_lite::Class;

/// Why one message was not accepted by a broker.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    /// What it means for the message. If the whole broker is unavailable, the adapter reports
    /// [`crate::Stopped::Outage`] instead.
    pub class: Class,
    /// The broker's error.
    pub text: String,
}

/// Why an operation of a store failed. Completes "failed to …".
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The store cannot be reached, or the connection broke. The session's state is no longer
    /// valid.
    #[error("reach the store: {0}")]
    Outage(#[source] Box<dyn StdError + Send + Sync>),
    /// Another relay leads this destination now: this session changed nothing and must end.
    #[error("settle {destination:?}: lease lost to another relay (epoch {epoch} has ended)")]
    LeaseLost {
        /// The destination.
        destination: String,
        /// The epoch that was lost.
        epoch: i64,
    },
    /// The store was copied or moved: for example, it is a restored dump or a clone.
    #[error(
        "start {destination:?}: {problem}. A copy must not publish. Hint: to make this store the \
         authoritative one, run `outbox adopt`"
    )]
    Foreign {
        /// The destination.
        destination: String,
        /// Where it was, and where it is.
        problem: String,
    },
    /// The sequence is below what has been handed out: seq values would be used twice.
    #[error(
        "start {destination:?}: the sequence is at {last}, but messages up to seq {high_water} \
         were already read, so new messages would be skipped. Hint: {cure}"
    )]
    SequenceBehind {
        /// The destination.
        destination: String,
        /// Last value of the sequence.
        last: Seq,
        /// Highest seq known.
        high_water: Seq,
        /// The exact statement that fixes it.
        cure: String,
    },
    /// The store rejects the operation (in recovery, half-detached partition, wrong role).
    #[error("use the store: {problem}. Hint: {cure}")]
    Refused {
        /// What was found.
        problem: String,
        /// What to do.
        cure: String,
    },
    /// The schema is missing, older or newer than this program.
    #[error("use the schema: {problem}. Hint: {cure}")]
    Schema {
        /// What was found.
        problem: String,
        /// The exact command that fixes it.
        cure: String,
    },
    /// The message breaks a limit. Nothing was written.
    #[error("enqueue: {0}")]
    Invalid(#[from] crate::message::InvalidMessage),
    /// A name the store does not know.
    #[error("find {what} {name:?}: it does not exist{hint}")]
    NotFound {
        /// What kind of thing.
        what: &'static str,
        /// Its name.
        name: String,
        /// What exists instead, or empty.
        hint: String,
    },
    /// Any other error from the store: a bug, or corruption.
    #[error("{context}: {source}")]
    Other {
        /// What was being done.
        context: String,
        /// The store's error.
        #[source]
        source: Box<dyn StdError + Send + Sync>,
    },
}

use crate::message::Seq;

/// Returns the error for a directory that is not the broker log that `destination` was delivered
/// to.
#[doc(hidden)]
pub fn another_log(destination: &str, noted: uuid::Uuid, found: uuid::Uuid) -> StoreError {
    StoreError::Refused {
        problem: format!(
            "destination {destination:?} was delivered to broker log {noted}, but on this \
             machine the same address is broker log {found}. A log directory is local to its \
             machine, so this one lacks the messages that were sent earlier"
        ),
        cure: "share one broker log among all relays with `outbox broker` and broker = \
             \"log://host:port\", or move the log directory to this machine. If that broker log \
             is permanently lost, run `outbox adopt`"
            .to_owned(),
    }
}

/// Returns the error for delivering `destination` to a second broker log while `owner` delivers it
/// to the first.
#[doc(hidden)]
pub fn two_logs(destination: &str, owner: &str) -> StoreError {
    StoreError::Refused {
        problem: format!(
            "relay {owner:?} is delivering destination {destination:?} to a different broker \
             log, so the messages would be split between two logs"
        ),
        cure: "stop that relay first, or share one broker log among all relays with `outbox \
             broker` and broker = \"log://host:port\""
            .to_owned(),
    }
}

impl StoreError {
    /// Returns how the caller should handle this error.
    pub fn class(&self) -> Class {
        match self {
            Self::Outage(_) => Class::Outage,
            Self::LeaseLost { .. } | Self::Other { .. } => Class::Transient,
            Self::Foreign { .. }
            | Self::SequenceBehind { .. }
            | Self::Refused { .. }
            | Self::Schema { .. }
            | Self::Invalid(_)
            | Self::NotFound { .. } => Class::Permanent,
        }
    }
}
