//! What the processes of a consumer have reported to its inbox, as a reconciliation reads it.
//!
//! Times are ages in seconds, because the inbox's clock need not agree with the store's.

use chrono::{DateTime, Utc};

/// A run of a process, which may have ended: its instance, the ages of its start and of its last
/// heartbeat, whether it is running, whether it has stopped cleanly, and its report as JSON
/// (`consumer/README.md`).
pub type RunRow = (String, f64, f64, bool, bool, Option<String>);

/// An instance's last report of progress: its name, the report's age, when its oldest unapplied
/// message was enqueued, and how many messages wait.
pub type ProgressRow = (String, f64, Option<DateTime<Utc>>, Option<i64>);

/// A dead letter without its content: its number, its message and when it died.
pub type LetterRow = (i64, Option<uuid::Uuid>, DateTime<Utc>);
