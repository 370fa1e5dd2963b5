//! A message in MQTT's terms.

use std::borrow::Cow;
use std::fmt::Write;

use bytes::Bytes;
use outbox_broker_kit::Envelope;
use outbox_core::Pending;
use rumqttc::{Publish, PublishOptions, PublishProperties};

use crate::options::{Options, check_topic, is_forbidden};

/// CloudEvents' binding for MQTT 5 gives attributes no prefix: `id`, `type`.
const PREFIX: &str = "";
/// A packet's identifier, which it gets when it is sent.
const IDENTIFIER_BYTES: usize = 2;

/// An encoded message and its target.
#[derive(Debug)]
pub struct EncodedMessage {
    /// Its MQTT topic.
    pub topic: String,
    /// How it is published, with its properties.
    pub options: PublishOptions,
    /// Its body.
    pub payload: Bytes,
    /// Size of its PUBLISH packet.
    pub bytes: usize,
}

impl EncodedMessage {
    /// Encodes `message` according to `options`, for a server that takes packets of `packet_max`
    /// bytes.
    ///
    /// # Errors
    /// If the message can never be published.
    pub fn of(message: &Pending, options: &Options, packet_max: usize) -> Result<Self, String> {
        let topic = options.topic.of(message).into_owned();
        check_topic(&topic).map_err(|problem| format!("topic {topic:?}: {problem}"))?;
        options.topic.keep_out(message, "$")?;
        let envelope = Envelope::new(message, options.format, PREFIX);
        let headers = envelope.headers.into_iter();
        let headers =
            headers.map(|(name, value)| (name.into_owned(), printable(&value).into_owned()));
        let properties = PublishProperties {
            content_type: Some(printable(envelope.content_type).into_owned()),
            user_properties: headers.collect(),
            ..PublishProperties::default()
        };
        let payload = envelope.payload;
        let packet = Publish::new(&*topic, options.qos, payload.clone(), Some(properties));
        let bytes = packet.size() + IDENTIFIER_BYTES;
        if bytes > packet_max {
            return Err(format!(
                "the packet is {bytes} bytes, above the server's limit of {packet_max}"
            ));
        }
        let publish = PublishOptions::new(options.qos).retain(options.retain);
        Ok(Self {
            topic,
            options: publish.properties(packet.properties.unwrap_or_default()),
            payload,
            bytes,
        })
    }
}

/// Servers disconnect on control characters and Unicode noncharacters. A text that has them is
/// percent-encoded, as in `%0A`, with `%25` for its own `%`.
fn printable(text: &str) -> Cow<'_, str> {
    if !text.chars().any(is_forbidden) {
        return text.into();
    }
    let mut encoded = String::with_capacity(text.len() + 8);
    for character in text.chars() {
        if is_forbidden(character) || character == '%' {
            for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                // Writing to a string does not fail.
                let _ = write!(encoded, "%{byte:02X}");
            }
        } else {
            encoded.push(character);
        }
    }
    encoded.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_encoded_only_where_a_server_would_not_take_it() {
        for (text, sent) in [
            ("100 % é 漢字", "100 % é 漢字"),
            ("100 %\nof it", "100 %25%0Aof it"),
            ("\u{85}\u{ffff}", "%C2%85%EF%BF%BF"),
        ] {
            assert_eq!(printable(text), sent);
        }
    }
}
