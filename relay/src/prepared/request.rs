//! What a client sends to prepare a message.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chrono::{DateTime, Datelike, Utc};
use outbox_core::{Headers, Message};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::limits::{PREPARED_CHECK_AFTER, PREPARED_CHECK_AFTER_MAX};

/// The body of `POST /v1/prepared`. `docs/openapi/prepared.json` says what each field means.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PrepareRequest {
    id: Option<Uuid>,
    topic: String,
    key: Option<String>,
    #[serde(default, deserialize_with = "given")]
    payload: Option<Box<RawValue>>,
    payload_base64: Option<String>,
    content_type: Option<String>,
    #[serde(default)]
    headers: Headers,
    deliver_after: Option<DateTime<Utc>>,
    expires_at: Option<DateTime<Utc>>,
    check_after: Option<u64>,
}

/// `null` is a payload like any other.
fn given<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::<RawValue>::deserialize(deserializer).map(Some)
}

impl PrepareRequest {
    /// Returns how long the client has to decide before the first check.
    ///
    /// # Errors
    /// Names the limits.
    pub(super) fn check_after(&self) -> Result<Duration, String> {
        let wait = self
            .check_after
            .map_or(PREPARED_CHECK_AFTER, Duration::from_secs);
        match (Duration::from_secs(1)..=PREPARED_CHECK_AFTER_MAX).contains(&wait) {
            true => Ok(wait),
            false => Err(format!(
                "check_after is {} seconds, but must be 1 to {}",
                wait.as_secs(),
                PREPARED_CHECK_AFTER_MAX.as_secs()
            )),
        }
    }

    /// Returns the message, without checking its limits.
    ///
    /// # Errors
    /// When there is no payload, or two.
    pub(super) fn into_message(self) -> Result<Message, String> {
        for (name, time) in [
            ("deliver_after", self.deliver_after),
            ("expires_at", self.expires_at),
        ] {
            if let Some(time) = time.filter(|time| !(1970..=9999).contains(&time.year())) {
                return Err(format!(
                    "{name} is in the year {}, but must be in 1970 to 9999",
                    time.year()
                ));
            }
        }
        let message = match (self.payload, self.payload_base64) {
            // The JSON text is kept, so long numbers lose no digits.
            (Some(json), None) => {
                Message::bytes(self.topic, json.get().to_owned()).content_type("application/json")
            }
            (None, Some(text)) => {
                let bytes = STANDARD.decode(text);
                let bytes = bytes.map_err(|e| format!("payload_base64 is not base64: {e}"))?;
                Message::bytes(self.topic, bytes)
            }
            _ => {
                return Err(
                    "set exactly one of payload (any JSON value) and payload_base64".to_owned(),
                );
            }
        };
        Ok(Message {
            id: self.id.unwrap_or(message.id),
            key: self.key,
            content_type: self.content_type.unwrap_or(message.content_type),
            headers: self.headers,
            deliver_after: self.deliver_after,
            expires_at: self.expires_at,
            ..message
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(json: &str) -> Result<Message, String> {
        let request: PrepareRequest = serde_json::from_str(json).map_err(|e| e.to_string())?;
        request.into_message()
    }

    #[test]
    fn a_json_payload_stays_as_it_was_written() {
        for payload in [
            "null",
            "{\"b\":1.10,  \"a\":123456789012345678901234567890}",
        ] {
            let json = format!("{{\"topic\":\"t\",\"payload\":{payload}}}");
            let message = message(&json).expect("valid");
            assert_eq!(&message.payload[..], payload.as_bytes());
            assert_eq!(message.content_type, "application/json");
        }
    }

    #[test]
    fn a_payload_is_given_in_one_way() {
        for wrong in [
            r#"{"topic":"t"}"#,
            r#"{"topic":"t","payload":1,"payload_base64":"MQ=="}"#,
            r#"{"topic":"t","payload_base64":"?"}"#,
            r#"{"topic":"t","payload":1,"deliver_after":"-9999-01-01T00:00:00Z"}"#,
            r#"{"topic":"t","payload":1,"check_url":"http://elsewhere"}"#,
        ] {
            message(wrong).expect_err(wrong);
        }
        let bytes = message(r#"{"topic":"t","payload_base64":"AP8="}"#).expect("valid");
        assert_eq!(&bytes.payload[..], [0, 255]);
        assert_eq!(bytes.content_type, "application/octet-stream");
    }
}
