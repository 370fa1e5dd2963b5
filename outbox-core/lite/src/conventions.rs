//! What headers add to a message: its event type, a tombstone, and a binary key.

use base64::engine::general_purpose::STANDARD as BASE64;
use base64::Engine;
use bytes::Bytes;
use serde::Serialize;

use crate::checks::{text, TYPE_BYTES_MAX};
use crate::follow_up::choose;
use crate::{Headers, InvalidMessage, Message, Record};

/// The event type, which is CloudEvents' `type`. Without it, the type is the topic.
pub const TYPE_HEADER: &str = "ce_type";
/// With the value `true`, marks a message with a key and an empty payload as a tombstone. Kafka
/// gets a record with a null value.
pub const TOMBSTONE_HEADER: &str = "outbox-tombstone";
/// With the value `base64`, marks the key as standard base64 of a binary key. Kafka gets the bytes.
pub const KEY_ENCODING_HEADER: &str = "outbox-key-encoding";

const TRUE: &str = "true";
const BASE64_NAME: &str = "base64";

impl Message {
    /// Creates an event of an entity, with `body` as JSON. Give all events of the entity one topic
    /// and its id as [`Message::key`]: order holds only within a topic and key.
    ///
    /// # Errors
    /// `event_type` is empty or too long, or `body` cannot be serialized.
    pub fn event<T: Serialize + ?Sized>(
        topic: impl Into<String>,
        event_type: &str,
        body: &T,
    ) -> Result<Self, InvalidMessage> {
        text("type", event_type, TYPE_BYTES_MAX)?;
        Ok(Self::json(topic, body)?.with_type(event_type))
    }

    /// Sets the event type of any message. An empty one means the topic.
    pub fn with_type(self, event_type: impl Into<String>) -> Self {
        let event_type = event_type.into();
        choose(self.id, TYPE_HEADER, &event_type);
        self.header(TYPE_HEADER, event_type)
    }

    /// Returns the event type, which is the topic unless one was set.
    pub fn event_type(&self) -> &str {
        event_type(&self.headers, &self.topic)
    }

    /// Creates a tombstone, which deletes `key` from a compacted Kafka topic.
    pub fn tombstone(topic: impl Into<String>, key: impl ToString) -> Self {
        let message = Self::bytes(topic, Bytes::new());
        message.key(key).header(TOMBSTONE_HEADER, TRUE)
    }

    /// Sets a key of arbitrary bytes. It is stored as base64, which counts against the key's limit.
    pub fn binary_key(self, key: impl AsRef<[u8]>) -> Self {
        choose(self.id, KEY_ENCODING_HEADER, BASE64_NAME);
        self.key(BASE64.encode(key))
            .header(KEY_ENCODING_HEADER, BASE64_NAME)
    }
}

impl Record {
    /// Returns the event type, which is the topic unless the message had one.
    pub fn event_type(&self) -> &str {
        event_type(&self.headers, &self.partition.topic)
    }

    /// Returns whether this record is a tombstone, as opposed to a record with an empty payload.
    pub fn is_tombstone(&self) -> bool {
        self.payload.is_empty() && has(&self.headers, TOMBSTONE_HEADER, TRUE)
    }

    /// For a source whose broker has null values: makes [`TOMBSTONE_HEADER`] agree with the value
    /// that the broker returned. A null value without a key deletes nothing, and is no tombstone.
    pub fn mark_null_value(&mut self, is_null: bool) {
        if is_null && self.key.is_some() {
            self.headers
                .insert(TOMBSTONE_HEADER.to_owned(), TRUE.to_owned());
        } else if has(&self.headers, TOMBSTONE_HEADER, TRUE) {
            self.headers.remove(TOMBSTONE_HEADER);
        }
    }
}

/// Converts a message's key to a record's key. A key that is not the base64 that its header claims
/// stays as it is, so that the record can still be consumed.
pub fn decode_key(key: String, headers: &Headers) -> Bytes {
    let decoded = has(headers, KEY_ENCODING_HEADER, BASE64_NAME).then(|| BASE64.decode(&key));
    match decoded {
        Some(Ok(key)) => key.into(),
        _ => key.into(),
    }
}

fn event_type<'a>(headers: &'a Headers, topic: &'a str) -> &'a str {
    let header = headers.get(TYPE_HEADER).filter(|name| !name.is_empty());
    header.map_or(topic, String::as_str)
}

fn has(headers: &Headers, name: &str, value: &str) -> bool {
    headers.get(name).is_some_and(|found| found == value)
}
