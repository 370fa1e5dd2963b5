//! Brokers that speak AMQP 1.0 behind the outbox's `Broker` port: ActiveMQ Artemis, ActiveMQ
//! Classic, Azure Service Bus. RabbitMQ's AMQP 0-9-1 is another protocol with another adapter.
//!
//! - [`ADAPTER`]: the entry for `amqp1://…` in the table of adapters.
//! - `options`: from an address to checked options.
//! - `publish`: the `Broker` implementation.
//! - `source`: one queue, for consumers.
//! - `connect`: from options to an open connection.
//! - `session`: that connection, with a link for each address of the server.
//! - `link`: the link to one address.
//! - `encode`: a message in AMQP's terms.
//! - `classify`: maps the server's responses to the port's outcomes.

mod classify;
mod connect;
mod encode;
mod link;
mod options;
mod publish;
mod session;
mod source;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use outbox_broker_kit::{
    Adapter, Address, AddressError, ConnectError, Endpoint, MessageFormat, OptionHelp, Promises,
    QueueSource, Tls,
};
use outbox_core::{Broker, Source};
use rustls::ClientConfig;

use options::Options;
use publish::Amqp1Broker;
use source::Amqp1Queue;

/// ActiveMQ Artemis, ActiveMQ Classic, Azure Service Bus, and what else speaks AMQP 1.0.
pub static ADAPTER: Adapter = Adapter {
    name: "amqp1",
    schemes: &["amqp1", "amqp1s"],
    example: "amqp1://user:password@localhost:5672",
    options: &[
        OptionHelp {
            name: "address",
            default: "`{topic}`",
            text: "The target queue or topic: a name, or a template such as `shop.{topic}`.",
        },
        OptionHelp {
            name: "kind",
            default: "queue",
            text: "The address type in Artemis: `queue` or `topic`. Classic uses a name prefix \
                   instead, as in `topic://{topic}`.",
        },
        OptionHelp {
            name: "max_message_size",
            default: "set by the server",
            text: "The maximum message size in bytes, including headers. Set it if the server has \
                   a limit that it does not announce.",
        },
        OptionHelp {
            name: "queue",
            default: "none",
            text: "The queue that a consumer reads. Not used for publishing.",
        },
        MessageFormat::OPTION,
        Tls::OPTIONS[0],
        Tls::OPTIONS[1],
        Tls::OPTIONS[2],
    ],
    promises: Promises {
        sent: "accepted by the server, which first writes a durable message to disk",
        order: "one message per key in flight",
        once: "Service Bus with duplicate detection: by message ID; otherwise none",
    },
    configure: |address| Ok(Box::new(Amqp1::of_address(address)?)),
};

struct Amqp1 {
    options: Options,
    tls: Option<Tls>,
}

impl Amqp1 {
    fn of_address(address: &Address) -> Result<Self, AddressError> {
        let encrypted = address.scheme() == "amqp1s";
        Ok(Self {
            options: Options::of_address(address)?,
            tls: Tls::of_address(address)?.if_encrypted(address, encrypted, "amqp1s")?,
        })
    }

    fn client_config(&self) -> Result<Option<Arc<ClientConfig>>, ConnectError> {
        let tls = self.tls.as_ref().map(Tls::client_config).transpose()?;
        Ok(tls.map(Arc::new))
    }
}

#[async_trait]
impl Endpoint for Amqp1 {
    async fn broker(&self) -> Result<Arc<dyn Broker>, ConnectError> {
        let tls = self.client_config()?;
        Ok(Arc::new(Amqp1Broker::new(self.options.clone(), tls)))
    }

    /// The broker replaces its own connection, and keeps what it knows about blocked addresses.
    fn reopen_after(&self) -> Option<Duration> {
        None
    }

    /// The group is ignored. Each consumer that needs all messages must have its own queue.
    async fn source(&self, _group: &str) -> Result<Arc<dyn Source>, ConnectError> {
        let Some(name) = &self.options.queue else {
            let problem = "a consumer requires a queue. Hint: set the `queue` option";
            return Err(ConnectError::Local(problem.into()));
        };
        let queue = Amqp1Queue::new(self.options.clone(), self.client_config()?, name);
        Ok(Arc::new(QueueSource::new(queue, name)))
    }
}
