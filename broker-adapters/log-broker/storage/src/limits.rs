//! Every bound of the log, with what it costs to raise it.

use std::time::Duration;

/// Sync groups start on this boundary, in bytes, so that a torn write never touches a block that
/// holds acknowledged data. Each sync group wastes half of it on average.
pub const WAL_BLOCK_BYTES: u64 = 4 * 1024;

/// Default size of one WAL file. It is zero-filled before use, which takes about 50 ms at
/// start; a frame never straddles two files.
pub const WAL_FILE_BYTES: u64 = 16 * 1024 * 1024;

/// Smallest WAL file that may be configured.
pub const WAL_FILE_BYTES_MIN: u64 = 4 * WAL_BLOCK_BYTES;

/// Default amount of WAL after which a checkpoint is made. More means fewer segment syncs, a
/// longer recovery (about one second for each GiB), and more WAL files before the first one is
/// used again: making one costs as much as filling it.
pub const CHECKPOINT_BYTES: u64 = 64 * 1024 * 1024;

/// A checkpoint also waits until there is so much WAL for each segment that it has to sync, and as much as the last one
/// took itself, up to half of the most that the WAL may take: 2,000 busy partitions are synced for every 512 MiB then.
pub const CHECKPOINT_BYTES_PER_FILE: u64 = 256 * 1024;

/// The longest time that records of a topic with `flush = async` are acknowledged but not synced,
/// but for the time that the sync takes.
pub const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// Default amount of WAL at which appends wait for the running checkpoint: the most disk the WAL
/// takes.
pub const WAL_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// Most data of one append, in bytes: it goes into one frame, which must fit one WAL file.
pub const APPEND_BYTES_MAX: usize = 12 * 1024 * 1024;

/// An append that fills more than this part of a WAL file, 1 MiB by default, is a large one: those come to the writer one at a
/// time, so that small ones wait for one of them at most.
pub const LARGE_APPENDS_OF_WAL_FILE: usize = 16;

/// Parts of the smallest large append that are written to its segment at a time, 256 KiB by default; small ones have their
/// frames between two.
pub const PARTS_OF_LARGE_APPEND: usize = 4;

/// Bytes of a file, a segment or a checkpoint, that are written before they are synced in the background: frames that are being
/// synced meanwhile wait for no more.
pub const SYNC_BYTES: u64 = 4 * 1024 * 1024;

/// Where a sync group stops taking further appends, in bytes.
pub const GROUP_BYTES_MAX: usize = 13 * 1024 * 1024;

/// Most data of one append of a publisher, in bytes: beside it stand its records' identities in the frame.
pub const PUBLICATION_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Largest record batch that a topic may take, in bytes. Fetch returns whole batches, so that a reader's buffer must
/// hold one.
pub const BATCH_BYTES_MAX: usize = 12 * 1024 * 1024;

/// Largest record batch that a topic takes unless it was told otherwise, in bytes.
pub const BATCH_BYTES: usize = 4 * 1024 * 1024;

/// Most records of one batch. Bounds what a decoder reserves.
pub const BATCH_RECORDS_MAX: usize = 1024 * 1024;

/// Most headers of one record that the decoder accepts.
pub const RECORD_HEADERS_MAX: usize = 4 * 1024;

/// Bytes of appends that may wait for the writer; further callers wait for room.
pub const QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Requests that may wait for the writer; further callers wait for room.
pub const QUEUE_REQUESTS_MAX: usize = 4 * 1024;

/// Files to which appends of one user may write that wait for the writer; further ones of his wait for those. A few milliseconds
/// of the writer's time, for which all others wait.
pub const QUEUE_FILES_OF_USER_MAX: usize = 64;

/// One that has to be opened or made counts for so many.
pub const QUEUE_NEW_FILE: usize = 8;

/// So many offsets of a group count for one.
pub const QUEUE_COMMITS: usize = 16;

/// Most partitions of one transaction: its end is written to all of them at once, while everybody waits.
pub const TRANSACTION_PARTITIONS_MAX: usize = 1_000;

