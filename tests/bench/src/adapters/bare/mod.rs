//! The adapters' clients by themselves, with the same headers and acknowledgements.
//!
//! A bare loop has every advantage: its messages and their attributes are in memory before the
//! clock starts, its window never drains, and it does not track the order of keys.

mod http;
mod kafka;
mod mqtt;
mod nats;
mod rabbitmq;
mod redis;
mod sqs;

use anyhow::Result;
use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use outbox_broker_kit::{Envelope, Format};
use outbox_core::Pending;
use tokio::task::coop::unconstrained;

pub use http::Http;
pub use kafka::Kafka;
pub use mqtt::Mqtt;
pub use nats::Nats;
pub use rabbitmq::Rabbit;
pub use redis::Redis;
pub use sqs::Sqs;

use super::meter::{Meter, Usage};

/// A message with its headers.
pub type Wrapped<'a> = (&'a Pending, Envelope<'a>);

/// A broker's client library, used without an adapter.
#[async_trait]
pub trait Client: Send + Sync {
    /// What the adapter puts before the names of attributes.
    fn prefix(&self) -> &'static str;

    /// Requests in flight: more make it no faster.
    fn width(&self) -> usize;

    /// Messages per request.
    fn group(&self) -> usize {
        1
    }

    /// Sends one request, and waits until its messages are stored.
    async fn send(&self, messages: &[Wrapped<'_>]) -> Result<()>;

    /// Deletes what was sent before, so that each run finds the same server.
    async fn clear(&self) -> Result<()> {
        Ok(())
    }
}

/// Sends `messages` as fast as `client` can.
pub async fn run(client: &dyn Client, messages: &[Pending], meter: &Meter) -> Result<Usage> {
    let wrap = |message| {
        (
            message,
            Envelope::of(message, Format::Binary, client.prefix()),
        )
    };
    let wrapped: Vec<_> = messages.iter().map(wrap).collect();
    let requests = stream::iter(wrapped.chunks(client.group())).map(|request| client.send(request));
    let mut responses = requests.buffer_unordered(client.width());
    let start = meter.read();
    // Tokio's task budget would cause repeated useless polls of the whole window.
    while let Some(response) = unconstrained(responses.next()).await {
        response?;
    }
    Ok(meter.usage_since(&start, messages.len() as u64))
}
