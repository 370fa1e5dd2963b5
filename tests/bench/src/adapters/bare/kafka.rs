//! Kafka.

use std::time::Duration;

use anyhow::{Result, ensure};
use async_trait::async_trait;
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};

use super::{Client, Wrapped};
use crate::load::TOPIC;

/// Partitions of the topic.
const PARTITIONS: i32 = 8;

/// librdkafka, idempotent.
pub struct Kafka(FutureProducer);

impl Kafka {
    pub async fn connect(url: String) -> Result<Box<dyn Client>> {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", url.trim_start_matches("kafka://"))
            .set("enable.idempotence", "true")
            .set("linger.ms", "0");
        let admin: AdminClient<_> = config.create()?;
        let topic = NewTopic::new(TOPIC, PARTITIONS, TopicReplication::Fixed(1));
        let created = admin.create_topics(&[topic], &AdminOptions::new()).await?;
        ensure!(
            created.iter().all(|topic| topic.is_ok()),
            "no topic: {created:?}"
        );
        Ok(Box::new(Self(config.create()?)))
    }
}

#[async_trait]
impl Client for Kafka {
    fn prefix(&self) -> &'static str {
        "ce_"
    }

    fn width(&self) -> usize {
        10_000
    }

    async fn send(&self, messages: &[Wrapped<'_>]) -> Result<()> {
        let (message, envelope) = &messages[0];
        let mut headers = OwnedHeaders::new_with_capacity(envelope.headers.len() + 1);
        let named = envelope.headers.iter();
        let named = named.map(|(name, value)| (name.as_ref(), value.as_ref()));
        for (key, value) in named.chain([("content-type", envelope.content_type)]) {
            let value = Some(value);
            headers = headers.insert(Header { key, value });
        }
        let mut record = FutureRecord::to(TOPIC)
            .payload(&envelope.payload[..])
            .headers(headers);
        record.key = message.key.as_deref();
        let sent = self.0.send(record, Duration::from_secs(30)).await;
        sent.map(drop).map_err(|(error, _)| error.into())
    }
}