/// For how long a log counts as one that takes no appends when the disk has refused one and none has passed since.
pub const REFUSAL_TOLD: Duration = Duration::from_secs(60);

/// How long a log that is open already is waited for: the system may still be clearing away a process that was killed.
pub const LOCK_WAIT: Duration = Duration::from_secs(1);

/// How often it is looked whether it is free.
pub const LOCK_RETRY: Duration = Duration::from_millis(10);

/// Longest topic name, in bytes: Kafka's limit, and it must be a directory name.
pub const TOPIC_BYTES_MAX: usize = 249;

/// Most partitions of one topic, and of all topics of a log together. Each one that is written to
/// holds a file open and has a line in every checkpoint.
pub const PARTITIONS_MAX: u32 = 100_000;

/// Topics that were made for one and the same, who had only named them, have so many-th part of the partitions that others left: a
/// program that makes up ever new names leaves most of the log to them.
pub const PARTITIONS_SHARES: usize = 4;

/// Most bytes that the settings of a topic may take which the log only keeps.
pub const KEPT_BYTES_MAX: usize = 1024;

/// Default time that compaction keeps tombstones, in ms: a reader that was away for longer may miss
/// that a key is gone.
pub const TOMBSTONE_RETENTION_MS: u64 = 24 * 60 * 60 * 1000;

/// A segment of a topic that is compacted, or whose records expire, takes no more after this time, in ms, for what is still
/// appended to is not compacted.
pub const SEGMENT_AGE_MS: u64 = 60 * 60 * 1000;

/// Longest consumer-group name, in bytes.
pub const GROUP_NAME_BYTES_MAX: usize = 255;

/// Longest text that a group may leave with an offset, in bytes: Kafka's default.
pub const OFFSET_METADATA_BYTES_MAX: usize = 4 * 1024;

/// Largest checkpoint, in bytes: one that is larger is neither written nor read. What may end in it is bounded far
/// below, by the limits that this is held against at the end of this file.
pub const CHECKPOINT_FILE_BYTES_MAX: u64 = 1536 * 1024 * 1024;

/// Most offsets that all groups of a log may have: about 100 bytes of memory each, besides their texts.
pub const GROUP_OFFSETS_MAX: usize = 500_000;

/// Most bytes that they may take of a checkpoint, with their texts.
pub const GROUP_OFFSETS_BYTES_MAX: usize = 128 * 1024 * 1024;

/// The groups of one user have so many-th part of what others left of both: whoever was the first to commit for a group has it.
pub const GROUP_OFFSETS_SHARES: usize = 4;

/// Longest note of a server, with its key, in bytes.
pub const NOTE_BYTES_MAX: usize = 4 * 1024;

/// Most bytes that all notes may take of a checkpoint: some 100,000 users, rules or quotas.
pub const NOTES_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Ids of producers are below this, so that every client can represent them.
pub const PRODUCER_ID_MAX: i64 = 1 << 53;

/// So many ids of producers a log passes over when it is opened, for each second since it gave out the last one: as many as
/// it may have given out itself, if this is a copy that was restored. They last for thirty years.
pub const PRODUCER_IDS_A_SECOND: i64 = 64;

/// Longest publisher id, in bytes.
pub const PUBLISHER_BYTES_MAX: usize = 512;

/// Longest name of a user that publishers belong to, in bytes.
pub const OWNER_BYTES_MAX: usize = 255;

/// Most publishers of a log: one for each destination that a relay has ever delivered here. Each has its
/// memory, and its part of every checkpoint.
pub const PUBLISHERS_MAX: usize = 1_000;

/// Most publishers that belong to one user, so that nobody takes the room of all others.
pub const PUBLISHERS_OF_USER_MAX: usize = 250;

/// Records that are remembered of each publisher, at least: the last ones it stored. One that is sent
/// again later than that is stored a second time. It must be more than a publisher may have sent
/// without knowing what became of it, and so it is also the most records of one publication. 24 bytes
/// of memory and 11 of each checkpoint for one.
pub const PUBLISHER_RECORDS: usize = 65_536;

