//! A real Mosquitto behind a proxy, read by subscribers that are created in advance.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use outbox_broker_kit::conformance::{
    PASSWORD, Process, Proxy, Refusal, Server, Stand, certificates,
};
use outbox_broker_kit::{Adapter, Address, Opened};
use outbox_mqtt::ADAPTER;
use outbox_test_servers::{LIMITED, USER, artemis, free_port, mosquitto};
use rumqttc::{
    AckMode, AsyncClient, BrokerSessionResumePolicy, Event, EventLoop, MqttOptions, Packet,
    Publish, PublishOptions, QoS, SessionMode,
};
use tokio::time::timeout;

/// Longer than any stored message takes to arrive.
const ENOUGH: Duration = Duration::from_secs(30);
/// The sentinel message that is sent last.
const END: &[u8] = b"that was all";
/// Attributes, which have no prefix in MQTT; other names are headers.
const ATTRIBUTES: [&str; 9] = [
    "specversion",
    "id",
    "type",
    "source",
    "subject",
    "time",
    "expirytime",
    "topic",
    "partitionkey",
];

/// One server, with its TLS certificates.
pub struct MqttStand {
    node: Process,
    proxy: Proxy,
    tls_port: u16,
    certificates: tempfile::TempDir,
}

impl MqttStand {
    async fn of(
        server: outbox_test_servers::Server,
        tls_port: u16,
        certificates: tempfile::TempDir,
    ) -> Self {
        let proxy = Proxy::start().await;
        proxy.lead_to(server.address().parse().expect("an address"));
        Self {
            node: Process::new(server),
            proxy,
            tls_port,
            certificates,
        }
    }

    /// A server that persists what it acknowledges. It has no TLS or ACLs.
    pub async fn durable() -> Self {
        let server = tokio::task::block_in_place(|| artemis::start_with(PASSWORD, "", ""));
        Self::of(server.expect("Artemis starts"), 0, certificates()).await
    }
}

#[async_trait]
impl Stand for MqttStand {
    async fn start() -> Self {
        let certificates = certificates();
        let tls_port = free_port().expect("a port is free");
        let file = |name: &str| certificates.path().join(name).display().to_string();
        let settings = format!(
            "# Otherwise it writes all that it has to its disk for every few messages.\n\
             autosave_on_changes false\n\
             max_queued_messages 1000000\n\
             max_packet_size 2000000\n\
             listener {tls_port} 127.0.0.1\n\
             certfile {}\n\
             keyfile {}",
            file("server.pem"),
            file("server.key")
        );
        let server = mosquitto::start_with(PASSWORD, &settings).expect("Mosquitto starts");
        Self::of(server, tls_port, certificates).await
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
        let address = format!("mqtt://{LIMITED}:{password}@{}", self.proxy.address());
        address.parse().expect("an address")
    }

    async fn tls_address(&self, host: &str) -> Address {
        let authority = self.certificates.path().join("ca.pem");
        let (port, authority) = (self.tls_port, authority.display());
        let address = format!("mqtts://{USER}:{PASSWORD}@{host}:{port}?ca={authority}");
        address.parse().expect("an address")
    }

    async fn create(&self, topic: &str) {
        let server = self.node.get().address();
        // Messages that arrive meanwhile stay unacknowledged for the reader.
        let (client, mut events) = subscriber(&server, topic, AckMode::Manual);
        client
            .subscribe(topic, QoS::AtLeastOnce)
            .await
            .expect("asked");
        while !matches!(next(&mut events).await, Packet::SubAck(_)) {}
        client.disconnect().await.expect("asked");
        while events.poll().await.is_ok() {}
    }

    async fn read(&self, topic: &str, count: usize) -> Vec<Opened> {
        let server = self.node.get().address();
        let (_client, mut events) = subscriber(&server, topic, AckMode::Automatic);
        let (mut stored, mut ids) = (Vec::new(), HashSet::new());
        // A message that does not arrive in time is lost, which `judge` reports.
        while let Ok(packet) = timeout(ENOUGH, next(&mut events)).await {
            let Packet::Publish(message) = packet else {
                continue;
            };
            if message.payload == END {
                break;
            }
            let opened = opened(message);
            if ids.insert(opened.id) && ids.len() == count {
                send_end(&server, topic).await;
            }
            stored.push(opened);
        }
        stored
    }

    async fn spoil(&self, topic: &str, refusal: Refusal) {
        match refusal {
            Refusal::Missing => {}
            Refusal::Forbidden => {
                mosquitto::forbid(&self.node.get(), &[topic]).expect("forbidden");
            }
            Refusal::Full => unreachable!("Mosquitto says nothing when a queue is full"),
        }
    }

    async fn mend(&self, topic: &str, refusal: Refusal) {
        match refusal {
            Refusal::Missing => self.create(topic).await,
            _ => mosquitto::forbid(&self.node.get(), &[]).expect("allowed"),
        }
    }
}

async fn send_end(server: &str, topic: &str) {
    let options = settings(server, format!("ends-{topic}"));
    let (client, mut events) = AsyncClient::builder(options).capacity(10).build();
    let sent = client.publish(topic, END, PublishOptions::at_least_once());
    sent.await.expect("asked");
    while !matches!(next(&mut events).await, Packet::PubAck(_)) {}
}

fn settings(server: &str, name: String) -> MqttOptions {
    let server: SocketAddr = server.parse().expect("an address");
    let mut options = MqttOptions::new(name, (server.ip().to_string(), server.port()));
    options.set_credentials(USER, PASSWORD);
    options
}

/// A subscriber to `topic` with a persistent session.
fn subscriber(server: &str, topic: &str, acknowledges: AckMode) -> (AsyncClient, EventLoop) {
    let mut options = settings(server, format!("reads-{topic}"));
    options
        .set_session_mode(SessionMode::Persistent)
        .set_broker_session_resume_policy(BrokerSessionResumePolicy::AllowBrokerOnly)
        .set_unlimited_incoming_packet_size()
        .set_ack_mode(acknowledges);
    AsyncClient::builder(options).capacity(10).build()
}

async fn next(events: &mut EventLoop) -> Packet {
    loop {
        if let Event::Incoming(packet) = events.poll().await.expect("the server is there") {
            return packet;
        }
    }
}

fn opened(message: Publish) -> Opened {
    let properties = message.properties.expect("it has properties");
    let headers = properties.user_properties.into_iter();
    let headers = headers.map(|(name, value)| match ATTRIBUTES.contains(&&*name) {
        true => (format!("attribute:{name}"), value),
        false => (name, value),
    });
    Opened::of(
        headers,
        properties.content_type,
        message.payload,
        "attribute:",
    )
}
