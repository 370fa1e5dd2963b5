//! Why a drain stops.

use outbox_broker::client::{ClientError, PublishRefusal};
use outbox_core::SourceError;
use outbox_log_broker::limits;

/// Why a drain did not start or continue. Moved records stay moved, and another drain resumes from
/// there.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DrainError {
    /// The broker is unavailable, or rejected a request.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The wide topic does not take the records.
    #[error("cannot move records to topic {to_topic}: {refusal}")]
    Publish {
        /// The wide topic.
        to_topic: String,
        /// The reason why appends are rejected.
        #[source]
        refusal: PublishRefusal,
    },
    /// Some record batch cannot be read.
    #[error("cannot read topic {topic}: {problem}")]
    Unreadable {
        /// The narrow topic.
        topic: String,
        /// What is wrong.
        problem: SourceError,
    },
    /// A topic cannot be drained into itself.
    #[error(
        "cannot drain topic {topic} into itself. Hint: choose another target topic; it is created \
         if it does not exist"
    )]
    SameTopic {
        /// The topic.
        topic: String,
    },
    /// The narrow topic was deleted during the drain.
    #[error(
        "cannot drain topic {topic}: it was deleted and re-created during the drain. Hint: to \
         drain the new topic, run `outbox publisher forget {publisher}`, then run this command \
         again"
    )]
    Deleted {
        /// The narrow topic.
        topic: String,
        /// The publisher that moved its records. The new topic's records at the same offsets would
        /// be rejected.
        publisher: String,
    },
    /// An earlier drain is not over.
    #[error(
        "cannot drain group {group:?}: its unread records of topic {topic} were already moved to \
         topic {to_topic}, and have not been read there yet. Hint: drain into {to_topic}; if that \
         topic was deleted, rewind the group to its last read position with `outbox group \
         reset-offsets {group} --topic {topic}`"
    )]
    Elsewhere {
        /// The group.
        group: String,
        /// The narrow topic.
        topic: String,
        /// The topic that holds the remaining records.
        to_topic: String,
    },
    /// The wide topic takes no batches of this size.
    #[error(
        "cannot move a record to topic {to_topic}: its batch size limit is {limit} bytes. Hint: \
         run `outbox topic alter {to_topic} --set max.message.bytes={}`",
        limits::BATCH_BYTES_MAX
    )]
    TooLarge {
        /// The wide topic.
        to_topic: String,
        /// Its `max.message.bytes`.
        limit: u32,
    },
    /// A compressed record expands beyond the size limit of any topic.
    #[error(
        "cannot move the record at offset {offset} of partition {partition} of topic {topic}: it \
         is {bytes} bytes uncompressed, and no topic accepts more than {}. Hint: let the group \
         consume it from the original topic, then run this command again",
        limits::BATCH_BYTES_MAX
    )]
    Unmovable {
        /// The narrow topic.
        topic: String,
        /// The partition.
        partition: i32,
        /// The record.
        offset: i64,
        /// Its size.
        bytes: usize,
    },
    /// Another drain of the same group has taken over.
    #[error("stopped draining group {group:?}: another drain of this group has taken over")]
    Replaced {
        /// The group.
        group: String,
    },
    /// Consumers still read the narrow topic, so they would get a key's records out of order.
    #[error(
        "cannot drain group {group:?}: other members are reading topic {topic} ({theirs} of \
         {partitions} partitions). Hint: switch all its consumers to {to_topic}, then run this \
         command again"
    )]
    Shared {
        /// The group.
        group: String,
        /// The narrow topic.
        topic: String,
        /// The wide topic.
        to_topic: String,
        /// Partitions that others have.
        theirs: usize,
        /// All partitions.
        partitions: usize,
    },
    /// The wide topic exists with a different number of partitions.
    #[error(
        "cannot drain into topic {to_topic}: it already has {partitions} partitions. Hint: pass \
         that partition count, or choose another topic"
    )]
    OtherWidth {
        /// The wide topic.
        to_topic: String,
        /// Its partitions.
        partitions: u32,
    },
}

impl DrainError {
    /// Whether the broker is unavailable, and may come back.
    pub(super) fn is_outage(&self) -> bool {
        use ClientError::{Silent, Unreachable};
        let refusal = match self {
            Self::Client(error) => return matches!(error, Unreachable { .. } | Silent { .. }),
            Self::Publish { refusal, .. } => refusal,
            _ => return false,
        };
        matches!(
            refusal,
            PublishRefusal::Client(Unreachable { .. } | Silent { .. })
                | PublishRefusal::Unavailable { .. }
        )
    }
}