/// Most ranges of one redelivery number that are kept for a publisher of log format 1.
pub const REDELIVERY_INTERVALS_MAX: usize = 65_536;

/// Records of a publisher that are forgotten at a time.
pub const PUBLISHER_BLOCK: usize = 4_096;

/// Most records that are remembered of all publishers together. Beyond it the user who has most forgets first, and of
/// his publishers the one that has been idle for longest.
pub const PUBLISHERS_RECORDS_MAX: usize = 1_048_576;

/// Batches that are remembered of each producer in each partition: as many as Kafka's clients send
/// without waiting, so that any of them may be sent again. 16 bytes each.
pub const PRODUCER_BATCHES: usize = 5;

/// Producers that are remembered in all partitions together, each counted in each partition it
/// appended to. Beyond it those idle for longest are forgotten, as if they had expired. About 150
/// bytes each. As many are remembered that have to begin anew in a partition, at about 50 bytes.
pub const PRODUCERS_MAX: usize = 200_000;

/// The ids that were given to one user lately are so many-th part of that at most; and when too many have appended, those of
/// whoever has most are forgotten first.
pub const PRODUCERS_SHARES: usize = 4;

/// Default time in ms after which an idle producer is forgotten: Kafka's
/// `producer.id.expiration.ms`.
pub const PRODUCER_EXPIRY_MS: u64 = 24 * 60 * 60 * 1000;

/// Default time in ms after which an idle transactional id is forgotten: Kafka's
/// `transactional.id.expiration.ms`.
pub const TRANSACTIONAL_ID_EXPIRY_MS: u64 = 7 * 24 * 60 * 60 * 1000;

/// Default of the longest time in ms that a transaction may stay open: Kafka's
/// `transaction.max.timeout.ms`. Readers of committed records wait for it for as long.
pub const TRANSACTION_TIMEOUT_MAX_MS: u64 = 15 * 60 * 1000;

/// Longest transactional id, in bytes.
pub const TRANSACTIONAL_ID_BYTES_MAX: usize = 512;

/// Most transactional ids; further ones are refused until idle ones are forgotten. A few hundred
/// bytes each.
pub const TRANSACTIONAL_IDS_MAX: usize = 50_000;

/// The transactional ids of one user are so many-th part of those that others left, and so is what they may take of a
/// checkpoint: whoever was the first to use an id has it. So are his transactions that were aborted, by whose the producer is.
pub const TRANSACTIONAL_IDS_SHARES: usize = 4;

/// Most groups whose offsets are committed in one transaction.
pub const TRANSACTION_GROUPS_MAX: usize = 1_000;

/// Most offsets that are committed in one transaction. They are held in memory until its end; those
/// of all open ones together are bounded by [`GROUP_OFFSETS_MAX`].
pub const TRANSACTION_OFFSETS_MAX: usize = 20_000;

/// Most bytes that transactional ids, with what their open transactions span and commit, may take of a
/// checkpoint.
pub const TRANSACTIONS_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Most aborted transactions that are remembered, each counted in each partition. Readers of committed records
/// need them for as long as there are their records; beyond it no further partition can be added to a
/// transaction until retention or compaction has removed some.
pub const ABORTED_TRANSACTIONS_MAX: usize = 1_000_000;

/// Segments of a log beyond which none is closed before it has [`SEGMENT_BYTES`], however small its topic
/// wants them.
pub const SEGMENTS_MAX: usize = 500_000;

/// Default size of a segment. Retention removes whole segments.
pub const SEGMENT_BYTES: u64 = 256 * 1024 * 1024;

/// For how long a log that is being closed goes on removing files that are no longer needed.
pub const TIDY_AT_CLOSE_MAX: Duration = Duration::from_secs(2);

/// Smallest segment that may be configured.
pub const SEGMENT_BYTES_MIN: u64 = 1024;

/// Distance of index entries, in bytes of segment. A fetch reads at most so much in vain; 24
/// bytes of memory for each.
pub const INDEX_INTERVAL_BYTES: u64 = 64 * 1024;

