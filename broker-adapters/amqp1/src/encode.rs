//! A message in AMQP's terms.

use chrono::Utc;
use fe2o3_amqp::Sendable;
use fe2o3_amqp::types::messaging::{
    ApplicationProperties, Body, Data, Header, Message, MessageId, Priority, Properties,
};
use fe2o3_amqp::types::primitives::{SimpleValue, Symbol, Timestamp, Value};
use outbox_broker_kit::{AmqpProperties, Envelope, Opened, time_to_live};
use outbox_core::Pending;
use uuid::Uuid;

use crate::options::{Options, check_name};

/// The JMS-compatible attribute prefix of CloudEvents' AMQP binding. JMS names cannot contain a
/// colon.
pub const PREFIX: &str = "cloudEvents_";
/// What other producers may put there.
const OTHER_PREFIX: &str = "cloudEvents:";

/// The namespace of derived ids. It must never change, or inboxes would not recognise old messages.
const NAMESPACE: Uuid = Uuid::from_u128(0x8f0c_6b1e_52d7_5a39_b4c8_1e97_03da_f652);

/// Prefixes of ActiveMQ's internal addresses, where a message is a management command.
const RESERVED: [&str; 2] = ["activemq.", "$"];
/// Prefixes of the properties that make ActiveMQ delay, drop or execute a message.
const CONTROL_PREFIXES: [&str; 2] = ["_AMQ_", "AMQ_"];

/// Longest session id that Service Bus accepts, in UTF-16 code units.
const SESSION_ID_MAX: usize = 128;
/// Longest `reply-to` that RabbitMQ can pass on to AMQP 0-9-1 consumers.
const REPLY_TO_BYTES_MAX: usize = 255;

/// An encoded message and its target.
pub struct EncodedMessage {
    /// The server's address that it goes to.
    pub address: String,
    /// The message, which can be sent repeatedly.
    pub message: Sendable<Data>,
}

impl EncodedMessage {
    /// Encodes `message` according to `options`.
    ///
    /// # Errors
    /// If AMQP cannot represent the message.
    pub fn of(message: &Pending, options: &Options) -> Result<Self, String> {
        let address = options.address.of(message).into_owned();
        check_name(&address)?;
        for reserved in RESERVED {
            options.address.keep_out(message, reserved)?;
        }
        let envelope = match message.redelivery {
            0 => Envelope::with_native_id(message, options.format, PREFIX),
            // The message id of a resend has a suffix, so consumers need the header.
            _ => Envelope::new(message, options.format, PREFIX),
        };
        if !envelope.content_type.is_ascii() {
            let content_type = envelope.content_type;
            return Err(format!(
                "content type {content_type:?} is not ASCII, which AMQP requires"
            ));
        }
        let headers = envelope.headers.into_iter();
        let headers = headers.map(|(name, value)| {
            let name = match CONTROL_PREFIXES.iter().any(|order| name.starts_with(order)) {
                true => format!("outbox{name}"),
                false => name.into_owned(),
            };
            (name, SimpleValue::String(value.into_owned()))
        });
        let own = message.headers.as_deref();
        let kind = own.and_then(|own| own.get("ce_type"));
        let kind = kind.filter(|kind| !kind.is_empty());
        let created = message.created_at.timestamp_millis();
        let expires = message.expires_at.map(|at| at.timestamp_millis());
        let subject = kind.map_or_else(|| message.topic.to_string(), Clone::clone);
        let (native, is_event) = (AmqpProperties::of(message), !options.format.is_raw());
        let properties = Properties {
            // A string, which is what Service Bus's duplicate detection compares.
            message_id: Some(message_id(message).into()),
            subject: is_event.then_some(subject),
            reply_to: native.reply_to.filter(|address| is_reply_address(address)),
            correlation_id: native.correlation_id.map(MessageId::String),
            content_type: Some(Symbol::from(envelope.content_type)),
            creation_time: is_event.then(|| Timestamp::from_milliseconds(created)),
            absolute_expiry_time: expires.map(Timestamp::from_milliseconds),
            group_id: message.key.as_deref().map(|key| group_id(key, options)),
            ..Properties::default()
        };
        let ttl = time_to_live(message, Utc::now());
        let header = Header {
            durable: true,
            priority: native.priority.map(Priority).unwrap_or_default(),
            // The field holds 49 days. Beyond that, only the absolute expiry time is set.
            ttl: ttl.and_then(|ttl| ttl.as_millis().try_into().ok()),
            ..Header::default()
        };
        let built = Message::builder()
            .header(header)
            .properties(properties)
            .application_properties(ApplicationProperties(headers.collect()))
            .data(&*envelope.payload)
            .build();
        Ok(Self {
            address,
            message: Sendable::builder().message(built).build(),
        })
    }
}

