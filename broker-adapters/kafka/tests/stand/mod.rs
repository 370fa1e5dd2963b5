//! Apache Kafka behind a proxy, with a password login. librdkafka's own consumer inspects its
//! topics.

use std::collections::HashSet;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use outbox_broker_kit::conformance::{
    PASSWORD, Process, Proxy, Refusal, Server, Stand, certificates,
};
use outbox_broker_kit::{Adapter, Address, Opened};
use outbox_test_servers::free_port;
use outbox_test_servers::kafka::{self, Listener, RIGHTS};
use rdkafka::admin::{
    AdminClient, AdminOptions, AlterConfig, NewTopic, ResourceSpecifier, TopicReplication,
};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{Headers, Message};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

/// The user that the adapter logs in as.
const USER: &str = "outbox";
/// Partitions of each topic.
pub const PARTITIONS: i32 = 4;
/// The replicas of each partition. The second node never runs, so a topic that requires two in-sync
/// replicas accepts nothing.
const COPIES: [i32; 2] = [1, 2];
const LONG: Duration = Duration::from_secs(30);

/// `ONCE`: its address asks for `exactly_once`.
pub struct Kafka<const ONCE: bool> {
    proxy: Proxy,
    node: Process,
    tls: u16,
    certificates: tempfile::TempDir,
}

#[async_trait]
impl<const ONCE: bool> Stand for Kafka<ONCE> {
    async fn start() -> Self {
        let proxy = Proxy::start().await;
        let certificates = certificates();
        let (login, tls) = (port(), port());
        let advertised = proxy.address().to_string();
        let folder = certificates.path().to_owned();
        let server = tokio::task::spawn_blocking(move || start(&folder, login, tls, &advertised));
        let server = server.await.expect("it does not panic");
        proxy.lead_to(([127, 0, 0, 1], login).into());
        Self {
            proxy,
            node: Process::new(server),
            tls,
            certificates,
        }
    }

    fn adapter(&self) -> &'static Adapter {
        &outbox_kafka::ADAPTER
    }

    fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    fn server(&self) -> &dyn Server {
        &self.node
    }

    fn address(&self, password: &str) -> Address {
        let text = format!("kafka://{USER}:{password}@{}", self.proxy.address());
        let address: Address = text.parse().expect("a right address");
        address.with_exactly_once(ONCE)
    }

    async fn tls_address(&self, host: &str) -> Address {
        let (tls, ca) = (self.tls, self.certificates.path().join("ca.pem"));
        let text = format!(
            "kafkas://{USER}:{PASSWORD}@{host}:{tls}?ca={}",
            ca.display()
        );
        let address: Address = text.parse().expect("a right address");
        address.with_exactly_once(ONCE)
    }

    async fn create(&self, topic: &str) {
        let copies = [&COPIES[..]; PARTITIONS as usize];
        let new = NewTopic::new(topic, PARTITIONS, TopicReplication::Variable(&copies));
        self.create_with(new).await;
    }

    fn source_address(&self, _topic: &str) -> Address {
        self.address(PASSWORD)
    }

    async fn read(&self, topic: &str, count: usize) -> Vec<Opened> {
        look(self.client(), topic, count).await
    }

    async fn spoil(&self, topic: &str, refusal: Refusal) {
        match refusal {
            Refusal::Missing => {}
            Refusal::Forbidden => {
                kafka::forbid(&self.node.get(), USER, topic).expect("a right is taken");
            }
            Refusal::Full => self.set(topic, "min.insync.replicas", "2").await,
        }
    }

    async fn mend(&self, topic: &str, refusal: Refusal) {
        match refusal {
            Refusal::Missing => self.create(topic).await,
            Refusal::Forbidden => {
                kafka::allow(&self.node.get(), topic).expect("a right is given back");
            }
            Refusal::Full => self.set(topic, "min.insync.replicas", "1").await,
        }
    }
}

impl<const ONCE: bool> Kafka<ONCE> {
    /// Creates a topic of [`PARTITIONS`] partitions, and waits for their leaders.
    pub async fn create_with(&self, new: NewTopic<'_>) {
        let topic = new.name;
        let (admin, options) = (
            self.admin(),
            AdminOptions::new().operation_timeout(Some(LONG)),
        );
        let made = admin.create_topics([&new], &options).await;
        made.expect("an answer")[0].as_ref().expect("a topic");
        // The node's metadata shows the new topic a moment later.
        let has_leaders = || {
            let metadata = admin
                .inner()
                .fetch_metadata(Some(topic), LONG)
                .expect("metadata");
            let partitions = metadata.topics()[0].partitions();
            partitions.len() == PARTITIONS as usize && partitions.iter().all(|p| p.leader() > 0)
        };
        while !has_leaders() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Returns a configuration that bypasses the proxy and has every permission.
    pub fn client(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.node.get().address());
        config
    }

    /// Deletes the records before `offset`, as retention does.
    #[allow(dead_code, reason = "not every test consumes")]
    pub async fn forget(&self, topic: &str, partition: i32, offset: i64) {
        let mut records = TopicPartitionList::new();
        let offset = Offset::Offset(offset);
        let added = records.add_partition_offset(topic, partition, offset);
        added.expect("an offset");
        let deleted = self
            .admin()
            .delete_records(&records, &AdminOptions::new())
            .await;
        deleted.expect("deleted");
    }

