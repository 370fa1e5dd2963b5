//! What can go wrong, for each operation. Texts complete "failed to …".

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::batch::BatchError;
use crate::tables::producer::Producer;
pub use crate::tables::transaction::TransactionError;

/// An operation on a file that failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{operation} {path}: {source}")]
pub struct DiskError {
    /// The operation.
    pub operation: &'static str,
    /// Its file or directory.
    pub path: PathBuf,
    /// The OS error.
    #[source]
    pub source: Arc<io::Error>,
}

impl DiskError {
    pub(crate) fn new(operation: &'static str, path: &Path, source: io::Error) -> Self {
        Self {
            operation,
            path: path.to_owned(),
            source: Arc::new(source),
        }
    }

    /// Whether the disk was full, which may be temporary.
    pub fn is_full(&self) -> bool {
        crate::base::storage::is_full(&self.source)
    }

    /// Whether the open-file limit was reached, which may be temporary.
    pub fn is_out_of_files(&self) -> bool {
        crate::base::storage::is_out_of_files(&self.source)
    }

    /// Whether nothing is lost, and the next try may succeed.
    pub(crate) fn may_pass(&self) -> bool {
        self.is_full() || self.is_out_of_files()
    }
}

/// Adds the operation and the path to an OS error.
pub(crate) trait Context<T> {
    fn during(self, operation: &'static str, path: &Path) -> Result<T, DiskError>;
}

impl<T> Context<T> for io::Result<T> {
    fn during(self, operation: &'static str, path: &Path) -> Result<T, DiskError> {
        self.map_err(|e| DiskError::new(operation, path, e))
    }
}

/// Data that was durable and no longer reads as it was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path} is corrupt at byte {position}: {problem}")]
pub struct Damage {
    /// The file.
    pub path: PathBuf,
    /// Where in the file.
    pub position: u64,
    /// What was found.
    pub problem: String,
}

/// Why a log could not be opened.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The log is already open, in this or another process.
    #[error(
        "open the log {dir}: it is already open in this or another process. Hint: stop the other \
         process, or share the log: serve it with `outbox broker` and set broker = \
         \"log://host:port\" everywhere else"
    )]
    Locked {
        /// The directory.
        dir: PathBuf,
    },
    /// An option is out of bounds.
    #[error("open the log: option {option} is {value}, but must be {must}")]
    Option {
        /// The option.
        option: &'static str,
        /// Its value.
        value: u64,
        /// What it must be.
        must: String,
    },
    /// An existing log was expected, but the directory has none.
    #[error(
        "open the log {dir}: this directory contains no broker log. Hint: pass the broker's \
         data_dir, which contains `state` and `wal`"
    )]
    NoLog {
        /// The directory.
        dir: PathBuf,
    },
    /// A newer release wrote the log.
    #[error(
        "open the log {dir}: it has format {found}, but this binary supports formats 1 to \
         {supported}. Nothing was changed. Hint: run the release that wrote the log, or a newer one"
    )]
    Newer {
        /// The log's directory.
        dir: PathBuf,
        /// The log's format.
        found: u32,
        /// The newest format that this binary supports.
        supported: u32,
    },
    /// A WAL frame has a valid checksum but holds an entry that this binary cannot decode.
    #[error(
        "open the log {dir}: the WAL frame at position {position} holds an entry that is not valid \
         in the log's format {found} (this binary supports formats 1 to {supported}). Nothing was \
         changed. Hint: run the release that wrote the log, or restore the directory from a backup"
    )]
    UnknownEntry {
        /// The log's directory.
        dir: PathBuf,
        /// The frame's position in the WAL.
        position: u64,
        /// The log's format.
        found: u32,
        /// The newest format that this binary supports.
        supported: u32,
    },
    /// The checkpoint is missing or corrupt, so the other files cannot be interpreted.
    #[error(
        "open the log {dir}: {problem}. Nothing was changed. Hint: restore the directory from a \
         backup, or recover its records with `outbox log repair --dir {dir}`. If you do not need \
         them, move the directory away and start with an empty one"
    )]
    State {
        /// The directory.
        dir: PathBuf,
        /// What was found.
        problem: String,
    },
    /// A file operation failed.
    #[error("open the log: {0}")]
    Disk(#[from] DiskError),
}

