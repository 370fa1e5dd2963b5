//! The error of an argument that breaks a limit.

use std::fmt;

use chrono::{DateTime, Utc};

use crate::limits;

/// Why a message was rejected. Nothing was written.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InvalidMessage {
    /// A field is longer than its limit.
    TooLong {
        /// Name of the field.
        field: &'static str,
        /// Its size.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// A required field is empty.
    Empty {
        /// Name of the field.
        field: &'static str,
    },
    /// A text holds a NUL character, which PostgreSQL cannot store.
    Nul {
        /// Name of the field.
        field: &'static str,
    },
    /// The topic has a character outside `[A-Za-z0-9._-]`.
    TopicCharacter {
        /// The topic.
        topic: String,
        /// The character.
        found: char,
        /// Its byte position.
        at: usize,
    },
    /// The topic is `.` or `..`, which cannot name a directory.
    TopicFolder {
        /// The topic.
        topic: String,
    },
    /// No longer returned: headers in [`RESERVED_HEADERS`](crate::RESERVED_HEADERS) are accepted.
    #[doc(hidden)]
    HeaderReserved {
        /// The name.
        name: String,
    },
    /// A header's name is empty or not printable ASCII.
    HeaderName {
        /// The name.
        name: String,
    },
    /// More headers than allowed.
    TooManyHeaders {
        /// How many.
        count: usize,
        /// The limit.
        limit: usize,
    },
    /// A time is after the year 9999.
    TooLate {
        /// Name of the field.
        field: &'static str,
        /// The time.
        time: DateTime<Utc>,
    },
    /// The message would expire before it may be delivered.
    ExpiresBeforeDelivery {
        /// `deliver_after`.
        after: DateTime<Utc>,
        /// `expires_at`.
        expires: DateTime<Utc>,
    },
    /// The body could not be serialised.
    Json(String),
    /// An argument of a timer, a dedup key or an erasure is invalid.
    Argument {
        /// Name of the argument.
        field: &'static str,
        /// What is wrong with it, as the rest of the sentence.
        problem: String,
    },
}

impl InvalidMessage {
    pub(crate) fn argument(field: &'static str, problem: impl Into<String>) -> Self {
        let problem = problem.into();
        Self::Argument { field, problem }
    }
}

impl fmt::Display for InvalidMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&match self {
            Self::TooLong {
                field,
                bytes,
                limit,
            } => {
                format!("{field} is {bytes} bytes long, the limit is {limit}")
            }
            Self::Empty { field } => {
                format!("{field} is empty: give at least one character, or leave it out")
            }
            Self::Nul { field } => {
                format!("{field} contains a NUL character, which no store accepts")
            }
            Self::TopicCharacter { topic, found, at } => {
                format!("topic {topic:?} has {found:?} at byte {at}: allowed are A-Z a-z 0-9 . _ -")
            }
            Self::TopicFolder { topic } => {
                format!("topic {topic:?} is the name of a folder to brokers: use another one")
            }
            Self::HeaderReserved { name } => format!(
                "header {name:?} is reserved by the outbox. Hint: set the corresponding message \
                 field, or use another name"
            ),
            Self::HeaderName { name } => format!(
                "header name {name:?} must be printable ASCII without spaces, and not empty"
            ),
            Self::TooManyHeaders { count, limit } => {
                format!("headers: {count} of them, the limit is {limit}")
            }
            Self::TooLate { field, time } => {
                let year = limits::YEAR_END;
                format!("{field} is {time}: give a time before the year {year}")
            }
            Self::ExpiresBeforeDelivery { after, expires } => format!(
                "expires_at {expires} is not after deliver_after {after}: it could never be \
                 delivered"
            ),
            Self::Json(cause) => format!("payload cannot be serialised as JSON: {cause}"),
            Self::Argument { field, problem } => format!("{field} {problem}"),
        })
    }
}

impl std::error::Error for InvalidMessage {}
