//! Every bound of a reconciliation, with what it costs to change it.

use chrono::TimeDelta;

/// Rows that are sorted in memory before they go to the disk: at most 24 MiB of the largest ones. Fewer make more
/// runs, which share [`MERGE_BYTES`].
pub const RUN_ROWS: usize = 400_000;

/// Bytes that all runs of one ledger are read ahead by.
pub const MERGE_BYTES: usize = 16 * 1024 * 1024;

/// Messages of the outbox that one statement reads. Larger pages save little, and hold more memory.
pub const PAGE_ROWS: u32 = 20_000;

/// Bytes of keys and payloads of one answer of a broker.
pub const FETCH_BYTES: usize = 1024 * 1024;

/// Examples of each finding that a report names, for each ledger. The numbers tell the rest.
pub const EXAMPLES: usize = 10;

/// Topics that a report names, those with the most losses.
pub const TOPICS: usize = 20;

/// Notes about topics of which a ledger has forgotten some messages, for each ledger.
pub const NOTES_MAX: usize = 5;

/// Parts of the window that a report's plot shows.
pub const SLICES: usize = 60;

/// The outbox is read from so long before the window on: what was enqueued then and applied within the window is
/// known without another look.
pub const MARGIN: TimeDelta = TimeDelta::minutes(10);

/// A partition that gives nothing for so long, and does not say that it has ended, cannot be compared.
pub const SILENCE_MAX: std::time::Duration = std::time::Duration::from_secs(30);
