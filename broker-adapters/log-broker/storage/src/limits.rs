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

/// A checkpoint also waits for this much WAL per segment that it must sync, and for as much WAL as
/// the last checkpoint's size, up to half of the WAL's limit. So 2,000 busy partitions are synced
/// once per 512 MiB.
pub const CHECKPOINT_BYTES_PER_FILE: u64 = 256 * 1024;

/// The longest time that records of a topic with `flush = async` are acknowledged but not synced,
/// except for the time that the sync takes.
pub const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// Default amount of WAL at which appends wait for the running checkpoint: the most disk the WAL
/// takes.
pub const WAL_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// Most data of one append, in bytes: it goes into one frame, which must fit one WAL file.
pub const APPEND_BYTES_MAX: usize = 12 * 1024 * 1024;

/// An append is large if it exceeds 1/N of a WAL file, 1 MiB by default. Large appends reach the
/// writer one at a time, so a small one waits for at most one of them.
pub const LARGE_APPENDS_OF_WAL_FILE: usize = 16;

/// A large append is written to its segment in chunks of 1/N of the threshold for large appends,
/// 256 KiB by default. Small appends commit between two chunks.
pub const PARTS_OF_LARGE_APPEND: usize = 4;

/// A segment or checkpoint is synced in the background after this many bytes. This bounds how much
/// data a concurrent WAL sync waits for.
pub const SYNC_BYTES: u64 = 4 * 1024 * 1024;

/// Where a sync group stops taking further appends, in bytes.
pub const GROUP_BYTES_MAX: usize = 13 * 1024 * 1024;

/// Most data of one append of a publisher, in bytes. The frame must also hold the records'
/// identities.
pub const PUBLICATION_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Largest record batch that a topic may take, in bytes. Fetch returns whole batches, so that a
/// reader's buffer must hold one.
pub const BATCH_BYTES_MAX: usize = 12 * 1024 * 1024;

/// Default limit of a topic's record batches, in bytes.
pub const BATCH_BYTES: usize = 4 * 1024 * 1024;

/// Most records of one batch. Bounds what a decoder reserves.
pub const BATCH_RECORDS_MAX: usize = 1024 * 1024;

/// Most headers of one record that the decoder accepts.
pub const RECORD_HEADERS_MAX: usize = 4 * 1024;

/// Bytes of appends that may wait for the writer; further callers wait for room.
pub const QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Requests that may wait for the writer; further callers wait for room.
pub const QUEUE_REQUESTS_MAX: usize = 4 * 1024;

/// Most files that one user's queued appends may write to. That user's further appends wait. This
/// is a few milliseconds of the writer's time, which delay all other users.
pub const QUEUE_FILES_OF_USER_MAX: usize = 64;

/// A file that must be opened or created counts as this many files.
pub const QUEUE_NEW_FILE: usize = 8;

/// This many committed offsets count as one file.
pub const QUEUE_COMMITS: usize = 16;

/// Most partitions of one transaction. Its markers are written to all of them at once, which blocks
/// all other writes.
pub const TRANSACTION_PARTITIONS_MAX: usize = 1_000;

/// How long the log reports that it accepts no appends after the disk rejected one, unless another
/// succeeds.
pub const REFUSAL_TOLD: Duration = Duration::from_secs(60);

/// How long to wait for the log's lock. The OS may still be cleaning up a killed process.
pub const LOCK_WAIT: Duration = Duration::from_secs(1);

/// The interval between attempts to take the lock.
pub const LOCK_RETRY: Duration = Duration::from_millis(10);

/// Longest topic name, in bytes: Kafka's limit, and it must be a directory name.
pub const TOPIC_BYTES_MAX: usize = 249;

/// Most partitions of one topic, and of all topics of a log together. Each one that is written to
/// holds a file open and has a line in every checkpoint.
pub const PARTITIONS_MAX: u32 = 100_000;

/// The topics auto-created for one user may have 1/N of the partitions that others have left. A
/// client that keeps inventing names therefore cannot fill the log.
pub const PARTITIONS_SHARES: usize = 4;

/// Most bytes of the topic settings that the log stores without interpreting them.
pub const KEPT_BYTES_MAX: usize = 1024;

/// Default time that compaction keeps tombstones, in ms. A consumer that is offline for longer may
/// miss a key's deletion.
pub const TOMBSTONE_RETENTION_MS: u64 = 24 * 60 * 60 * 1000;

