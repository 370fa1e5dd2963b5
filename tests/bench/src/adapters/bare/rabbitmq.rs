//! RabbitMQ.

use anyhow::{Result, ensure};
use async_trait::async_trait;
use lapin::options::{
    BasicPublishOptions, ConfirmSelectOptions, QueueDeclareOptions, QueuePurgeOptions,
};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Confirmation, Connection, ConnectionProperties};

use super::{Client, Wrapped};
use crate::load::TOPIC;

/// lapin, with confirmations.
pub struct Rabbit {
    channel: Channel,
    _connection: Connection,
}

impl Rabbit {
    pub async fn connect(url: String, kind: &str) -> Result<Box<dyn Client>> {
        let connection = Connection::connect(&url, ConnectionProperties::default()).await?;
        let channel = connection.create_channel().await?;
        let mut arguments = FieldTable::default();
        arguments.insert("x-queue-type".into(), AMQPValue::LongString(kind.into()));
        let durable = QueueDeclareOptions {
            durable: true,
            ..QueueDeclareOptions::default()
        };
        let declared = channel.queue_declare(TOPIC.into(), durable, arguments);
        declared.await?;
        let confirmed = channel.confirm_select(ConfirmSelectOptions::default());
        confirmed.await?;
        Ok(Box::new(Self {
            channel,
            _connection: connection,
        }))
    }
}

#[async_trait]
impl Client for Rabbit {
    fn prefix(&self) -> &'static str {
        "cloudEvents:"
    }

    fn width(&self) -> usize {
        1_000
    }

    async fn send(&self, messages: &[Wrapped<'_>]) -> Result<()> {
        let (message, envelope) = &messages[0];
        let mut headers = FieldTable::default();
        for (name, value) in &envelope.headers {
            let value = AMQPValue::LongString(value.as_ref().into());
            headers.insert(name.as_ref().into(), value);
        }
        let properties = BasicProperties::default()
            .with_content_type(envelope.content_type.into())
            .with_message_id(message.id.to_string().into())
            .with_type(TOPIC.into())
            .with_timestamp(message.created_at.timestamp().try_into()?)
            .with_delivery_mode(2)
            .with_headers(headers);
        let mandatory = BasicPublishOptions {
            mandatory: true,
            ..BasicPublishOptions::default()
        };
        let payload = &envelope.payload;
        let sent =
            self.channel
                .basic_publish("".into(), TOPIC.into(), mandatory, payload, properties);
        let confirmation = sent.await?.await?;
        ensure!(
            matches!(confirmation, Confirmation::Ack(None)),
            "not stored: {confirmation:?}"
        );
        Ok(())
    }

    async fn clear(&self) -> Result<()> {
        let options = QueuePurgeOptions::default();
        self.channel.queue_purge(TOPIC.into(), options).await?;
        Ok(())
    }
}
