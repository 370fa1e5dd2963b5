//! What the reader knows about the backlog.

use chrono::{DateTime, Utc};

/// The reader's part of a progress report.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReaderStatus {
    /// The enqueue time of the oldest record that a worker has, or the time since which part of the
    /// source is unreadable.
    pub(crate) waits_since: Option<DateTime<Utc>>,
    /// Records in the source that are not finished; `None` if that is unknown.
    pub(crate) waiting: Option<u64>,
    /// A record has arrived, or there is none to read.
    pub(crate) has_fetched: bool,
    /// A worker has a record.
    pub(crate) is_busy: bool,
    /// Records that the source deleted unread, and that no heartbeat has carried yet.
    pub(crate) lost: u64,
}
