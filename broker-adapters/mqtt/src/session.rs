//! One connection, and the task that drives it.
//!
//! The client would reconnect and resend buffered messages whose outcome was already reported. So a
//! failed connection is discarded with its buffers.

use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outbox_broker_kit::deadline::Silence;
use outbox_core::Class;
use rumqttc::{
    AsyncClient, ConnAckProperties, ConnectionError, Event, EventLoop, MqttOptions, NetworkOptions,
    Packet, PubRecReason, PublishResult, TlsConfiguration, Transport,
};
use rustls::ClientConfig;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use uuid::Uuid;

use crate::classify::{Size, Verdict, acknowledged, is_too_large, received};
use crate::encode::EncodedMessage;
use crate::options::Options;

/// The total timeout for connecting and authenticating, across all servers.
const CONNECTED_WITHIN: Duration = Duration::from_secs(5);
/// The server counts as unavailable after this long with messages in flight and no acknowledgement.
const SILENCE: Duration = Duration::from_secs(4);
/// Messages in flight at a time, where the server allows this many.
const WIDTH: u16 = 1_000;

/// Why nothing can be published.
#[derive(Debug)]
pub enum Problem {
    /// No server accepts the connection.
    Unavailable(String),
    /// The server cannot do what the options ask for.
    Unsupported(String),
}

/// A connection that a server has accepted.
pub struct Session {
    client: AsyncClient,
    driver: JoinHandle<()>,
    shared: Arc<Shared>,
    /// Messages that may be in flight at a time.
    pub width: usize,
    /// The largest packet that the server takes, in bytes.
    pub packet_max: usize,
}

#[derive(Debug, Default)]
struct Shared {
    /// Why the connection is over.
    ended: Mutex<Option<String>>,
    /// Becomes true after `ended` and `error` are set.
    is_over: watch::Sender<bool>,
    /// The client's error, if that ended the connection.
    error: Mutex<Option<ConnectionError>>,
    /// The largest payload and the largest packet sent so far.
    largest: Mutex<Size>,
    silence: Silence,
    /// QoS 2 packets without a subscriber. The second acknowledgement does not repeat that reason.
    unrouted: Mutex<HashSet<u16>>,
}

