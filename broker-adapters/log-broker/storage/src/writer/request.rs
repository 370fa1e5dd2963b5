//! Requests to the writer.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::base::error::{AppendError, TopicError, TransactionError};
use crate::tables::producer::{Producer, ProducerBatch};
use crate::tables::publisher::Publication;
use crate::tables::transaction::Step;
use crate::wal::Entry;

/// One append, already checked.
pub(crate) struct AppendRequest {
    pub buffer: Vec<u8>,
    /// Consecutive parts of the buffer.
    pub runs: Vec<Run>,
    pub publication: Option<Publication>,
    /// The appending user, or `None` for this process.
    pub user: Option<Arc<str>>,
    pub reply: oneshot::Sender<Result<Appended, AppendError>>,
    pub place: QueuePermits,
}

/// The queue permits that an append holds until its reply.
#[derive(Debug)]
#[expect(dead_code, reason = "held, and never looked at")]
pub(crate) struct QueuePermits {
    /// Room for its bytes.
    pub permit: OwnedSemaphorePermit,
    /// The permit for a large append.
    pub turn: Option<OwnedSemaphorePermit>,
    /// Its part of the user's quota.
    pub share: Option<OwnedSemaphorePermit>,
    /// Serializes its publisher's appends.
    pub alone: Option<OwnedSemaphorePermit>,
}

/// Whole batches for one partition.
pub(crate) struct Run {
    pub topic: Arc<str>,
    pub partition: u32,
    pub bytes: usize,
    pub records: i64,
    /// The idempotent producer. If set, the run is one batch and the only one in its append.
    pub producer: Option<ProducerBatch>,
}

/// What was stored.
#[derive(Debug)]
pub struct Appended {
    /// The buffer that was handed in, to be used again. Offsets have been stamped into it.
    pub buffer: Vec<u8>,
    /// Offset of the first record of each slice.
    pub first_offsets: Vec<i64>,
    /// Whether the batch was already durable at that offset, so nothing was stored now. Only
    /// batches with a producer id can be duplicates.
    pub duplicate: bool,
}

/// A request to the writer.
pub(crate) enum Request {
    Append(AppendRequest),
    /// Entries without batches.
    Entries {
        entries: Vec<Entry>,
        /// Bytes that they take in a frame.
        bytes: usize,
        reply: oneshot::Sender<Result<(), AppendError>>,
    },
    /// Deletes these groups, except those that have committed since `before_ms`. That is known only
    /// once all earlier commits are durable.
    ExpireGroups {
        groups: Vec<Arc<str>>,
        before_ms: i64,
        reply: oneshot::Sender<Result<(), AppendError>>,
    },
    /// Makes durable what was acknowledged before.
    Flush,
    /// A topic is created (`new`), changed or deleted.
    Topic {
        entry: Entry,
        new: bool,
        reply: oneshot::Sender<Result<(), TopicError>>,
    },
    /// A producer's next step. Only the writer knows the earlier steps, so it decides.
    Step {
        step: Step,
        reply: StepReply,
    },
    /// Evicts the producers and transactional ids idle since these wall times, and closes old
    /// segments. This is not durable, so they may briefly reappear after a restart.
    Forget {
        now_ms: i64,
        producers_ms: i64,
        transactional_ids_ms: i64,
        /// How many segments were closed.
        reply: oneshot::Sender<usize>,
    },
}

/// The reply channel of a step.
pub(super) type StepReply = oneshot::Sender<Result<Producer, TransactionError>>;

impl Request {
    /// Entries without batches.
    pub fn entries(entries: Vec<Entry>, reply: oneshot::Sender<Result<(), AppendError>>) -> Self {
        Self::Entries {
            bytes: Entry::bytes(&entries),
            entries,
            reply,
        }
    }
}
