//! A real RabbitMQ behind a proxy, read with an independent client.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt;
use lapin::options::{
    BasicConsumeOptions, ExchangeDeclareOptions, QueueBindOptions, QueueDeclareOptions,
};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{Channel, Connection, ConnectionProperties, ExchangeKind};
use outbox_broker_kit::conformance::{
    PASSWORD, Process, Proxy, Refusal, Server, Stand, certificates,
};
use outbox_broker_kit::{Adapter, Address, Opened};
use outbox_rabbitmq::ADAPTER;
use outbox_test_servers::{USER, free_port, rabbitmq};
use tokio::time::timeout;

/// Longer than any stored message takes to arrive.
const ENOUGH: Duration = Duration::from_secs(30);

/// The exchange of [`Routing::Topics`].
pub const EVENTS: &str = "events";

/// How messages come to the queue that has their topic's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Routing {
    /// By an exchange of the same name.
    Exchanges,
    /// By the default exchange.
    Queues,
    /// By the topic exchange [`EVENTS`].
    Topics,
}

/// One server, which can be used with each kind of routing.
#[derive(Clone)]
pub struct RabbitStand {
    routing: Routing,
    running: Arc<Running>,
}

struct Running {
    node: Process,
    proxy: Proxy,
    tls_port: u16,
    certificates: tempfile::TempDir,
}

impl RabbitStand {
    /// The same server with another kind of routing.
    pub fn by(&self, routing: Routing) -> Self {
        Self {
            routing,
            running: self.running.clone(),
        }
    }

    /// Runs `rabbitmqctl`.
    pub fn ctl(&self, arguments: &[&str]) {
        let done =
            tokio::task::block_in_place(|| rabbitmq::ctl(&self.running.node.get(), arguments));
        done.expect("it does as it is told");
    }

    /// Like [`Self::ctl`], but the caller's task keeps running. `rabbitmqctl` takes seconds, and a
    /// publish in the same task would time out meanwhile.
    async fn ctl_async(&self, arguments: &[&str]) {
        let stand = self.clone();
        let arguments: Vec<_> = arguments.iter().map(|&word| word.to_owned()).collect();
        let run = move || stand.ctl(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
        tokio::task::spawn_blocking(run).await.expect("no panic");
    }

    /// Declares a queue for `topic`, and its binding.
    async fn declare(&self, topic: &str, arguments: FieldTable) {
        let (_connection, channel) = self.channel().await;
        let queue: ShortString = topic.into();
        let durable = QueueDeclareOptions {
            durable: true,
            ..QueueDeclareOptions::default()
        };
        let declared = channel.queue_declare(queue.clone(), durable, arguments);
        declared.await.expect("a queue");
        let (exchange, kind): (ShortString, _) = match self.routing {
            Routing::Exchanges => (topic.into(), ExchangeKind::Direct),
            Routing::Queues => return,
            Routing::Topics => (EVENTS.into(), ExchangeKind::Topic),
        };
        let durable = ExchangeDeclareOptions {
            durable: true,
            ..ExchangeDeclareOptions::default()
        };
        let declared =
            channel.exchange_declare(exchange.clone(), kind, durable, FieldTable::default());
        declared.await.expect("an exchange");
        let (options, none) = (QueueBindOptions::default(), FieldTable::default());
        let bound = channel.queue_bind(queue.clone(), exchange, queue, options, none);
        bound.await.expect("a binding");
    }

    /// Another client's connection, past the proxy.
    pub async fn channel(&self) -> (Connection, Channel) {
        let url = self.running.node.get().url().to_owned();
        channel(&url).await
    }
}

#[async_trait]
impl Stand for RabbitStand {
    async fn start() -> Self {
        let certificates = certificates();
        let tls_port = free_port().expect("a port is free");
        let file = |name: &str| certificates.path().join(name).display().to_string();
        let settings = format!(
            "max_message_size = 2000000\n\
             listeners.ssl.1 = 127.0.0.1:{tls_port}\n\
             ssl_options.cacertfile = {}\n\
             ssl_options.certfile = {}\n\
             ssl_options.keyfile = {}",
            file("ca.pem"),
            file("server.pem"),
            file("server.key")
        );
        let mut server = rabbitmq::start_with(PASSWORD, &settings).expect("RabbitMQ starts");
        server.listens_also_at(tls_port).expect("it does");
        let proxy = Proxy::start().await;
        proxy.lead_to(server.address().parse().expect("an address"));
        let running = Running {
            node: Process::new(server),
            proxy,
            tls_port,
            certificates,
        };
        Self {
            routing: Routing::Exchanges,
            running: Arc::new(running),
        }
    }

    fn adapter(&self) -> &'static Adapter {
        &ADAPTER
    }

    fn proxy(&self) -> &Proxy {
        &self.running.proxy
    }

    fn server(&self) -> &dyn Server {
        &self.running.node
    }

    fn address(&self, password: &str) -> Address {
        let options = match self.routing {
            Routing::Exchanges => "?exchange={topic}".to_owned(),
            Routing::Queues => String::new(),
            Routing::Topics => format!("?exchange={EVENTS}"),
        };
        let proxy = self.proxy().address();
        let address = format!("amqp://{USER}:{password}@{proxy}{options}");
        address.parse().expect("an address")
    }

