//! Webhooks: each message is a POST, and a 2xx response means that it was taken.
//!
//! - [`ADAPTER`]: the entry in the table of adapters.
//! - `options`: from an address to checked options.
//! - `urls`: where messages of a topic go, and `private`: where none may go.
//! - `request`: a message as headers and body, with `signature` for receivers that verify the
//!   sender.
//! - `publish`: the broker, with `client` for a single request and `classify` for its failure.
//! - `slots`: the concurrency of each URL and server, and `budget`: that of the process.

mod budget;
mod classify;
mod client;
mod options;
mod private;
mod publish;
mod request;
mod signature;
mod slots;
mod urls;

use std::sync::Arc;

use async_trait::async_trait;
use outbox_broker_kit::{Adapter, ConnectError, Endpoint, Promises};
use outbox_core::Broker;

use options::{OPTIONS, Options};
use publish::Webhooks;

/// `https://host/path/{topic}`.
pub static ADAPTER: Adapter = Adapter {
    name: "http",
    schemes: &["https", "http"],
    example: "https://example.com/webhooks/{topic}",
    options: OPTIONS,
    promises: Promises {
        sent: "the receiver returned a 2xx status",
        order: "one message per key in flight",
        once: "by the receiver, using the `Idempotency-Key` header",
    },
    configure: |address| Ok(Box::new(Options::of_address(address)?)),
};

#[async_trait]
impl Endpoint for Options {
    async fn broker(&self) -> Result<Arc<dyn Broker>, ConnectError> {
        Ok(Arc::new(Webhooks::new(self.clone())?))
    }

    /// The client replaces its own connections, so that all calls share the same slots.
    fn reopen_after(&self) -> Option<std::time::Duration> {
        None
    }
}