/// ActiveMQ Classic parses `reply-to` as a destination, and rejects the message if that fails: `?`
/// starts options, `,` separates names, and a name must follow `queue://`.
fn is_reply_address(address: &str) -> bool {
    let is_special = |c: char| c.is_whitespace() || c.is_control() || matches!(c, '?' | ',');
    address.len() <= REPLY_TO_BYTES_MAX
        && !address.contains(is_special)
        && !address.ends_with("://")
}

/// A resend gets a new message id, because duplicate detection would accept and drop it otherwise.
fn message_id(message: &Pending) -> String {
    match message.redelivery {
        0 => message.id.to_string(),
        resend => format!("{}:{resend}", message.id),
    }
}

/// Returns the key, or its digest if Service Bus would reject it as a session id.
fn group_id(key: &str, options: &Options) -> String {
    match options.is_service_bus && key.encode_utf16().count() > SESSION_ID_MAX {
        true => Uuid::new_v5(&NAMESPACE, key.as_bytes()).to_string(),
        false => key.to_owned(),
    }
}

/// What came out of `queue`. A message of another producer is known by its message id, if it has
/// one.
pub fn opened(message: Message<Body<Value>>, queue: &str) -> Opened {
    let properties = message.properties.unwrap_or_default();
    let headers = message.application_properties.unwrap_or_default().0;
    let headers = headers.into_iter();
    let headers = headers.filter_map(|(name, value)| {
        let name = match name.strip_prefix(OTHER_PREFIX) {
            Some(attribute) => format!("{PREFIX}{attribute}"),
            None => name,
        };
        Some((name, text(value)?))
    });
    let content_type = properties.content_type.map(|symbol| symbol.0);
    let mut opened = Opened::of(headers, content_type, bytes(message.body).into(), PREFIX);
    if let (None, Some(id)) = (opened.id, properties.message_id) {
        opened.id = Some(known_by(queue, &id));
    }
    opened.key = opened.key.or(properties.group_id);
    // The default priority is the same as none.
    let priority = message.header.map(|header| header.priority.0);
    let priority = priority.filter(|priority| *priority != Priority::default().0);
    let correlation_id = properties.correlation_id.map(correlation_text);
    AmqpProperties::new(priority, properties.reply_to, correlation_id).add_to(&mut opened.headers);
    opened
}

fn correlation_text(id: MessageId) -> String {
    match id {
        MessageId::String(text) => text,
        MessageId::Uuid(uuid) => Uuid::from_bytes(*uuid.as_inner()).to_string(),
        MessageId::Ulong(number) => number.to_string(),
        MessageId::Binary(bytes) => bytes.iter().map(|byte| format!("{byte:02x}")).collect(),
    }
}

fn known_by(queue: &str, id: &MessageId) -> Uuid {
    let text = match id {
        MessageId::Uuid(uuid) => return Uuid::from_bytes(*uuid.as_inner()),
        MessageId::String(text) => text.clone(),
        MessageId::Ulong(number) => number.to_string(),
        MessageId::Binary(bytes) => format!("{bytes:02x?}"),
    };
    Uuid::parse_str(&text)
        .unwrap_or_else(|_| Uuid::new_v5(&NAMESPACE, format!("{queue}\n{text}").as_bytes()))
}

