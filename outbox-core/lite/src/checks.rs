//! Checks arguments against the limits, before anything is written.

use std::time::Duration;

use crate::conventions::TYPE_HEADER;
use crate::{limits, Headers, InvalidMessage};

/// The longest event type that fits in the headers.
pub(crate) const TYPE_BYTES_MAX: usize = limits::HEADERS_BYTES_MAX - TYPE_HEADER.len();

/// Checks a topic's length and characters.
pub(crate) fn check_topic(topic: &str) -> Result<(), InvalidMessage> {
    if topic.is_empty() {
        return Err(InvalidMessage::Empty { field: "topic" });
    }
    size("topic", topic.len(), limits::TOPIC_BYTES_MAX)?;
    if matches!(topic, "." | "..") {
        return Err(InvalidMessage::TopicFolder {
            topic: topic.to_owned(),
        });
    }
    match topic.char_indices().find(|&(_, c)| !is_topic_char(c)) {
        None => Ok(()),
        Some((at, found)) => Err(InvalidMessage::TopicCharacter {
            topic: topic.to_owned(),
            found,
            at,
        }),
    }
}

/// Returns whether a topic may contain `c`.
pub fn is_topic_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-')
}

pub(crate) fn check_headers(headers: &Headers) -> Result<(), InvalidMessage> {
    if headers.len() > limits::HEADERS_MAX {
        return Err(InvalidMessage::TooManyHeaders {
            count: headers.len(),
            limit: limits::HEADERS_MAX,
        });
    }
    let mut total = 0;
    for (name, value) in headers {
        if name.is_empty() || !name.bytes().all(|b| b.is_ascii_graphic()) {
            return Err(InvalidMessage::HeaderName { name: name.clone() });
        }
        if value.contains('\0') {
            return Err(InvalidMessage::Nul {
                field: "header value",
            });
        }
        total += name.len() + value.len();
    }
    if total > limits::HEADERS_BYTES_MAX {
        let bytes = headers.get(TYPE_HEADER).map_or(0, String::len);
        size("type", bytes, TYPE_BYTES_MAX)?;
    }
    size("headers", total, limits::HEADERS_BYTES_MAX)
}

/// Checks that `span` is between `least` and `days_max` days.
pub(crate) fn check_span(
    field: &'static str,
    span: Duration,
    least: Duration,
    days_max: u64,
) -> Result<(), InvalidMessage> {
    if (least..=Duration::from_secs(86_400 * days_max)).contains(&span) {
        return Ok(());
    }
    let (seconds, least) = (span.as_secs_f64(), least.as_millis());
    let problem = format!("is {seconds} s: give {least} ms to {days_max} days");
    Err(InvalidMessage::argument(field, problem))
}

pub(crate) fn text(field: &'static str, value: &str, limit: usize) -> Result<(), InvalidMessage> {
    if value.is_empty() {
        return Err(InvalidMessage::Empty { field });
    }
    // PostgreSQL's text cannot hold NUL, so no store accepts it.
    if value.contains('\0') {
        return Err(InvalidMessage::Nul { field });
    }
    size(field, value.len(), limit)
}

pub(crate) fn size(field: &'static str, bytes: usize, limit: usize) -> Result<(), InvalidMessage> {
    if bytes > limit {
        return Err(InvalidMessage::TooLong {
            field,
            bytes,
            limit,
        });
    }
    Ok(())
}
