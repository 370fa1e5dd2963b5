//! The bounds of this store.

use std::time::Duration;

/// How long a gap stays open without a row. A row takes its number within 1 s after its
/// `created_at`, and exists within 1 s more. The rest is a margin.
pub(crate) const GAP_GRACE: Duration = Duration::from_secs(4);

/// The shortest time between two checks for gaps that can close.
pub(crate) const GAP_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Gaps that `outbox_head` holds itself. Each of its changes writes them to the binary log twice.
pub(crate) const HEAD_GAPS_MAX: usize = 32;

/// Messages without a seq that searches and previews see.
pub(crate) const PROVISIONAL_ROWS: usize = 250_000;

/// Rows that get their seqs in one transaction.
pub(crate) const SEQUENCE_ROWS: usize = 16_384;

/// Ranges in one condition. With many more, the optimizer scans the whole table.
pub(crate) const RANGES_MAX: usize = 1_000;

/// Runs that the sweep checks in one round of maintenance.
pub(crate) const SWEEP_RUNS: usize = 10_000;

/// The highest numbers, which the sweep checks in every round, and `doctor` too.
pub(crate) const SWEEP_NEWEST_NUMBERS: i64 = 2_000;

/// A relay writes its heartbeat's row this often. It is below [`RELAY_SILENCE_SECONDS`].
pub(crate) const HEARTBEAT_ROW_INTERVAL: Duration = Duration::from_secs(50);

/// A connection to a replica is replaced after this long, so that it notices a promotion.
pub(crate) const REPLICA_CONNECTION_LIFETIME: Duration = Duration::from_secs(1);

/// A connection is replaced after this long, so that it follows an address that has moved.
pub(crate) const CONNECTION_LIFETIME: Duration = Duration::from_secs(20);

/// How long a connection attempt may take, unless the URL sets a timeout.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// While a statement runs, another connection checks this often that the server still has it.
pub(crate) const WATCH_INTERVAL: Duration = Duration::from_secs(4);

/// The bytes that the slowest supported link, at 20 kB/s, carries in one [`WATCH_INTERVAL`].
pub(crate) const UPLOAD_BYTES_PER_WATCH: usize = 80_000;

/// A visit waits this long for a lock. It is below [`WATCH_INTERVAL`], so one connection suffices.
pub(crate) const VISIT_LOCK_SECONDS: u32 = 1;

/// Dead messages that a visit counts for each destination.
pub(crate) const VISIT_DEAD_MAX: u32 = 1_000;

/// Rows of one multi-row statement.
pub(crate) const STATEMENT_ROWS: usize = 500;

/// Seqs or ids in one statement's list.
pub(crate) const LIST_MAX: usize = 50_000;

/// Statements are sent together up to this size.
pub(crate) const PACKET_BYTES: usize = 1024 * 1024;

/// The least `max_allowed_packet`, which is MariaDB's default.
pub(crate) const ALLOWED_PACKET_MIN: u64 = 16 * 1024 * 1024;

/// Seqs that one read after a marker examines.
pub(crate) const MARKER_SCAN_SEQS: i64 = 100_000;

/// Messages that retention examines in one transaction.
pub(crate) const RETENTION_CHUNK: i64 = 2_000;

/// A round of retention stops after this long.
pub(crate) const RETENTION_ROUND: Duration = Duration::from_secs(20);

/// Operators see a relay as gone after this many seconds without a heartbeat.
pub(crate) const RELAY_SILENCE_SECONDS: u32 = 60;