/// A topic with compaction or expiry rolls its segment after this time, in ms, because the active
/// segment is not compacted.
pub const SEGMENT_AGE_MS: u64 = 60 * 60 * 1000;

/// Longest consumer-group name, in bytes.
pub const GROUP_NAME_BYTES_MAX: usize = 255;

/// Longest metadata of a committed offset, in bytes: Kafka's default.
pub const OFFSET_METADATA_BYTES_MAX: usize = 4 * 1024;

/// Largest checkpoint that is written or read, in bytes. The assertions at the end of this file
/// check that the other limits keep it far smaller.
pub const CHECKPOINT_FILE_BYTES_MAX: u64 = 1536 * 1024 * 1024;

/// Most offsets that all groups of a log may have: about 100 bytes of memory each, besides their
/// metadata.
pub const GROUP_OFFSETS_MAX: usize = 500_000;

/// Most checkpoint bytes for all group offsets, including their metadata.
pub const GROUP_OFFSETS_BYTES_MAX: usize = 128 * 1024 * 1024;

/// One user's groups may use 1/N of what others have left of both limits. A group belongs to the
/// user that first committed for it.
pub const GROUP_OFFSETS_SHARES: usize = 4;

/// Longest note of a server, with its key, in bytes.
pub const NOTE_BYTES_MAX: usize = 4 * 1024;

/// Most bytes that all notes may take of a checkpoint: some 100,000 users, rules or quotas.
pub const NOTES_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Ids of producers are below this, so that every client can represent them.
pub const PRODUCER_ID_MAX: i64 = 1 << 53;

/// Producer ids that a log skips when it opens, for each second since it issued the last one. If
/// the log is a restored copy, the original may have issued that many. The ids last for thirty
/// years.
pub const PRODUCER_IDS_A_SECOND: i64 = 64;

/// Longest publisher id, in bytes.
pub const PUBLISHER_BYTES_MAX: usize = 512;

/// Longest name of a user that publishers belong to, in bytes.
pub const OWNER_BYTES_MAX: usize = 255;

/// Most publishers of a log: one for each destination that a relay has ever delivered here. Each
/// has its memory, and its part of every checkpoint.
pub const PUBLISHERS_MAX: usize = 1_000;

/// Most publishers of one user, so that one user cannot exhaust the total.
pub const PUBLISHERS_OF_USER_MAX: usize = 250;

/// The minimum number of recent records that are remembered per publisher. An older record that is
/// sent again is stored twice. This must exceed a publisher's unacknowledged records, so it also
/// limits one publication. Each record costs 24 bytes of memory and 11 of each checkpoint.
pub const PUBLISHER_RECORDS: usize = 65_536;

/// Most ranges of one redelivery number that are kept for a publisher of log format 1.
pub const REDELIVERY_INTERVALS_MAX: usize = 65_536;

/// Records of a publisher that are evicted at a time.
pub const PUBLISHER_BLOCK: usize = 4_096;

/// Most records that are remembered for all publishers together. Eviction starts with the user that
/// has the most, and with that user's longest-idle publisher.
pub const PUBLISHERS_RECORDS_MAX: usize = 1_048_576;

/// Batches that are remembered of each producer in each partition: as many as Kafka's clients send
/// without waiting, so that any of them may be sent again. 16 bytes each.
pub const PRODUCER_BATCHES: usize = 5;

/// Most producers that are remembered, counting each once per partition that it appended to. Beyond
/// this, the longest idle are evicted as if they had expired. About 150 bytes each. The same limit
/// applies to the list of evicted producers, at about 50 bytes each.
pub const PRODUCERS_MAX: usize = 200_000;

/// One user's recently issued ids are limited to 1/N of [`PRODUCERS_MAX`]. Eviction starts with the
/// user that has the most producers.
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

/// Most transactional ids; further ones are rejected until idle ones are forgotten. A few hundred
/// bytes each.
pub const TRANSACTIONAL_IDS_MAX: usize = 50_000;

/// One user may have 1/N of the transactional ids, and of their checkpoint bytes, that others have
/// left. An id belongs to the user that first used it. The same share applies to aborted
/// transactions, by the owner of the producer id.
pub const TRANSACTIONAL_IDS_SHARES: usize = 4;

/// Most groups whose offsets are committed in one transaction.
pub const TRANSACTION_GROUPS_MAX: usize = 1_000;

/// Most offsets that are committed in one transaction. They are held in memory until its end; those
/// of all open ones together are bounded by [`GROUP_OFFSETS_MAX`].
pub const TRANSACTION_OFFSETS_MAX: usize = 20_000;

