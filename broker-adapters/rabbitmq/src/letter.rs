//! A message in AMQP's terms.

use bytes::Bytes;
use lapin::BasicProperties;
use lapin::message::Delivery;
use lapin::types::{AMQPValue, FieldTable, ShortString};
use outbox_broker_kit::{Envelope, Opened};
use outbox_core::Pending;
use uuid::Uuid;

use crate::options::Options;

/// What CloudEvents' binding for AMQP puts before the names of attributes.
pub const PREFIX: &str = "cloudEvents:";
/// The server keeps the message on its disk.
const PERSISTENT: u8 = 2;
/// Bytes around a header's name and value.
const HEADER_OVERHEAD: usize = 6;
/// More than the properties beside the headers ever take: four short texts, and some numbers.
const PROPERTIES_MAX: usize = 1_200;

/// Namespace of ids that are made of others. It must never change: inboxes would not know old messages again.
const NAMESPACE: Uuid = Uuid::from_u128(0x3c1e_0d62_7a4f_5b8e_9d17_52c8_e06b_41fa);

/// A message with its place.
#[derive(Debug)]
pub struct Letter {
    /// Where it is published; the default exchange has no name.
    pub exchange: ShortString,
    /// Its routing key.
    pub routing_key: ShortString,
    /// By which a returned message is recognised.
    pub id: ShortString,
    /// Its properties, headers among them.
    pub properties: BasicProperties,
    /// Whether the server returns it if no queue takes it.
    pub mandatory: bool,
    /// Its body.
    pub payload: Bytes,
}

impl Letter {
    /// `message` as `options` want it, for a server that takes frames of `frame_max` bytes.
    ///
    /// # Errors
    /// What AMQP has no room for.
    pub fn of(message: &Pending, options: &Options, frame_max: usize) -> Result<Self, String> {
        let envelope = Envelope::of(message, options.format, PREFIX);
        let mut bytes = PROPERTIES_MAX;
        let mut headers = FieldTable::default();
        for (name, value) in envelope.headers {
            bytes += name.len() + value.len() + HEADER_OVERHEAD;
            let name = match &*name {
                // By these RabbitMQ would send it to other queues, or refuse a text and end the channel.
                "CC" | "BCC" => format!("outbox-{name}").into(),
                _ => name,
            };
            let name = short("header name", name)?;
            headers.insert(name, AMQPValue::LongString(value.into_owned().into()));
        }
        if bytes > frame_max {
            return Err(format!(
                "the headers are about {bytes} bytes, above the server's frame_max of {frame_max}"
            ));
        }
        let own = message.headers.as_deref();
        let kind = own.and_then(|own| own.get("ce_type")).map(String::as_str);
        let kind = kind.filter(|kind| !kind.is_empty());
        let id = short("id", message.id.to_string())?;
        let created = u64::try_from(message.created_at.timestamp()).unwrap_or_default();
        let mut properties = BasicProperties::default()
            .with_content_type(short("content type", envelope.content_type)?)
            .with_message_id(id.clone())
            .with_timestamp(created)
            .with_delivery_mode(PERSISTENT)
            .with_headers(headers);
        // A longer one stands among the headers only.
        if let Ok(kind) = short("type", kind.unwrap_or(&message.topic)) {
            properties = properties.with_type(kind);
        }
        Ok(Self {
            exchange: short("exchange", options.exchange.of(message))?,
            routing_key: short("routing key", options.routing_key.of(message))?,
            id,
            properties,
            mandatory: options.mandatory,
            payload: envelope.payload,
        })
    }
}

fn short(what: &str, text: impl Into<String>) -> Result<ShortString, String> {
    let text = text.into();
    let shown: String = text.chars().take(40).collect();
    ShortString::try_new(text)
        .map_err(|_| format!("{what} {shown:?}… exceeds AMQP's limit of 255 bytes"))
}

/// What came out of `queue`. A message of another producer is known by its `message_id`, if it has one.
pub fn opened(delivery: Delivery, queue: &str) -> Opened {
    let properties = delivery.properties;
    let headers = properties.headers().iter().flat_map(FieldTable::inner);
    let headers = headers.filter_map(|(name, value)| Some((name.to_string(), text(value)?)));
    let content_type = properties.content_type().as_ref().map(ToString::to_string);
    let mut opened = Opened::of(headers, content_type, delivery.data.into(), PREFIX);
    if let (None, Some(id)) = (opened.id, properties.message_id()) {
        opened.id = Some(known_by(queue, id.as_str()));
    }
    opened
}

fn known_by(queue: &str, id: &str) -> Uuid {
    Uuid::parse_str(id)
        .unwrap_or_else(|_| Uuid::new_v5(&NAMESPACE, format!("{queue}\n{id}").as_bytes()))
}

/// A header's value, unless it is a list or a table, such as those in which the server keeps its own notes.
fn text(value: &AMQPValue) -> Option<String> {
    Some(match value {
        AMQPValue::LongString(text) => text.to_string(),
        AMQPValue::Boolean(value) => value.to_string(),
        AMQPValue::ShortShortInt(number) => number.to_string(),
        AMQPValue::ShortShortUInt(number) => number.to_string(),
        AMQPValue::ShortInt(number) => number.to_string(),
        AMQPValue::ShortUInt(number) => number.to_string(),
        AMQPValue::LongInt(number) => number.to_string(),
        AMQPValue::LongUInt(number) => number.to_string(),
        AMQPValue::LongLongInt(number) => number.to_string(),
        AMQPValue::Float(number) => number.to_string(),
        AMQPValue::Double(number) => number.to_string(),
        AMQPValue::Timestamp(seconds) => seconds.to_string(),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_of_another_producer_is_known_again_by_its_message_id() {
        let id = Uuid::now_v7();
        assert_eq!(known_by("orders", &id.to_string()), id);
        let derived = known_by("orders", "order-7");
        assert_eq!(derived, known_by("orders", "order-7"));
        assert_ne!(derived, known_by("orders", "order-8"));
        assert_ne!(derived, known_by("refunds", "order-7"));
    }
}
