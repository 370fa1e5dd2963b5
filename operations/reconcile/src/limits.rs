//! Every bound of a reconciliation, with what it costs to change it.

use chrono::TimeDelta;

/// Rows that are sorted in memory before they go to the disk: at most 24 MiB of the largest ones. Fewer make more
/// runs, which share [`MERGE_BYTES`].
pub const RUN_ROWS: usize = 400_000;

/// The read buffers of all runs of one ledger together, in bytes.
pub const MERGE_BYTES: usize = 16 * 1024 * 1024;

/// Messages of the outbox that one statement reads. Larger pages save little, and hold more memory.
pub const PAGE_ROWS: u32 = 20_000;

/// Bytes of keys and payloads in one fetch from a broker.
pub const FETCH_BYTES: usize = 1024 * 1024;

/// Examples of each finding that a report names, for each ledger. The rest are only counted.
pub const EXAMPLES: usize = 10;

/// Topics that a report names, those with the most losses.
pub const TOPICS: usize = 20;

/// The most notes about pruned topics, for each ledger.
pub const NOTES_MAX: usize = 5;

/// Parts of the window that a report's plot shows.
pub const SLICES: usize = 60;

/// The outbox is read from this long before the window. A message that was enqueued then and
/// applied within the window then needs no second scan.
pub const MARGIN: TimeDelta = TimeDelta::minutes(10);

/// The comparison fails if a partition returns nothing for this long without reporting its end.
pub const SILENCE_MAX: std::time::Duration = std::time::Duration::from_secs(30);
