//! A dead letter as JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use chrono::{DateTime, SecondsFormat, Utc};
use outbox_broker_kit::Buried;
use outbox_core::limits::ERROR_TEXT_BYTES_MAX;
use serde_json::{Value, json};

/// ZooKeeper refuses requests beyond 1 MiB, path and ACLs included.
const NODE_BYTES_MAX: usize = 1_000_000;

/// `letter` with the whole record; without its headers and payload where a node has no room for
/// them. It is at its offset still.
pub fn letter(letter: &Buried, now: DateTime<Utc>) -> Vec<u8> {
    let (record, error) = (&letter.record, &letter.error);
    let key = record.key.as_deref().map(String::from_utf8_lossy);
    let mut said = json!({
        "message_id": record.id,
        "topic": &*record.partition.topic,
        "partition": record.partition.partition,
        "offset": record.offset,
        "attempts": letter.attempts,
        "error": &error[..error.floor_char_boundary(ERROR_TEXT_BYTES_MAX)],
        "dead_at": now.to_rfc3339_opts(SecondsFormat::Millis, true),
    });
    let without_content = said.to_string();
    said["key"] = json!(key);
    said["content_type"] = json!(record.content_type);
    said["headers"] = json!(record.headers);
    match std::str::from_utf8(&record.payload) {
        Ok(text) => said["payload"] = text.into(),
        Err(_) => said["payload_base64"] = Value::String(BASE64.encode(&record.payload)),
    }
    let whole = said.to_string();
    match whole.len() <= NODE_BYTES_MAX {
        true => whole.into(),
        false => without_content.into(),
    }
}