    /// Denies access to this group only.
    #[allow(dead_code, reason = "not every test looks")]
    pub fn forbid_group(&self, group: &str) {
        kafka::forbid_group(&self.node.get(), USER, group).expect("a right is taken");
    }

    /// Revokes the permission to read a topic.
    #[allow(dead_code, reason = "not every test looks")]
    pub fn forbid_reading(&self, topic: &str) {
        kafka::forbid_reading(&self.node.get(), USER, topic).expect("a right is taken");
    }

    pub fn admin(&self) -> AdminClient<DefaultClientContext> {
        self.client().create().expect("a client")
    }

    /// Changes a setting of a topic.
    pub async fn set(&self, topic: &str, name: &str, value: &str) {
        let setting = AlterConfig::new(ResourceSpecifier::Topic(topic)).set(name, value);
        let (admin, options) = (self.admin(), AdminOptions::new());
        let altered = admin.alter_configs([&setting], &options).await;
        altered.expect("an answer")[0].as_ref().expect("altered");
    }
}

fn port() -> u16 {
    free_port().expect("a port is free")
}

fn start(
    certificates: &Path,
    login: u16,
    tls: u16,
    advertised: &str,
) -> outbox_test_servers::Server {
    let (login, tls) = (format!("127.0.0.1:{login}"), format!("localhost:{tls}"));
    let listeners = [
        Listener {
            name: "LOGIN",
            address: &login,
            advertised,
        },
        Listener {
            name: "TLS",
            address: &tls,
            advertised: &tls,
        },
    ];
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let users = format!("{module} required user_{USER}=\"{PASSWORD}\";");
    let keystore = certificates.join("all.pem").display().to_string();
    let settings = [
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.login.plain.sasl.jaas.config", &*users),
        ("listener.name.tls.plain.sasl.jaas.config", &users),
        ("listener.name.tls.ssl.keystore.type", "PEM"),
        ("listener.name.tls.ssl.keystore.location", &keystore),
        // The largest payload of an outbox has to pass, with its headers.
        ("message.max.bytes", "2097152"),
        // A mistyped name must not create a topic, even where the broker would allow that.
        ("auto.create.topics.enable", "true"),
    ];
    let settings = [&settings[..], &RIGHTS].concat();
    let server = kafka::start_behind(&listeners, &settings).expect("Kafka starts");
    kafka::miss_a_node(&server).expect("it hears of another node");
    server
}

/// Reads a topic with a client that has these settings.
pub async fn look(mut client: ClientConfig, topic: &str, count: usize) -> Vec<Opened> {
    client
        .set("group.id", "nobody")
        .set("enable.auto.commit", "false")
        .set("allow.auto.create.topics", "false")
        .set("enable.partition.eof", "true")
        .set("isolation.level", "read_committed");
    let topic = topic.to_owned();
    let read = tokio::task::spawn_blocking(move || read(&client, &topic, count));
    read.await.expect("it can be read")
}

fn read(config: &ClientConfig, topic: &str, count: usize) -> Vec<Opened> {
    let consumer: BaseConsumer = config.create().expect("a consumer");
    let mut partitions = TopicPartitionList::new();
    let existing = loop {
        let metadata = consumer
            .fetch_metadata(Some(topic), LONG)
            .expect("metadata");
        // A node learns of a new topic a moment after its creation.
        match metadata.topics()[0].partitions().len() {
            0 => std::thread::sleep(Duration::from_millis(20)),
            count => break count,
        }
    };
    for partition in 0..existing as i32 {
        let added = partitions.add_partition_offset(topic, partition, Offset::Beginning);
        added.expect("an offset");
    }
    consumer.assign(&partitions).expect("assigned");
    let (mut read, mut ids, mut ended) = (Vec::new(), HashSet::new(), HashSet::new());
    while ids.len() < count || ended.len() < existing {
        let next = consumer.poll(LONG);
        match next.unwrap_or_else(|| panic!("{} of {count} messages are there", ids.len())) {
            Ok(message) => {
                ended.remove(&message.partition());
                let opened = opened(&message);
                ids.insert(opened.id);
                read.push(opened);
            }
            Err(KafkaError::PartitionEOF(partition)) => drop(ended.insert(partition)),
            // The broker is restarting.
            Err(_) => {}
        }
    }
    read
}

/// As a consumer without our library sees it.
fn opened(message: &impl Message) -> Opened {
    let headers = message.headers().expect("headers");
    let text = |value: Option<&[u8]>| String::from_utf8(value.expect("a value").to_vec());
    let mut headers: Vec<(String, String)> = headers
        .iter()
        .map(|header| (header.key.to_owned(), text(header.value).expect("UTF-8")))
        .collect();
    let content_type = headers.iter().position(|(name, _)| name == "content-type");
    let content_type = content_type.map(|at| headers.remove(at).1);
    let payload = Bytes::copy_from_slice(message.payload().expect("a payload"));
    Opened::of(headers, content_type, payload, "ce_")
}
