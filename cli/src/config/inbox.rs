//! `[[inbox]]`: inboxes whose consumers a relay watches.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::sections::{command, program_only};
use super::value::{Secret, Span};

/// An inbox in another database than the store.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct InboxSettings {
    /// The URL of its database.
    pub url: Secret,
    /// A program, with its arguments, that prints the database password.
    #[serde(default, deserialize_with = "command", serialize_with = "program_only")]
    pub password_command: Option<Vec<String>>,
    /// Authenticate with RDS IAM tokens.
    #[serde(default)]
    pub rds_iam: bool,
    /// The AWS region of the database; `None`: from the host name or the environment.
    pub rds_iam_region: Option<String>,
    /// Its schema, on Postgres; `None`: that of the store.
    pub schema: Option<String>,
    /// An alert fires when one of its consumers lags by this long.
    #[serde(default = "unapplied_after")]
    pub unapplied_after: Span,
}

/// Returns the default lag for that alert, which also applies to the store's own inbox.
pub fn unapplied_after() -> Span {
    Span(Duration::from_secs(20 * 60))
}
