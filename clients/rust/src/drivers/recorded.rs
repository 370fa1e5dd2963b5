//! Converts a stored row back into a message, for the `Recorder` of every driver.

use chrono::DateTime;
use outbox_core::{Headers, Message};
use uuid::Uuid;

/// id, topic, key, content type, headers, and the two times in microseconds since 1970.
type Fields = (
    Uuid,
    String,
    Option<String>,
    Option<String>,
    Option<Headers>,
    Option<i64>,
    Option<i64>,
);

/// `fields` is a JSON array of [`Fields`].
pub(crate) fn message(fields: &str, payload: Vec<u8>) -> Message {
    let (id, topic, key, content_type, headers, deliver_after, expires_at): Fields =
        serde_json::from_str(fields).expect("enqueue stores only valid messages");
    Message {
        id,
        topic,
        key,
        payload: payload.into(),
        content_type: content_type.unwrap_or_else(|| "application/json".to_owned()),
        headers: headers.unwrap_or_default(),
        deliver_after: deliver_after.and_then(DateTime::from_timestamp_micros),
        expires_at: expires_at.and_then(DateTime::from_timestamp_micros),
    }
}