fn text(value: SimpleValue) -> Option<String> {
    Some(match value {
        SimpleValue::String(text) => text,
        SimpleValue::Symbol(symbol) => symbol.0,
        SimpleValue::Binary(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        SimpleValue::Char(value) => value.to_string(),
        SimpleValue::Uuid(id) => Uuid::from_bytes(id.into_inner()).to_string(),
        SimpleValue::Bool(value) => value.to_string(),
        SimpleValue::Ubyte(number) => number.to_string(),
        SimpleValue::Ushort(number) => number.to_string(),
        SimpleValue::Uint(number) => number.to_string(),
        SimpleValue::Ulong(number) => number.to_string(),
        SimpleValue::Byte(number) => number.to_string(),
        SimpleValue::Short(number) => number.to_string(),
        SimpleValue::Int(number) => number.to_string(),
        SimpleValue::Long(number) => number.to_string(),
        SimpleValue::Float(number) => number.to_string(),
        SimpleValue::Double(number) => number.to_string(),
        SimpleValue::Timestamp(time) => time.milliseconds().to_string(),
        _ => return None,
    })
}

/// Returns a binary or text body unchanged. Other values, such as JMS maps, get a readable
/// rendering.
fn bytes(body: Body<Value>) -> Vec<u8> {
    match body {
        Body::Data(parts) => parts.into_iter().flat_map(|part| part.0).collect(),
        Body::Value(value) => match value.0 {
            Value::Binary(bytes) => bytes.into_vec(),
            Value::String(text) => text.into_bytes(),
            Value::Null => Vec::new(),
            other => format!("{other:?}").into_bytes(),
        },
        Body::Sequence(parts) => format!("{parts:?}").into_bytes(),
        Body::Empty => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_and_uuid_properties_become_text() {
        let binary = SimpleValue::Binary(b"a\xffb".to_vec().into());
        assert_eq!(text(binary).as_deref(), Some("a\u{fffd}b"));
        let id = Uuid::now_v7();
        let value = SimpleValue::Uuid(id.into_bytes().into());
        assert_eq!(text(value), Some(id.to_string()));
    }

    #[test]
    fn foreign_properties_become_headers() {
        let received = |priority| {
            let header = Header {
                priority: Priority(priority),
                ..Header::default()
            };
            let properties = Properties {
                reply_to: Some("replies".to_owned()),
                correlation_id: Some(MessageId::Ulong(42)),
                ..Properties::default()
            };
            let message = Message::builder().header(header).properties(properties);
            let message = message.body(Body::<Value>::Empty).build();
            format!("{:?}", opened(message, "orders").headers)
        };
        let expected = r#"{"correlation-id": "42", "priority": "7", "reply-to": "replies"}"#;
        assert_eq!(received(7), expected);
        assert!(!received(4).contains("priority"), "4 is the default");
    }

    #[test]
    fn raw_resend_keeps_its_id() {
        let address = "amqp1://localhost?format=raw".parse().expect("an address");
        let options = Options::of_address(&address).expect("valid options");
        let mut message = outbox_broker_kit::testing::pending(1, "orders", None);
        message.redelivery = 1;
        let outgoing = EncodedMessage::of(&message, &options).expect("a letter");
        let sent = outgoing.message.message.map_body(|_| Body::Empty);
        assert_eq!(opened(sent, "orders").id, Some(message.id));
    }

    #[test]
    fn oversized_key_becomes_a_digest_only_for_service_bus() {
        let options = |address: &str| {
            Options::of_address(&address.parse().expect("an address")).expect("valid options")
        };
        let azure = options("amqp1s://shop.servicebus.invalid");
        let (fitting, long) = ("k".repeat(128), "k".repeat(129));
        assert_eq!(group_id(&fitting, &azure), fitting);
        assert_eq!(group_id(&long, &azure).len(), 36);
        assert_ne!(group_id(&long, &azure), group_id(&"j".repeat(129), &azure));
        assert_eq!(group_id(&long, &options("amqp1://localhost")), long);
    }
}
