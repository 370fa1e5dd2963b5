//! The JSON that a deferred message needs beside its key and payload. Every language reads it.

use chrono::{DateTime, Utc};
use outbox_core::{Headers, Record, TOMBSTONE_HEADER};
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Envelope {
    pub(crate) topic: String,
    pub(crate) content_type: Option<String>,
    pub(crate) headers: Headers,
    /// Always null, because a [`Record`] has only text headers.
    #[serde(skip_deserializing)]
    raw_headers: (),
    pub(crate) time: DateTime<Utc>,
    #[serde(default)]
    tombstone: bool,
    /// When the first attempt failed, for the retry policy's `max_age`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failing_since: Option<DateTime<Utc>>,
}

impl Envelope {
    pub(crate) fn write(record: &Record, failing_since: Option<DateTime<Utc>>) -> Vec<u8> {
        let envelope = Self {
            topic: record.partition.topic.to_string(),
            content_type: record.content_type.clone(),
            headers: record.headers.clone(),
            raw_headers: (),
            time: record.timestamp,
            tombstone: record.is_tombstone(),
            failing_since,
        };
        serde_json::to_vec(&envelope).expect("its keys are strings")
    }

    /// Sets `failing_since` in a stored envelope, and keeps the fields of other writers.
    pub(crate) fn amend(json: &[u8], failing_since: Option<DateTime<Utc>>) -> Vec<u8> {
        let amended = failing_since.and_then(|since| {
            let mut fields: serde_json::Map<_, _> = serde_json::from_slice(json).ok()?;
            fields.insert("failing_since".to_owned(), serde_json::json!(since));
            serde_json::to_vec(&fields).ok()
        });
        amended.unwrap_or_else(|| json.to_vec())
    }

    pub(crate) fn read(json: &[u8]) -> serde_json::Result<Self> {
        let mut envelope: Self = serde_json::from_slice(json)?;
        if envelope.tombstone {
            let headers = &mut envelope.headers;
            headers.insert(TOMBSTONE_HEADER.to_owned(), "true".to_owned());
        }
        Ok(envelope)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn envelope_of_another_language_is_read() {
        let json = r#"{"topic": "orders", "content_type": null, "headers": {"x": "y"},
            "raw_headers": [["x", "eQ=="], ["n", null]], "time": "2026-03-01T09:30:00+01:00",
            "tombstone": true, "later": 1}"#;
        let envelope = Envelope::read(json.as_bytes()).expect("readable");
        assert_eq!(envelope.time.to_rfc3339(), "2026-03-01T08:30:00+00:00");
        let names: Vec<_> = envelope.headers.keys().collect();
        assert_eq!(names, [TOMBSTONE_HEADER, "x"]);

        let since = Some(envelope.time);
        let amended = Envelope::amend(json.as_bytes(), since);
        assert!(String::from_utf8_lossy(&amended).contains(r#"["x","eQ=="]"#));
        assert_eq!(
            Envelope::read(&amended).expect("readable").failing_since,
            since
        );
    }
}
