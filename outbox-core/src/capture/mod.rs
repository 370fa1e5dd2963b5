//! What `outbox capture` does alike on every database: options, presets, column maps and health.
//!
//! A store reads its catalog, supplies a [`Dialect`] for the [`Mapping`], and installs the trigger.

mod column;
mod health;
mod ids;
mod mapping;
mod preset;
mod template;

use serde::Serialize;

pub use column::{Column, Kind};
pub use health::{Captured, Observed, State, among_other_stores, findings};
pub use ids::{IdScope, Origin};
pub use mapping::{Dialect, Mapping};
pub use preset::Preset;

use crate::message::{Pending, StoreError};

/// The header in which a trigger states why it could not map a row.
const ERROR_HEADER: &str = "outbox-capture-error";

/// The `expires_at` of such a message, in microseconds since 1970. It keeps relays that do not know
/// the header from sending the message.
const UNMAPPED_EXPIRY: i64 = 1_000_000;

/// Returns why `message` must not be sent, if a trigger could not map its row and no operator has
/// repaired it.
pub fn unmapped_cause(message: &Pending) -> Option<String> {
    let cause = message.headers.as_ref()?.get(ERROR_HEADER)?;
    Some(format!(
        "capture failed: {cause}. Hint: repair the message and remove its header {ERROR_HEADER} \
         with `outbox dead edit`, or discard it"
    ))
}

/// Makes the message of a row that could not be mapped unreadable instead of expired, so that it
/// becomes dead with its cause. A repaired one gets neither mark.
pub fn admit(message: &mut Pending) {
    let expiry = message.expires_at.map(|at| at.timestamp_micros());
    if expiry != Some(UNMAPPED_EXPIRY) {
        return;
    }
    let cause = unmapped_cause(message);
    if cause.is_some() || message.redelivery > 0 {
        message.expires_at = None;
        message.unreadable = message.unreadable.take().or(cause.map(Into::into));
    }
}

/// How rows become messages. A field that is set replaces the preset's value.
///
/// A template is text with `{column}` or `{column/json/path}` placeholders.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// Supplies the defaults for a well-known table.
    pub preset: Option<Preset>,
    /// The topic: text or a template. Required without a preset.
    pub topic: Option<String>,
    /// Pairs of a value of `topic` and the topic to use instead.
    pub topic_map: Vec<(String, String)>,
    /// The payload: a column or a template. Required without a preset.
    pub payload: Option<String>,
    /// The key: a column or a template.
    pub key: Option<String>,
    /// The message ID: a column or a template. A value that is not a UUID gives a stable UUID.
    pub id: Option<String>,
    /// Where an ID that is derived from such a value is unique. By default a trigger keeps its
    /// scope. A new one is global in this database, and includes the store in its copies.
    pub id_scope: Option<IdScope>,
    /// The store is one of several, so a new trigger includes it in derived IDs by default.
    pub has_other_stores: bool,
    /// The content type: text or a template. The default depends on the payload's type.
    pub content_type: Option<String>,
    /// Pairs of a header name and its text or template. They are added to the preset's headers.
    pub headers: Vec<(String, String)>,
    /// A column that holds headers as a JSON object.
    pub headers_from: Option<String>,
    /// Makes a tombstone of each row that has a key and a NULL or empty payload.
    pub tombstone_on_empty: bool,
    /// An SQL condition. Only rows that satisfy it are copied.
    pub filter: Option<String>,
    /// Also copies the unsent rows that the table already holds.
    pub backfill: bool,
    /// For the backfill: the SQL condition that selects the unsent rows.
    pub unsent: Option<String>,
    /// For the backfill: the columns that order the rows.
    pub order_by: Vec<String>,
    /// For CAP: the time zone of the application, as a name or as `+hh:mm`. The default is UTC.
    pub time_zone: Option<String>,
    /// Allows a superuser to capture a table that this less privileged role owns.
    pub trust_owner: Option<String>,
    /// Checks everything and returns the SQL, but changes nothing.
    pub dry_run: bool,
}

/// What a store's `install` or `remove` did, or would do in a dry run.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Report {
    /// The table, as a qualified SQL name.
    pub table: String,
    /// What happened to the trigger.
    pub change: Change,
    /// The number of rows that the backfill copied. `None` without a backfill.
    pub backfilled: Option<u64>,
    /// Whether nothing was changed because this was a dry run.
    pub dry_run: bool,
    /// The equivalent SQL script. Empty if there is nothing to do.
    pub sql: String,
    /// What may lose, delay or change messages, each with its hint.
    pub warnings: Vec<String>,
    /// The topics that rows can get. `*` stands for a placeholder.
    #[serde(skip)]
    pub topics: Vec<String>,
}

impl Report {
    /// Returns a report without a backfill, warnings or topics.
    pub fn new(table: String, change: Change, sql: String, dry_run: bool) -> Self {
        Self {
            table,
            change,
            backfilled: None,
            dry_run,
            sql,
            warnings: Vec::new(),
            topics: Vec::new(),
        }
    }

    /// Records that a backfill copied `rows` rows, of which `unmapped` became dead messages.
    pub fn note_backfill(&mut self, rows: u64, unmapped: u64) {
        self.backfilled = Some(rows);
        if unmapped > 0 {
            self.warnings.push(format!(
                "backfilled rows that cannot be mapped: {unmapped}. Hint: `outbox failures` shows \
                 their causes once a relay has read them"
            ));
        }
        if rows > 0 && self.change != Change::Installed {
            let text = "these rows follow the newer rows that were already captured";
            self.warnings.insert(0, text.to_owned());
        }
    }
}

/// What happened to a table's trigger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Change {
    /// The table was not captured before.
    Installed,
    /// The column map was replaced, or a disabled trigger was enabled.
    Updated,
    /// The table is no longer captured.
    Removed,
    /// The table was already in the requested state.
    Unchanged,
}

/// Why a table's capture was not changed. Completes "failed to …".
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The table does not exist.
    #[error(
        "find table {0}: it does not exist. Hint: write SCHEMA.TABLE, and put a name with capital \
         letters in double quotes, as in SQL"
    )]
    NoSuchTable(String),
    /// The options do not fit the table, or the table cannot be captured.
    #[error("capture the table: {0}")]
    Invalid(String),
    /// The database is unavailable, or rejected the change.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Returns [`Error::Invalid`].
pub fn invalid(problem: impl std::fmt::Display, hint: impl std::fmt::Display) -> Error {
    Error::Invalid(format!("{problem}. Hint: {hint}"))
}

/// Returns the error for something that the database does not allow.
pub fn rejected(problem: impl Into<String>, hint: impl Into<String>) -> Error {
    Error::Store(StoreError::Refused {
        problem: problem.into(),
        cure: hint.into(),
    })
}