    async fn tls_address(&self, host: &str) -> Address {
        let authority = self.running.certificates.path().join("ca.pem");
        let (port, authority) = (self.running.tls_port, authority.display());
        let address = format!("amqps://{USER}:{PASSWORD}@{host}:{port}?ca={authority}");
        address.parse().expect("an address")
    }

    async fn create(&self, topic: &str) {
        self.declare(topic, FieldTable::default()).await;
    }

    /// One consumer at a time gets messages.
    async fn create_for_consumers(&self, topic: &str) {
        let mut arguments = FieldTable::default();
        arguments.insert("x-single-active-consumer".into(), AMQPValue::Boolean(true));
        self.declare(topic, arguments).await;
    }

    fn source_address(&self, topic: &str) -> Address {
        let proxy = self.proxy().address();
        let address = format!("amqp://{USER}:{PASSWORD}@{proxy}?queue={topic}");
        address.parse().expect("an address")
    }

    async fn read(&self, topic: &str, count: usize) -> Vec<Opened> {
        let (_connection, channel) = self.channel().await;
        read(&channel, topic, count).await
    }

    async fn spoil(&self, topic: &str, refusal: Refusal) {
        let all_but = format!("^(?!{topic}$)");
        match (refusal, self.routing) {
            (Refusal::Missing, _) => {}
            (Refusal::Forbidden, Routing::Topics) => {
                self.ctl_async(&["set_topic_permissions", USER, EVENTS, &all_but, ".*"])
                    .await;
            }
            (Refusal::Forbidden, _) => {
                self.ctl_async(&["set_permissions", USER, ".*", &all_but, ".*"])
                    .await
            }
            (Refusal::Full, _) => {
                let pattern = format!("^{topic}$");
                let limit = r#"{"max-length":0,"overflow":"reject-publish"}"#;
                self.ctl_async(&["set_policy", topic, &pattern, limit])
                    .await;
            }
        }
    }

    async fn mend(&self, topic: &str, refusal: Refusal) {
        match (refusal, self.routing) {
            (Refusal::Missing, _) => self.create(topic).await,
            (Refusal::Forbidden, Routing::Topics) => {
                self.ctl_async(&["clear_topic_permissions", USER, EVENTS])
                    .await
            }
            (Refusal::Forbidden, _) => {
                self.ctl_async(&["set_permissions", USER, ".*", ".*", ".*"])
                    .await
            }
            (Refusal::Full, _) => self.ctl_async(&["clear_policy", topic]).await,
        }
    }
}

/// A client that is not the adapter.
pub async fn channel(url: &str) -> (Connection, Channel) {
    let connection = Connection::connect(url, ConnectionProperties::default());
    let connection = connection.await.expect("the server lets us in");
    let channel = connection.create_channel().await.expect("a channel");
    (connection, channel)
}

/// Takes at least `count` different messages from a queue, and whatever else is there.
pub async fn read(channel: &Channel, queue: &str, count: usize) -> Vec<Opened> {
    let taken = BasicConsumeOptions {
        no_ack: true,
        ..BasicConsumeOptions::default()
    };
    let consumer = channel.basic_consume(queue.into(), "".into(), taken, FieldTable::default());
    let mut consumer = consumer.await.expect("a consumer");
    let (mut stored, mut ids) = (Vec::new(), HashSet::new());
    while ids.len() < count || left(channel, queue).await > 0 {
        // A message that has not arrived by then is lost, which `judge` reports.
        let Ok(delivery) = timeout(ENOUGH, consumer.next()).await else {
            break;
        };
        let delivery = delivery.expect("it goes on");
        let opened = opened(delivery.expect("a message"));
        ids.insert(opened.id);
        stored.push(opened);
    }
    // What was sent to us before the end of the consumer is known.
    let ended = channel.basic_cancel(consumer.tag(), Default::default());
    ended.await.expect("it ends");
    while let Some(Ok(delivery)) = consumer.next().await {
        stored.push(opened(delivery));
    }
    stored
}

/// The number of undelivered messages.
async fn left(channel: &Channel, queue: &str) -> u32 {
    let look = QueueDeclareOptions {
        passive: true,
        ..QueueDeclareOptions::default()
    };
    let queue = channel.queue_declare(queue.into(), look, FieldTable::default());
    queue.await.expect("the queue is there").message_count()
}

fn opened(delivery: lapin::message::Delivery) -> Opened {
    let properties = delivery.properties;
    let headers = properties.headers().clone().unwrap_or_default();
    let headers = headers.into_iter().map(|(name, value)| match value {
        AMQPValue::LongString(text) => (name.to_string(), text.to_string()),
        other => panic!("{name} is no text: {other:?}"),
    });
    let content_type = properties.content_type().as_ref();
    let content_type = content_type.map(ToString::to_string);
    let mut opened = Opened::of(headers, content_type, delivery.data.into(), "cloudEvents:");
    // The raw format has the id only as a property.
    if let (None, Some(id)) = (opened.id, properties.message_id()) {
        assert_eq!((properties.kind(), properties.timestamp()), (&None, &None));
        opened.id = id.as_str().parse().ok();
    }
    opened
}