impl Session {
    /// Connects to the first server that accepts the login.
    ///
    /// # Errors
    /// Each server's error, without secrets.
    pub async fn open(options: &Options, tls: Option<&Arc<ClientConfig>>) -> Result<Self, Problem> {
        let each = CONNECTED_WITHIN
            / u32::try_from(options.servers.len())
                .unwrap_or(u32::MAX)
                .max(1);
        let mut problems = Vec::new();
        for server in &options.servers {
            let problem = match timeout(each, connect(server, options, tls)).await {
                Ok(Ok((client, events, limits))) => {
                    return Self::of(client, events, limits.as_ref(), options);
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no response within {each:?}"),
            };
            problems.push(format!("{}:{}: {problem}", server.0, server.1));
        }
        let problems = problems.join("; ");
        Err(Problem::Unavailable(format!(
            "cannot connect to the MQTT server at {problems}"
        )))
    }

    fn of(
        client: AsyncClient,
        events: EventLoop,
        limits: Option<&ConnAckProperties>,
        options: &Options,
    ) -> Result<Self, Problem> {
        let qos = options.qos as u8;
        if limits
            .and_then(|l| l.max_qos)
            .is_some_and(|most| most < qos)
        {
            let text =
                format!("the MQTT server does not support QoS {qos}. Hint: check the `qos` option");
            return Err(Problem::Unsupported(text));
        }
        if options.retain && limits.and_then(|l| l.retain_available) == Some(0) {
            let text = "the MQTT server does not support retained messages. Hint: remove the \
                        `retain` option";
            return Err(Problem::Unsupported(text.to_owned()));
        }
        let shared = Arc::<Shared>::default();
        let packet_max = limits.and_then(|l| l.max_packet_size).unwrap_or(u32::MAX);
        Ok(Self {
            client,
            driver: tokio::spawn(drive(events, shared.clone())),
            shared,
            width: limits
                .and_then(|l| l.receive_max)
                .unwrap_or(WIDTH)
                .min(WIDTH)
                .into(),
            packet_max: usize::try_from(packet_max).unwrap_or(usize::MAX),
        })
    }

    /// Whether it can be used again.
    pub fn is_open(&self) -> bool {
        !self.driver.is_finished() && lock(&self.shared.ended).is_none()
    }

    /// Sends a message, and waits for its acknowledgement.
    ///
    /// # Errors
    /// Why the connection is unusable.
    pub async fn send(&self, outgoing: EncodedMessage) -> Result<Verdict, String> {
        let EncodedMessage {
            topic,
            options,
            payload,
            bytes,
        } = outgoing;
        let size = Size {
            payload: payload.len(),
            packet: bytes,
        };
        self.sending(size);
        let queued = self.client.publish_tracked(topic, payload, options).await;
        let notice = queued.map_err(|_| self.ended("the connection is closed"))?;
        // The client never resolves a message that is queued just as its connection ends.
        let mut is_over = self.shared.is_over.subscribe();
        let result = tokio::select! {
            biased;
            result = notice.wait_async() => result.map_err(|error| error.to_string()),
            _ = is_over.wait_for(|is_over| *is_over) => Err("the connection is closed".to_owned()),
        };
        let result = match result {
            Ok(result) => result,
            Err(_) if self.is_too_large(size) => {
                return Ok(Verdict::Refused(Class::Permanent, "packet too large"));
            }
            Err(error) => return Err(self.ended(&error)),
        };
        self.shared.silence.end();
        Ok(match result {
            PublishResult::Qos1(answer) => acknowledged(answer.reason),
            PublishResult::Qos2PubRecRejected(answer) => received(answer.reason),
            PublishResult::Qos2Completed(answer) => {
                match lock(&self.shared.unrouted).remove(&answer.pkid) {
                    true => Verdict::NoSubscriber,
                    false => Verdict::Taken,
                }
            }
            // Nothing is sent that way.
            PublishResult::Qos0Flushed => return Err("a message was sent with QoS 0".to_owned()),
        })
    }

    fn sending(&self, size: Size) {
        self.shared.silence.sending(size.packet);
        let mut largest = lock(&self.shared.largest);
        largest.payload = largest.payload.max(size.payload);
        largest.packet = largest.packet.max(size.packet);
    }

    fn is_too_large(&self, size: Size) -> bool {
        let (error, largest) = (lock(&self.shared.error), *lock(&self.shared.largest));
        error
            .as_ref()
            .is_some_and(|error| is_too_large(error, size, largest))
    }

    /// Why the connection ended, or `otherwise` if that is unknown.
    fn ended(&self, otherwise: &str) -> String {
        let ended = lock(&self.shared.ended).clone();
        ended.unwrap_or_else(|| format!("the MQTT server is unavailable: {otherwise}"))
    }

    /// Runs during a publish, and ends the connection when acknowledgements stop. That resolves all
    /// messages in flight.
    pub fn watch(&self) -> impl Future<Output = Infallible> {
        self.shared.silence.restart();
        async {
            let silence = self.shared.silence.lasts(SILENCE).await;
            let text = format!("no acknowledgement from the MQTT server for {silence:?}");
            lock(&self.shared.ended).get_or_insert(text);
            self.driver.abort();
            self.shared.is_over.send_replace(true);
            std::future::pending().await
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

async fn connect(
    (host, port): &(String, u16),
    options: &Options,
    tls: Option<&Arc<ClientConfig>>,
) -> Result<(AsyncClient, EventLoop, Option<ConnAckProperties>), ConnectionError> {
    // A unique client id, because a server closes an older connection with the same id.
    let name = format!("outbox{}", &Uuid::now_v7().simple().to_string()[16..]);
    let mut settings = MqttOptions::new(name, (host.as_str(), *port));
    settings.set_keep_alive(options.keep_alive);
    settings.set_outgoing_inflight_upper_limit(WIDTH);
    let mut network = NetworkOptions::new();
    // Else the kernel keeps a message until the server has confirmed the one before it, 40 ms
    // later.
    network.set_tcp_nodelay(true);
    settings.set_network_options(network);
    if let Some(login) = &options.login {
        let password = login.password.clone().unwrap_or_default();
        settings.set_credentials(&login.user, password);
    }
    if let Some(tls) = tls {
        settings.set_transport(Transport::tls_with_config(TlsConfiguration::Rustls(
            tls.clone(),
        )));
    }
    let (client, mut events) = AsyncClient::builder(settings)
        .capacity(WIDTH.into())
        .build();
    loop {
        if let Event::Incoming(Packet::ConnAck(answer)) = events.poll().await? {
            return Ok((client, events, answer.properties));
        }
    }
}

/// Polls until the connection fails. Dropping the event loop resolves all messages in flight.
async fn drive(mut events: EventLoop, shared: Arc<Shared>) {
    loop {
        match events.poll().await {
            Ok(Event::Incoming(Packet::PubRec(answer)))
                if answer.reason == PubRecReason::NoMatchingSubscribers =>
            {
                lock(&shared.unrouted).insert(answer.pkid);
            }
            Ok(_) => {}
            Err(error) => {
                let text = format!("the MQTT server is unavailable: {error}");
                lock(&shared.ended).get_or_insert(text);
                *lock(&shared.error) = Some(error);
                shared.is_over.send_replace(true);
                return;
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