/// Why nothing was stored.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AppendError {
    /// The bytes are not record batches, or not of the length announced.
    #[error("append to {topic}-{partition}: {source}")]
    Batch {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
        /// What is wrong.
        #[source]
        source: BatchError,
    },
    /// The request is invalid.
    #[error("append: {0}")]
    Invalid(String),
    /// The append does not fit in one WAL frame.
    #[error(
        "append: {bytes} bytes exceed the limit of {limit}. Hint: split the data into several \
         appends"
    )]
    TooLarge {
        /// Bytes of data.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The topic or partition does not exist.
    #[error("append to {topic}-{partition}: it does not exist. Hint: create the topic first")]
    Unknown {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
    },
    /// A batch exceeds its topic's size limit.
    #[error(
        "append to {topic}-{partition}: a batch of {bytes} bytes exceeds the topic's \
         max_message_bytes of {limit}. Hint: send smaller batches, or raise the limit"
    )]
    BatchTooLarge {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
        /// Bytes of the batch.
        bytes: usize,
        /// The limit.
        limit: u32,
    },
    /// A record without a key, published for a topic that is compacted.
    #[error(
        "publish to {topic}: the topic is compacted and rejects records without a key. Hint: give \
         these messages a key, or change the topic's cleanup policy"
    )]
    NoKey {
        /// The topic.
        topic: Arc<str>,
    },
    /// An offset that the partition does not have.
    #[error(
        "move the start of {topic}-{partition} to offset {offset}: the valid range is {first} to \
         {end}"
    )]
    OffsetOutOfRange {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
        /// The offset asked for.
        offset: i64,
        /// The first offset held.
        first: i64,
        /// The offset after the last record.
        end: i64,
    },
    /// A newer epoch of this publisher has appended.
    #[error(
        "append as {publisher:?}: epoch {epoch} is fenced, because epoch {newer} has already \
         appended"
    )]
    Fenced {
        /// The publisher.
        publisher: Arc<str>,
        /// Its epoch.
        epoch: i64,
        /// The newest seen.
        newer: i64,
    },
    /// The publisher belongs to another user.
    #[error(
        "append as {publisher:?}: this publisher belongs to another user. Hint: publish as the \
         user who created it, or release it with `outbox publisher release`"
    )]
    NotOwner {
        /// The publisher.
        publisher: Arc<str>,
    },
    /// The total or per-user limit of publishers is reached.
    #[error(
        "append as a new publisher: the limit of {limit} publishers is reached. Hint: delete \
         unused ones with `outbox publisher forget`"
    )]
    TooManyPublishers {
        /// The limit.
        limit: usize,
    },
    /// The total or per-user limit of committed offsets is reached.
    #[error(
        "commit offsets: {whose} have reached their limit, with {} offsets that take {} bytes of \
         each checkpoint. Hint: delete unused groups, or commit less metadata with each offset",
        taken.count,
        taken.bytes
    )]
    TooManyOffsets {
        /// Whose groups.
        whose: String,
        /// Their offsets.
        taken: crate::Taken,
    },
    /// The publisher reuses seqs for other records, because its store was restored from backup or
    /// copied.
    #[error(
        "append as {publisher:?}: seq {seq} is already stored for a different record: the \
         publisher was restored from backup, or two publishers share the name. Nothing was stored"
    )]
    Forked {
        /// The publisher.
        publisher: Arc<str>,
        /// The seq.
        seq: i64,
    },
    /// Some of the records are already durable. Send only the others.
    #[error("append: {} of the records are already stored", indexes.len())]
    Duplicates {
        /// Indexes into [`crate::Publication::sequences`], in order.
        indexes: Vec<usize>,
    },
    /// A batch of the producer before this one is missing.
    #[error(
        "append to {topic}-{partition} as producer {producer:?}: sequence {found} is out of \
         order, expected {expected}"
    )]
    OutOfOrder {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
        /// The producer.
        producer: Producer,
        /// The batch's first sequence.
        found: i32,
        /// The expected sequence.
        expected: i32,
    },
    /// The batch was stored, durably, so long ago that its offset is forgotten.
    #[error(
        "append to {topic}-{partition} as producer {producer:?}: sequence {found} was already \
         stored, before the producer's last {} batches",
        crate::limits::PRODUCER_BATCHES
    )]
    OldDuplicate {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
        /// The producer.
        producer: Producer,
        /// The batch's first sequence.
        found: i32,
    },
    /// A newer epoch of this producer exists.
    #[error("append as producer {producer:?}: its epoch is fenced by epoch {newer}")]
    StaleProducer {
        /// The producer.
        producer: Producer,
        /// The newest epoch.
        newer: i16,
    },
    /// The partition is not part of an open transaction of the producer, or the batch is not marked
    /// as part of one.
    #[error(
        "append to {topic}-{partition} as {transactional_id:?}: it is not part of an open \
         transaction. Hint: add the partition first, or abort the transaction if it timed out"
    )]
    NotInTransaction {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
        /// The producer's transactional id.
        transactional_id: Arc<str>,
    },
    /// The batch is part of a transaction, and its producer has no transactional id here.
    #[error(
        "append to {topic}-{partition} as producer {producer:?}: the producer has no \
         transactional id. Hint: initialize the producer again"
    )]
    NoTransactionalId {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
        /// The producer.
        producer: Producer,
    },
    /// The partition or the log does not know the producer: it has expired, or belongs to another
    /// log.
    #[error(
        "append to {topic}-{partition} as producer {producer:?}: the producer is unknown. Hint: \
         restart from sequence 0 with a new epoch or producer id"
    )]
    UnknownProducer {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
        /// The producer.
        producer: Producer,
    },
    /// The first batch of a transaction reuses sequence numbers of a finished transaction.
    #[error(
        "append to {topic}-{partition} as producer {producer:?}: sequence {found} was already \
         used in a finished transaction. Hint: abort this transaction and start again with a new \
         epoch"
    )]
    Reused {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
        /// The producer.
        producer: Producer,
        /// The batch's first sequence.
        found: i32,
    },
    /// The disk is full. Reads continue, and appends resume when there is space.
    #[error("append: the disk is full: {0}. Hint: free disk space, or shorten the retention")]
    Full(DiskError),
    /// The open-file limit is reached. Reads may fail too. Appends resume once other files are
    /// closed.
    #[error(
        "append: too many open files: {0}. Hint: raise the open-file limit (ulimit -n, or \
         LimitNOFILE in the systemd unit)"
    )]
    OutOfFiles(DiskError),
    /// The WAL is at its size limit, and a new checkpoint would be unreadable. Reads continue and
    /// nothing is lost, because the last checkpoint is kept.
    #[error(
        "append: cannot write a checkpoint: {0}. Hint: delete unused consumer groups, publishers \
         and topics"
    )]
    Checkpoint(DiskError),
    /// The log was found damaged when it was opened, and is served read-only.
    #[error(
        "append: the log is read-only: {0}. Hint: run `outbox log repair`, or restore a backup"
    )]
    ReadOnly(Damage),
    /// The disk failed: nothing can be known about what is durable until the log is opened again.
    #[error("append: the log stopped after a disk error: {0}. Hint: repair the disk and restart")]
    Failed(Arc<str>),
    /// The log is being closed.
    #[error("append: the log is closed")]
    Closed,
}

