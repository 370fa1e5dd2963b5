//! The result of one check of `outbox doctor`.

use chrono::{DateTime, Utc};
use serde::Serialize;
use std::time::Duration;

/// The result of one check of `outbox doctor`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Finding {
    /// How bad.
    pub severity: Severity,
    /// Short name, stable: `xmin_held`, `sequence_cache`, ….
    pub check: String,
    /// One sentence with the numbers.
    pub text: String,
    /// A hint on how to fix it; empty if the check passed.
    pub cure: String,
}

impl Finding {
    pub(crate) const UNKNOWN: &str = "unknown: ";

    /// Returns whether the check [could not be made](crate::store_rules::unknown_finding).
    pub fn is_unknown(&self) -> bool {
        self.text.starts_with(Self::UNKNOWN)
    }
}

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The check passed.
    Ok,
    /// It needs attention soon.
    Warning,
    /// Messages stop, or could be lost.
    Error,
}

/// Age from now, for status lines.
pub fn age(since: DateTime<Utc>, now: DateTime<Utc>) -> Duration {
    (now - since).to_std().unwrap_or_default()
}

/// Returns a finding. `bad` is its severity and its hint, or `None` if the check passed.
pub fn finding(check: &str, text: &str, bad: Option<(Severity, String)>) -> Finding {
    let (severity, cure) = bad.unwrap_or((Severity::Ok, String::new()));
    Finding {
        severity,
        check: check.to_owned(),
        text: text.to_owned(),
        cure,
    }
}
