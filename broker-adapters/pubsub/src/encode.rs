//! A message in Pub/Sub's terms: CloudEvents attributes and headers are attributes, as Google's own
//! binding has it.

use bytes::Bytes;
use outbox_broker_kit::{Envelope, MessageFormat, Opened};
use outbox_core::Pending;
use prost::Message;
use uuid::Uuid;

use crate::protocol::PubsubMessage;

/// How names of CloudEvents attributes begin.
const PREFIX: &str = "ce-";
/// The payload's media type.
const CONTENT_TYPE: &str = "content-type";
/// The namespace of derived ids. It must never change, or inboxes would not recognise old messages.
const NAMESPACE: Uuid = Uuid::from_u128(0x9a53_41d7_06be_5c0f_a2e8_74c1_3d90_b56e);

/// Encodes `message`. Ordered delivery needs an `ordering_key`.
pub fn wire_message(message: &Pending, format: MessageFormat, ordering_key: Option<&str>) -> Bytes {
    let envelope = Envelope::new(message, format, PREFIX);
    let headers = envelope.headers.into_iter();
    let content_type = (CONTENT_TYPE.to_owned(), envelope.content_type.to_owned());
    let wire_message = PubsubMessage {
        data: envelope.payload,
        attributes: headers
            .map(|(name, value)| (name.into_owned(), value.into_owned()))
            .chain((!format.is_raw()).then_some(content_type))
            .collect(),
        message_id: String::new(),
        ordering_key: ordering_key.unwrap_or_default().to_owned(),
    };
    wire_message.encode_to_vec().into()
}

/// What came out of `subscription`. A message of another producer is known by the id that Google
/// gave it, and its ordering key is its key.
pub fn opened(mut wire_message: PubsubMessage, subscription: &str) -> Opened {
    let content_type = wire_message.attributes.remove(CONTENT_TYPE);
    let mut opened = Opened::of(
        wire_message.attributes,
        content_type,
        wire_message.data,
        PREFIX,
    );
    if opened.id.is_none() {
        let name = format!("{subscription}\n{}", wire_message.message_id);
        opened.id = Some(Uuid::new_v5(&NAMESPACE, name.as_bytes()));
    }
    // The raw format has no key attribute either.
    if opened.topic.is_none() {
        let key = Some(wire_message.ordering_key).filter(|key| !key.is_empty());
        opened.key = opened.key.or(key);
    }
    opened
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_of_another_producer_is_known_again_and_has_its_key() {
        let wire_message = |id: &str| PubsubMessage {
            message_id: id.to_owned(),
            ordering_key: "c-7".to_owned(),
            ..PubsubMessage::default()
        };
        let first = opened(wire_message("1"), "billing");
        assert_eq!(first.key.as_deref(), Some("c-7"));
        assert_eq!(first, opened(wire_message("1"), "billing"));
        assert_ne!(first.id, opened(wire_message("2"), "billing").id);
        assert_ne!(first.id, opened(wire_message("1"), "shipping").id);
    }
}
