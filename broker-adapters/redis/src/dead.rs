//! A dead letter: the record as an entry of a stream, so that a consumer can read it again.

use std::sync::Arc;

use outbox_broker_kit::{Buried, Envelope, MessageFormat};
use outbox_core::limits::ERROR_TEXT_BYTES_MAX;
use outbox_core::{Pending, encode_key};
use redis::Cmd;

use crate::entry::{PREFIX, added};

/// Media type of a body whose record names none.
const UNKNOWN: &str = "application/octet-stream";

/// The command that adds a record to `stream`, with headers for its origin and its error.
pub(crate) fn dead_letter(stream: &str, letter: &Buried) -> Cmd {
    let (record, error) = (&letter.record, &letter.error);
    let error = &error[..error.floor_char_boundary(ERROR_TEXT_BYTES_MAX)];
    let mut headers = record.headers.clone();
    headers.extend([
        (
            "outbox-dead-partition".to_owned(),
            record.partition.partition.to_string(),
        ),
        ("outbox-dead-offset".to_owned(), record.offset.to_string()),
        (
            "outbox-dead-attempts".to_owned(),
            letter.attempts.to_string(),
        ),
        ("outbox-dead-error".to_owned(), error.to_owned()),
    ]);
    let key = record.key.as_deref();
    let message = Pending {
        seq: 0,
        id: record.id.unwrap_or_default(),
        topic: record.partition.topic.clone(),
        key: key.map(|key| encode_key(key, &mut headers).into()),
        payload: record.payload.clone(),
        content_type: record.content_type.as_deref().unwrap_or(UNKNOWN).into(),
        headers: Some(Arc::new(headers)),
        created_at: record.timestamp,
        deliver_after: None,
        expires_at: None,
        late: false,
        attempts: 0,
        redelivery: 0,
        unreadable: None,
    };
    let mut envelope = Envelope::new(&message, MessageFormat::Binary, PREFIX);
    if record.id.is_none() {
        // Of two letters with one id a consumer would apply the first only.
        envelope.headers.retain(|(name, _)| name != "ce_id");
    }
    added(stream, None, &envelope, MessageFormat::Binary)
}
