//! Tombstones and binary keys. The outbox stores a non-null payload and a text key, so a header
//! marks each of the two.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
pub use commitsend_lite::internal::decode_key;
pub use commitsend_lite::{KEY_ENCODING_HEADER, TOMBSTONE_HEADER};

use crate::message::{Class, Failure, Headers, Pending};

/// Kafka Connect's type of the key, for Kafka's `debezium` format: `string`, `uuid`, `int16`, `int32`
/// or `int64`, after `optional ` for a nullable column. The default is `string`.
pub const KEY_TYPE_HEADER: &str = "outbox-key-type";
/// The name of the message's store. A relay that serves several stores sets it on every message,
/// and replaces a value that the service has set.
pub const STORE_HEADER: &str = "outbox-store";

const TRUE: &str = "true";
const BASE64_NAME: &str = "base64";

impl Pending {
    /// Returns the key of this message's Kafka record.
    ///
    /// # Errors
    /// A permanent failure if [`KEY_ENCODING_HEADER`] is unknown or does not match the key.
    pub fn record_key(&self) -> Result<Option<Cow<'_, [u8]>>, Failure> {
        let Some(key) = self.key.as_deref() else {
            return Ok(None);
        };
        match self.header(KEY_ENCODING_HEADER) {
            None => Ok(Some(key.as_bytes().into())),
            Some(BASE64_NAME) => match BASE64.decode(key) {
                Ok(key) => Ok(Some(key.into())),
                Err(error) => Err(permanent(format!(
                    "header {KEY_ENCODING_HEADER} is base64, but the key is not: {error} Hint: \
                     use the standard alphabet, with padding and without line breaks"
                ))),
            },
            Some(other) => Err(permanent(format!(
                "header {KEY_ENCODING_HEADER} must be base64, not {other:?}"
            ))),
        }
    }

    /// Returns the value of this message's Kafka record: the payload, or `None` for a tombstone.
    ///
    /// # Errors
    /// A permanent failure if a tombstone has a payload or no key, or if [`TOMBSTONE_HEADER`] is
    /// neither `true` nor `false`.
    pub fn record_value(&self) -> Result<Option<&[u8]>, Failure> {
        match self.header(TOMBSTONE_HEADER) {
            None | Some("false") => Ok(Some(&self.payload)),
            Some(TRUE) if !self.payload.is_empty() => Err(permanent(format!(
                "header {TOMBSTONE_HEADER} is true, but the payload has {} bytes. Hint: enqueue a \
                 tombstone with an empty payload",
                self.payload.len()
            ))),
            Some(TRUE) if self.key.is_none() => Err(permanent(format!(
                "header {TOMBSTONE_HEADER} is true, but the message has no key. Hint: enqueue a \
                 tombstone with the key to delete"
            ))),
            Some(TRUE) => Ok(None),
            Some(other) => Err(permanent(format!(
                "header {TOMBSTONE_HEADER} must be true or false, not {other:?}"
            ))),
        }
    }

    /// Returns the value of one of the message's own headers.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.as_deref()?.get(name).map(String::as_str)
    }
}

/// Converts a record's key to a message's key. Sets [`KEY_ENCODING_HEADER`] if it is not text.
pub fn encode_key(key: &[u8], headers: &mut Headers) -> String {
    let is_text = !has(headers, KEY_ENCODING_HEADER, BASE64_NAME);
    match std::str::from_utf8(key) {
        Ok(text) if is_text => text.to_owned(),
        _ => {
            headers.insert(KEY_ENCODING_HEADER.to_owned(), BASE64_NAME.to_owned());
            BASE64.encode(key)
        }
    }
}

fn has(headers: &Headers, name: &str, value: &str) -> bool {
    headers.get(name).is_some_and(|found| found == value)
}

fn permanent(text: String) -> Failure {
    let class = Class::Permanent;
    Failure { class, text }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Message;

    #[test]
    fn any_key_survives_encoding_and_decoding() {
        for key in [&b"text"[..], b"YQ==", b"\xff\x00", b""] {
            for marked in [false, true] {
                let mut headers = match marked {
                    true => Message::bytes("t", "").binary_key(key).headers,
                    false => Headers::new(),
                };
                let text = encode_key(key, &mut headers);
                assert_eq!(decode_key(text, &headers), key);
                assert_eq!(headers.is_empty(), !marked && key.is_ascii());
            }
        }
    }
}
