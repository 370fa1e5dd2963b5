//! A real RocketMQ behind a proxy of ours, read through its older protocol, which the adapter does
//! not speak.

mod remoting;

use std::collections::HashSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use outbox_broker_kit::conformance::{PASSWORD, Proxy, Refusal, Server, Stand, certificates};
use outbox_broker_kit::{Adapter, Address, Opened};
use outbox_rocketmq::ADAPTER;
use outbox_test_servers::LIMITED;
use outbox_test_servers::rocketmq::{self, RocketMq};
use tokio::time::{Instant, sleep};

use remoting::Broker;

/// Longer than any stored message takes to arrive.
const ENOUGH: Duration = Duration::from_secs(30);
/// Of each topic.
const QUEUES: u32 = 4;

pub struct RocketStand {
    node: Node,
    proxy: Proxy,
    certificates: tempfile::TempDir,
}

struct Node(Mutex<RocketMq>);

impl Node {
    fn lock(&self) -> MutexGuard<'_, RocketMq> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Server for Node {
    fn kill(&self) {
        self.lock().server.kill().expect("killed");
    }

    fn restart(&self) {
        let server = &mut self.lock().server;
        if server.pid().is_none() {
            server.restart().expect("it starts again");
        }
    }

    fn pause(&self) {
        self.lock().server.pause().expect("frozen");
    }

    fn resume(&self) {
        let server = &self.lock().server;
        if server.pid().is_some() {
            server.resume().expect("it goes on");
        }
    }
}

impl RocketStand {
    /// Makes a topic of this type.
    pub fn make(&self, topic: &str, kind: &str) {
        let server = self.node.lock();
        let made = tokio::task::block_in_place(|| server.create_topic(&name_of(topic), kind));
        made.expect("a topic");
    }

    /// Makes a consumer group that keeps order.
    pub fn make_group(&self, group: &str) {
        let server = self.node.lock();
        let made = tokio::task::block_in_place(|| server.create_group(group, true));
        made.expect("a group");
    }

    fn permit(&self, topic: &str, may: bool) {
        let server = self.node.lock();
        let decided = tokio::task::block_in_place(|| server.permit(&name_of(topic), may));
        decided.expect("a right");
    }

    async fn broker(&self) -> Broker {
        let port = self.node.lock().broker;
        Broker::connect(port).await
    }
}

#[async_trait]
impl Stand for RocketStand {
    /// Its limit is 4 MiB, which a message may have.
    const TOO_LARGE: usize = 5 << 20;

    async fn start() -> Self {
        let certificates = certificates();
        let file = |name: &str| certificates.path().join(name);
        let server = rocketmq::start_guarded(PASSWORD, &file("server.pem"), &file("server.key"));
        let server = server.expect("RocketMQ starts");
        let proxy = Proxy::start().await;
        proxy.lead_to(server.server.address().parse().expect("an address"));
        Self {
            node: Node(Mutex::new(server)),
            proxy,
            certificates,
        }
    }

    fn adapter(&self) -> &'static Adapter {
        &ADAPTER
    }

    fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    fn server(&self) -> &dyn Server {
        &self.node
    }

    fn address(&self, password: &str) -> Address {
        let address = format!("rocketmq://{LIMITED}:{password}@{}", self.proxy.address());
        address.parse().expect("an address")
    }

    async fn tls_address(&self, host: &str) -> Address {
        let port = self.node.lock().server.port();
        let authority = self.certificates.path().join("ca.pem");
        let authority = authority.display();
        let address = format!("rocketmqs://{LIMITED}:{PASSWORD}@{host}:{port}?ca={authority}");
        address.parse().expect("an address")
    }

    async fn create(&self, topic: &str) {
        self.make(topic, "FIFO");
    }

    async fn create_for_consumers(&self, topic: &str) {
        self.create(topic).await;
        self.make_group("billing");
    }

    fn source_address(&self, topic: &str) -> Address {
        let proxy = self.proxy.address();
        let address = format!("rocketmq://{LIMITED}:{PASSWORD}@{proxy}?topic={topic}");
        address.parse().expect("an address")
    }

    async fn read(&self, topic: &str, count: usize) -> Vec<Opened> {
        let mut broker = self.broker().await;
        let (name, began) = (name_of(topic), Instant::now());
        loop {
            let mut stored = Vec::new();
            for queue in 0..QUEUES {
                stored.extend(broker.read(&name, queue).await);
            }
            let ids: HashSet<_> = stored.iter().map(|message| message.id).collect();
            // A message that has not arrived by then is lost, which `judge` reports.
            if ids.len() >= count || began.elapsed() > ENOUGH {
                return stored;
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn spoil(&self, topic: &str, refusal: Refusal) {
        match refusal {
            Refusal::Missing => {}
            Refusal::Forbidden => self.permit(topic, false),
            // A topic is never full, but an operator can make it read-only.
            Refusal::Full => {
                self.broker()
                    .await
                    .set_writable(&name_of(topic), false)
                    .await
            }
        }
    }

    async fn mend(&self, topic: &str, refusal: Refusal) {
        match refusal {
            Refusal::Missing => self.create(topic).await,
            Refusal::Forbidden => self.permit(topic, true),
            Refusal::Full => {
                self.broker()
                    .await
                    .set_writable(&name_of(topic), true)
                    .await
            }
        }
    }
}

/// As the adapter names topics.
pub fn name_of(topic: &str) -> String {
    topic.replace('.', "-")
}
