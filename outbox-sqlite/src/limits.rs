//! Every bound of this store, with what it costs to change it.

use std::time::Duration;

/// How long a writer waits for another process's transaction. After that the store counts as
/// unavailable: the relay backs off, and a service gets `database is locked`.
pub const BUSY_TIMEOUT: Duration = Duration::from_secs(10);

/// How long maintenance waits for a lock before it defers the step.
pub const HOUSEKEEPING_TIMEOUT: Duration = Duration::from_millis(50);

/// Connections for short reads. Each costs a thread and a page cache of 2 MB at most.
pub const READERS_MAX: u32 = 4;

/// Connections of a service's own pool, see [`crate::pool`]. Writers take turns, so more only help
/// readers.
pub const POOL_MAX: u32 = 8;

/// Rows that a statement hands over at a time between SQLite's thread and ours. At sqlx's default
/// of 50 the two threads wake each other too often.
pub const ROW_BUFFER: usize = 1_024;

/// Rows of one multi-row insert. SQLite allows 32,766 parameters; beyond some dozens of rows
/// nothing is gained.
pub const INSERT_ROWS: usize = 64;

/// Messages in one request row, and in one read of the requests by a leader.
pub const REQUEST_MESSAGES_MAX: usize = outbox_core::limits::REQUEST_MESSAGES_MAX;

/// Seqs that one read after a marker examines. A long read transaction delays the checkpoint.
pub const MARKER_SCAN_SEQS: i64 = 100_000;

/// Messages that retention examines in one write transaction, which blocks writers for about 5 ms.
pub const RETENTION_CHUNK_MESSAGES: i64 = 2_000;

/// Retention transactions of one round, so that a round ends.
pub const RETENTION_CHUNKS_MAX: u32 = 50;

/// Size of the write-ahead log (64 MiB) above which maintenance empties it, and to which it is
/// truncated after a checkpoint.
pub const WAL_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Size of the write-ahead log (512 MiB) above which `outbox doctor` reports that a reader blocks
/// the checkpoint.
pub const WAL_BYTES_ALARM: u64 = 8 * WAL_BYTES_MAX;

/// Maintenance deletes a relay's row this long after its last heartbeat. That is far beyond any
/// lease TTL, so it does not affect leadership.
pub const RELAY_ROW_AGE: Duration = Duration::from_secs(7 * 24 * 3600);

/// Unused: `outbox_core::census` bounds the rows that are counted.
#[doc(hidden)]
pub const BACKLOG_ROWS_ASKED: u32 = 10_000;

/// Operators see a relay as gone after this long without a heartbeat. Relays decide leadership by
/// their own clocks.
pub const RELAY_SILENCE_MAX: Duration = Duration::from_secs(60);

/// Unused, like [`BACKLOG_ROWS_ASKED`].
#[doc(hidden)]
pub const BACKLOG_ROWS_MEASURED: u32 = 1_000;

/// The window over which release 3d6b46d measured `seqs_per_second`.
#[doc(hidden)]
#[deprecated(note = "relays measure the rate; see `LeadReport::sent_per_second`")]
pub const RATE_WINDOW: Duration = Duration::from_secs(2);

/// The idle time after which release 3d6b46d reported a `seqs_per_second` of 0.
#[doc(hidden)]
#[deprecated(note = "relays measure the rate; see `LeadReport::sent_per_second`")]
pub const RATE_IDLE: Duration = Duration::from_secs(10);

/// Delivery records in one page of a listing, if the caller sets no limit.
pub const EXCEPTIONS_DEFAULT: usize = outbox_core::limits::EXCEPTIONS_DEFAULT;

/// The most delivery records in one page of a listing: about 4 MB with the longest error texts.
pub const EXCEPTIONS_MAX: usize = outbox_core::limits::EXCEPTIONS_MAX;

const _: () = assert!(INSERT_ROWS * 9 < 32_766, "SQLite's limit of parameters");
const _: () = assert!(
    HOUSEKEEPING_TIMEOUT.as_millis() <= 50,
    "the contract's bound"
);