impl AppendError {
    /// Wraps a transient disk error ([`DiskError::may_pass`]).
    pub(crate) fn transient(error: DiskError) -> Self {
        match error.is_out_of_files() {
            true => Self::OutOfFiles(error),
            false => Self::Full(error),
        }
    }
}

/// Why nothing could be read.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FetchError {
    /// The topic or partition does not exist.
    #[error("read {topic}-{partition}: it does not exist")]
    Unknown {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
    },
    /// The offset is gone, or not yet there.
    #[error("read {topic}-{partition} at offset {offset}: the valid range is {first} to {end}")]
    OffsetOutOfRange {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
        /// The offset asked for.
        offset: i64,
        /// The first offset held.
        first: i64,
        /// The offset after the last record.
        end: i64,
    },
    /// A stored batch is corrupt. It is not served.
    #[error(
        "read {topic}-{partition} at offset {offset}: {damage}. Hint: stop the process that has \
         the log open. `outbox log verify` lists the corrupt data, and `outbox log repair` \
         discards it"
    )]
    Corrupt {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
        /// The offset asked for.
        offset: i64,
        /// The position and kind of the corruption.
        damage: Damage,
    },
    /// A file operation failed.
    #[error("read: {0}")]
    Disk(#[from] DiskError),
}

/// Why a partition was not compacted. What it holds is as before.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CompactError {
    /// A file operation failed.
    #[error("compact: {0}")]
    Disk(#[from] DiskError),
    /// A segment is corrupt.
    #[error("compact: {0}")]
    Damaged(Damage),
    /// The log rejected the result.
    #[error("compact: {0}")]
    Append(#[from] AppendError),
}

/// Why a topic was not created, changed or deleted.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TopicError {
    /// The name is invalid.
    #[error("create topic {name:?}: the name {reason}")]
    Name {
        /// The name.
        name: String,
        /// The reason.
        reason: String,
    },
    /// An option is out of bounds.
    #[error("set {option} of a topic to {value}: it must be {min} to {max}")]
    Option {
        /// The option.
        option: &'static str,
        /// Its value.
        value: u64,
        /// The minimum.
        min: u64,
        /// The maximum.
        max: u64,
    },
    /// A topic with this name exists.
    #[error("create topic {name:?}: it already exists")]
    Exists {
        /// The name.
        name: Arc<str>,
    },
    /// No topic has this name.
    #[error("find topic {name:?}: it does not exist")]
    Unknown {
        /// The name.
        name: Arc<str>,
    },
    /// The number of partitions of a topic can only grow.
    #[error(
        "give topic {name:?} {wanted} partitions: it has {partitions}, and the count can only grow"
    )]
    Partitions {
        /// The name.
        name: Arc<str>,
        /// Its partitions.
        partitions: u32,
        /// The number asked for.
        wanted: u32,
    },
    /// All topics together would have too many partitions.
    #[error(
        "create {wanted} partitions: the log has {partitions}, and the limit is {limit}. Hint: \
         delete unused topics, or use fewer partitions"
    )]
    Full {
        /// Partitions of all topics.
        partitions: u32,
        /// The number asked for.
        wanted: u32,
        /// The limit.
        limit: u32,
    },
    /// The topics that were auto-created for one user would exceed that user's share of the
    /// partitions.
    #[error(
        "create {wanted} partitions for {made_for}: the topics created for it already have \
         {partitions}, and the limit is {limit}. Hint: check whether it generates topic names. \
         Delete unused topics, or create this one with `outbox topic create`, which is exempt \
         from this limit"
    )]
    FullFor {
        /// The user for which they were created.
        made_for: Arc<str>,
        /// Partitions of its topics.
        partitions: u32,
        /// The number asked for.
        wanted: u32,
        /// The limit.
        limit: u32,
    },
    /// The log rejected the write.
    #[error(transparent)]
    Append(#[from] AppendError),
}
