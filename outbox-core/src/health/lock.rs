//! The sessions whose locks block a store or an inbox.

use std::fmt;

use super::finding::finding;
use crate::health::{Finding, Severity};

/// A shorter wait is ordinary contention.
const REPORTED_SECONDS: f64 = 3.0;

/// A session that others wait for, directly or not, and that waits for no lock itself.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Blocker {
    /// Names it, as in `session 4711`.
    pub session: String,
    /// What else the server shows of it, such as its user. It has no statement, which can hold data.
    pub details: String,
    /// A table that is waited for, if the server shows one.
    pub table: Option<String>,
    /// The longest wait for it, in seconds.
    pub waited_seconds: f64,
    /// This login waits for it to read one of the outbox's tables.
    pub blocks_reads: bool,
    /// How to end it.
    pub hint: String,
}

impl Blocker {
    /// Returns the check `locks` for the longest wait.
    #[doc(hidden)]
    pub fn finding(all: &[Self]) -> Finding {
        let lasting = all
            .iter()
            .filter(|one| one.waited_seconds >= REPORTED_SECONDS);
        match lasting.max_by(|a, b| a.waited_seconds.total_cmp(&b.waited_seconds)) {
            Some(one) => finding(
                "locks",
                &one.to_string(),
                Some((Severity::Warning, one.hint.clone())),
            ),
            None => finding("locks", "no session is seen to be blocked", None),
        }
    }
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A client chooses its own name, and must not forge a hint with it.
        let plain = |text: &str| {
            text.replace(
                |c: char| !c.is_alphanumeric() && !" ,._-@/".contains(c),
                "?",
            )
        };
        f.write_str(&self.session)?;
        if !self.details.is_empty() {
            write!(f, " ({})", plain(&self.details))?;
        }
        write!(
            f,
            " holds a lock, and others have waited {:.0} s",
            self.waited_seconds
        )?;
        match &self.table {
            Some(table) => write!(f, " for table {}", plain(table)),
            None => f.write_str(" for it"),
        }
    }
}
