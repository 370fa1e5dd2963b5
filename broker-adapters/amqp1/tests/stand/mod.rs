//! Real servers behind a proxy, read with an independent client.

pub mod client;

use outbox_broker_kit::Address;
use outbox_broker_kit::conformance::{PASSWORD, Process, Proxy};
use outbox_test_servers::LIMITED;

/// A server and its proxy.
pub struct Running {
    pub node: Process,
    pub proxy: Proxy,
}

impl Running {
    pub async fn new(server: outbox_test_servers::Server) -> Self {
        let proxy = Proxy::start().await;
        proxy.lead_to(server.address().parse().expect("an address"));
        Self {
            node: Process::new(server),
            proxy,
        }
    }

    /// The address through the proxy, for a user whose permissions can be revoked.
    pub fn address(&self, password: &str) -> String {
        format!("amqp1://{LIMITED}:{password}@{}", self.proxy.address())
    }

    /// The same, to read `queue`.
    pub fn source_address(&self, queue: &str) -> Address {
        let address = self.address(PASSWORD) + "?queue=" + queue;
        address.parse().expect("an address")
    }

    /// Another client's connection, past the proxy.
    pub async fn client(&self) -> client::Client {
        let port = self.node.get().port();
        client::Client::connect(port).await
    }
}