/// Most bytes that transactional ids, with what their open transactions span and commit, may take
/// of a checkpoint.
pub const TRANSACTIONS_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Most aborted transactions that are remembered, each counted in each partition. Readers of
/// committed records need them for as long as there are their records; beyond it no further
/// partition can be added to a transaction until retention or compaction has removed some.
pub const ABORTED_TRANSACTIONS_MAX: usize = 1_000_000;

/// Once a log has this many segments, none rolls before it reaches [`SEGMENT_BYTES`], whatever its
/// topic's setting.
pub const SEGMENTS_MAX: usize = 500_000;

/// Default size of a segment. Retention removes whole segments.
pub const SEGMENT_BYTES: u64 = 256 * 1024 * 1024;

/// How long a closing log continues to remove obsolete files.
pub const TIDY_AT_CLOSE_MAX: Duration = Duration::from_secs(2);

/// Smallest segment that may be configured.
pub const SEGMENT_BYTES_MIN: u64 = 1024;

/// Segment bytes between index entries. A fetch reads at most this much extra. Each entry costs 24
/// bytes of memory.
pub const INDEX_INTERVAL_BYTES: u64 = 64 * 1024;

/// Most segment files that are open for appends, or until the next checkpoint, under the usual
/// limit of 1,024 files per process. Beyond this, idle ones are closed. With a higher limit the log
/// uses a quarter of it, up to [`OPEN_SEGMENTS_MAX`].
pub const OPEN_SEGMENTS: usize = 256;

/// See [`OPEN_SEGMENTS`].
pub const OPEN_SEGMENTS_MAX: usize = 10_000;

/// Files that a log has open besides segments: of the WAL, of compaction, of reads, and directories
/// that are being synced.
pub const OPEN_OTHERS: usize = 64;

/// Most bytes that one fetch returns, except for a single larger batch.
pub const FETCH_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Bytes of read buffers that are kept for the next reads.
pub const FETCH_POOL_BYTES: usize = 16 * 1024 * 1024;

/// How long bytes of a segment count as checked: until then a server may send them from their file.
pub const CHECKED_FOR: Duration = Duration::from_secs(600);

/// The read size, in bytes, when locating batches to send directly from their file.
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

/// Most distinct keys in one compaction pass over a partition, at about 40 bytes of memory each. A
/// partition with more takes several passes.
pub const COMPACTION_KEYS_MAX: usize = 900_000;

/// Files and directories that are synced one after the other; more are synced by [`SYNC_THREADS`].
pub const SYNC_ALONE_MAX: usize = 16;

/// Threads that sync many files. They mostly wait for the disk, but their CPU time competes with
/// appends.
pub const SYNC_THREADS: usize = 8;

/// The nice increment of the checkpoint and compaction threads. On busy cores they get a sixth of
/// another thread's CPU time.
pub const HOUSE_KEEPING_NICE: i32 = 8;

/// Most findings of each kind that verification reports.
pub const VERIFY_FINDINGS_MAX: usize = 1000;

const _: () = assert!(APPEND_BYTES_MAX < WAL_FILE_BYTES as usize);
const _: () = assert!(APPEND_BYTES_MAX <= GROUP_BYTES_MAX);
const _: () = assert!(GROUP_BYTES_MAX < WAL_FILE_BYTES as usize);
const _: () = assert!(BATCH_BYTES <= BATCH_BYTES_MAX && BATCH_BYTES_MAX <= APPEND_BYTES_MAX);
const _: () = assert!(PUBLICATION_BYTES_MAX + PUBLISHER_RECORDS * 32 < GROUP_BYTES_MAX);
const _: () = assert!(CHECKPOINT_BYTES < WAL_BYTES_MAX);
const _: () = {
    // The most checkpoint bytes of each item, rounded up.
    let records = SEGMENTS_MAX * 256 + ABORTED_TRANSACTIONS_MAX * 160 + PRODUCERS_MAX * 640;
    let names = PARTITIONS_MAX as usize * (1024 + KEPT_BYTES_MAX) + PUBLISHERS_MAX * 2048;
    let state = NOTES_BYTES_MAX
        + GROUP_OFFSETS_BYTES_MAX
        + TRANSACTIONS_BYTES_MAX
        + PUBLISHERS_RECORDS_MAX * 32;
    // The rest is for what one frame adds beyond a limit.
    assert!(records + names + state < CHECKPOINT_FILE_BYTES_MAX as usize / 4 * 3);
};
