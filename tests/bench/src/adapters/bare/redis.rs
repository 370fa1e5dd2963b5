//! Redis.

use anyhow::Result;
use async_trait::async_trait;
use redis::AsyncConnectionConfig;
use redis::aio::MultiplexedConnection;

use super::{Client, Wrapped};
use crate::load::TOPIC;

/// redis, with pipelines over one connection.
pub struct Redis(MultiplexedConnection);

impl Redis {
    pub async fn connect(url: String) -> Result<Box<dyn Client>> {
        let client = redis::Client::open(url)?;
        // The default timeout is half a second, which a busy disk can exceed.
        let patient = AsyncConnectionConfig::new().set_response_timeout(None);
        let connected = client.get_multiplexed_async_connection_with_config(&patient);
        let connection = connected.await?;
        Ok(Box::new(Self(connection)))
    }
}

#[async_trait]
impl Client for Redis {
    fn prefix(&self) -> &'static str {
        "ce_"
    }

    fn width(&self) -> usize {
        4
    }

    fn group(&self) -> usize {
        500
    }

    async fn send(&self, messages: &[Wrapped<'_>]) -> Result<()> {
        let mut pipeline = redis::Pipeline::with_capacity(messages.len());
        for (_, envelope) in messages {
            let mut add = redis::Cmd::with_capacity(24, envelope.payload.len() + 256);
            add.arg("XADD").arg(TOPIC).arg("*");
            add.arg("payload").arg(&envelope.payload[..]);
            add.arg("content-type").arg(envelope.content_type);
            for (name, value) in &envelope.headers {
                add.arg(name.as_ref()).arg(value.as_ref());
            }
            pipeline.add_command(add);
        }
        Ok(pipeline.exec_async(&mut self.0.clone()).await?)
    }

    async fn clear(&self) -> Result<()> {
        let mut forget = redis::cmd("DEL");
        forget.arg(TOPIC);
        Ok(forget.query_async(&mut self.0.clone()).await?)
    }
}
