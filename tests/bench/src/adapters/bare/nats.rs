//! NATS.

use anyhow::{Context as _, Result};
use async_nats::ConnectOptions;
use async_nats::jetstream::stream::Config;
use async_nats::jetstream::{self, Context};
use async_trait::async_trait;
use outbox_broker_kit::Address;

use super::{Client, Wrapped};
use crate::load::TOPIC;

const STREAM: &str = "bench";

/// async-nats, at JetStream.
pub struct Nats(Context);

impl Nats {
    pub async fn connect(url: String) -> Result<Box<dyn Client>> {
        let address: Address = url.parse()?;
        let login = address.login().context("a login")?;
        let password = login.password.clone().unwrap_or_default();
        let options = ConnectOptions::with_user_and_password(login.user.clone(), password);
        let host = address.hosts().first().context("a server")?;
        let context = jetstream::new(options.connect(host.with_port(4222)).await?);
        let nats = Self(context);
        nats.create().await?;
        Ok(Box::new(nats))
    }

    async fn create(&self) -> Result<()> {
        let config = Config {
            name: STREAM.to_owned(),
            subjects: vec![TOPIC.to_owned()],
            ..Config::default()
        };
        self.0.create_stream(config).await?;
        Ok(())
    }
}

#[async_trait]
impl Client for Nats {
    fn prefix(&self) -> &'static str {
        "ce-"
    }

    fn width(&self) -> usize {
        3_000
    }

    async fn send(&self, messages: &[Wrapped<'_>]) -> Result<()> {
        let (message, envelope) = &messages[0];
        let mut headers = async_nats::HeaderMap::new();
        for (name, value) in &envelope.headers {
            headers.insert(name.as_ref(), value.as_ref());
        }
        headers.insert("content-type", envelope.content_type);
        let id = format!("{}:{}:relay-00:{TOPIC}", message.id, message.seq);
        headers.insert("Nats-Msg-Id", id);
        let payload = envelope.payload.clone();
        let sent = self.0.publish_with_headers(TOPIC, headers, payload);
        sent.await?.await?;
        Ok(())
    }

    async fn clear(&self) -> Result<()> {
        // A purge would keep the IDs by which the stream drops duplicates.
        self.0.delete_stream(STREAM).await?;
        self.create().await
    }
}