/// Segment files that may be open for appends at a time, or wait open for the next checkpoint, where
/// the system allows a process no more than 1,024 files, the usual limit; beyond it those that are
/// idle are closed. Where it allows more, a quarter of that, at most [`OPEN_SEGMENTS_MAX`].
pub const OPEN_SEGMENTS: usize = 256;

/// See [`OPEN_SEGMENTS`].
pub const OPEN_SEGMENTS_MAX: usize = 10_000;

/// Files that a log has open besides segments: of the WAL, of compaction, of reads, and folders that are
/// being synced.
pub const OPEN_OTHERS: usize = 64;

/// Most bytes that one fetch returns, but for a single larger batch.
pub const FETCH_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Bytes of read buffers that are kept for the next reads.
pub const FETCH_POOL_BYTES: usize = 16 * 1024 * 1024;

/// How long bytes of a segment count as checked: until then a server may send them from their file.
pub const CHECKED_FOR: Duration = Duration::from_secs(600);

/// Bytes that are read at a time when the batches that are to be sent from their file are looked for.
pub const RANGE_WALK_BYTES: usize = 4 * 1024;

/// A fetch of no more than this is copied out of its buffer, which would otherwise be held by it.
pub const FETCH_COPY_BYTES: usize = 64 * 1024;

/// Bytes that are read at a time when a segment is read through.
pub const SCAN_BYTES: usize = 1024 * 1024;

/// Largest decompressed size of a batch that a producer sends, in bytes. A small batch can claim to
/// be huge.
pub const OPENED_BATCH_BYTES_MAX: usize = BATCH_BYTES_MAX;

/// Largest decompressed size of a batch that is already stored, in bytes. Logs of format 1 can hold
/// batches above [`OPENED_BATCH_BYTES_MAX`].
pub const STORED_OPENED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Keys that one compaction of a partition keeps apart, at about 40 bytes of memory each; what has
/// more is compacted in several rounds.
pub const COMPACTION_KEYS_MAX: usize = 900_000;

/// Files and folders that are synced one after the other; more are synced by [`SYNC_THREADS`].
pub const SYNC_ALONE_MAX: usize = 16;

/// Threads that sync many files. Each waits for the disk nearly all of its time, and what is left takes processors from those
/// whose appends are synced meanwhile.
pub const SYNC_THREADS: usize = 8;

/// By so much checkpoints and compaction are nicer than the rest of the process: where processors are scarce they get a sixth of
/// what another thread gets.
pub const HOUSE_KEEPING_NICE: i32 = 8;

/// Most findings of each kind that a check of a log tells.
pub const VERIFY_FINDINGS_MAX: usize = 1000;

const _: () = assert!(APPEND_BYTES_MAX < WAL_FILE_BYTES as usize);
const _: () = assert!(APPEND_BYTES_MAX <= GROUP_BYTES_MAX);
const _: () = assert!(GROUP_BYTES_MAX < WAL_FILE_BYTES as usize);
const _: () = assert!(BATCH_BYTES <= BATCH_BYTES_MAX && BATCH_BYTES_MAX <= APPEND_BYTES_MAX);
const _: () = assert!(PUBLICATION_BYTES_MAX + PUBLISHER_RECORDS * 32 < GROUP_BYTES_MAX);
const _: () = assert!(CHECKPOINT_BYTES < WAL_BYTES_MAX);
const _: () = {
    // What each takes of a checkpoint at most, rounded up.
    let records = SEGMENTS_MAX * 256 + ABORTED_TRANSACTIONS_MAX * 160 + PRODUCERS_MAX * 640;
    let names = PARTITIONS_MAX as usize * (1024 + KEPT_BYTES_MAX) + PUBLISHERS_MAX * 2048;
    let state = NOTES_BYTES_MAX
        + GROUP_OFFSETS_BYTES_MAX
        + TRANSACTIONS_BYTES_MAX
        + PUBLISHERS_RECORDS_MAX * 32;
    // The rest is for what one frame adds beyond a limit.
    assert!(records + names + state < CHECKPOINT_FILE_BYTES_MAX as usize / 4 * 3);
};
