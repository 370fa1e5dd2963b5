//! A member of a consumer group: how it is known to RocketMQ, and what it holds.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use outbox_broker_kit::Delivery;
use outbox_core::SourceError;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

use crate::classify::{Refusal, done};
use crate::client::{ANSWERED_WITHIN, Client, silent};
use crate::encode::opened;
use crate::grpc::{Call, Unanswered};
use crate::options::Options;
use crate::proto::{
    AckMessageEntry, AckMessageRequest, Answer, ChangeInvisibleDurationRequest,
    ChangeInvisibleDurationResponse, FilterExpression, HeartbeatRequest, Message, SIMPLE_CONSUMER,
    Settings, Subscription, SubscriptionEntry, TelemetryCommand, Time,
};

/// Messages of a request, by the proxy's own limit.
pub const BATCH: usize = 32;
/// How long a received message stays invisible without an extension.
pub const HIDDEN: Duration = Duration::from_secs(30);
/// The heartbeat interval.
const EXTEND_INTERVAL: Duration = Duration::from_secs(10);

/// One of a consumer group, for one topic.
pub struct Member {
    pub options: Arc<Options>,
    pub tls: Option<TlsConnector>,
    pub topic: String,
    pub group: String,
    /// The connection that was opened last.
    client: Mutex<Option<Arc<Client>>>,
    /// What was received, and not settled yet.
    held: Mutex<BTreeMap<u64, Receipt>>,
    tags: AtomicU64,
}

/// The receipt handle of a held message.
#[derive(Clone)]
struct Receipt {
    message_id: String,
    handle: String,
    /// Since when the message is hidden for [`HIDDEN`].
    since: Instant,
}

/// The proxy keeps a member registered while this stream is open.
pub struct Registration {
    pub client: Arc<Client>,
    /// Whether the group keeps order.
    pub in_order: bool,
    _call: Call,
}

impl Member {
    /// Does not connect yet.
    pub fn new(options: Arc<Options>, tls: Option<TlsConnector>, topic: &str, group: &str) -> Self {
        Self {
            options,
            tls,
            topic: topic.to_owned(),
            group: group.to_owned(),
            client: Mutex::default(),
            held: Mutex::default(),
            tags: AtomicU64::new(0),
        }
    }

    /// Connects and registers.
    pub async fn register(&self) -> Result<Registration, SourceError> {
        let client = Client::connect(&self.options, self.tls.as_ref()).await;
        let client = Arc::new(client.map_err(SourceError::Outage)?);
        let introduction = self.introduction(&client);
        let answered = timeout(ANSWERED_WITHIN, async {
            let mut call = client
                .begin("Telemetry", &introduction, ANSWERED_WITHIN, false)
                .await?;
            let answer: Option<TelemetryCommand> = call.next().await?;
            Ok::<_, Unanswered>((call, answer.unwrap_or_default()))
        });
        let answered = answered.await;
        let answered = answered.unwrap_or_else(|_| Err(silent(ANSWERED_WITHIN)));
        let (call, answer) = answered.map_err(|unanswered| self.outage(unanswered.into()))?;
        let subscription = answer.settings.and_then(|settings| settings.subscription);
        *lock(&self.client) = Some(client.clone());
        Ok(Registration {
            client,
            in_order: subscription.and_then(|s| s.fifo).unwrap_or_default(),
            _call: call,
        })
    }

    fn introduction(&self, client: &Client) -> TelemetryCommand {
        let subscription = SubscriptionEntry {
            topic: client.resource(&self.topic),
            expression: Some(everything()),
        };
        let subscription = Subscription {
            group: client.resource(&self.group),
            subscriptions: vec![subscription],
            fifo: None,
        };
        TelemetryCommand {
            settings: Some(Settings {
                client_type: Some(SIMPLE_CONSUMER),
                subscription: Some(subscription),
            }),
            status: None,
        }
    }

    /// Records a received message as held.
    pub fn hold(&self, message: Message) -> Delivery<u64> {
        let tag = self.tags.fetch_add(1, Ordering::Relaxed);
        let system = message.system_properties.clone().unwrap_or_default();
        let receipt = Receipt {
            message_id: system.message_id,
            handle: system.receipt_handle.unwrap_or_default(),
            since: Instant::now(),
        };
        lock(&self.held).insert(tag, receipt);
        Delivery {
            tag,
            message: opened(message, &self.topic),
        }
    }

    fn client(&self) -> Result<Arc<Client>, SourceError> {
        let client = lock(&self.client).clone();
        client.ok_or_else(|| SourceError::Outage("not connected to RocketMQ".to_owned()))
    }

    /// Acknowledges messages. One with an expired receipt is redelivered, and the inbox
    /// deduplicates it.
    pub async fn acknowledge(&self, tags: &[u64]) -> Result<(), SourceError> {
        let client = self.client()?;
        let entries = {
            let held = lock(&self.held);
            let receipts = tags.iter().filter_map(|tag| held.get(tag).cloned());
            let entries = receipts.map(|receipt| AckMessageEntry {
                message_id: receipt.message_id,
                receipt_handle: receipt.handle,
            });
            entries.collect()
        };
        let asked = AckMessageRequest {
            group: client.resource(&self.group),
            topic: client.resource(&self.topic),
            entries,
        };
        let answer = client.ask::<Answer>("AckMessage", &asked).await;
        let answer = answer.map_err(|refusal| self.outage(refusal))?;
        if let Err(refusal) = done(answer.status) {
            self.pass_over(&refusal);
        }
        lock(&self.held).retain(|tag, _| !tags.contains(tag));
        Ok(())
    }

    /// Periodically sends a heartbeat, and extends the held messages' invisibility.
    pub async fn keep(&self) {
        loop {
            tokio::time::sleep(EXTEND_INTERVAL).await;
            let Ok(client) = self.client() else {
                continue;
            };
            let sign_of_life = HeartbeatRequest {
                group: client.resource(&self.group),
                client_type: SIMPLE_CONSUMER,
            };
            // The receiving side reports any error.
            let _: Result<Answer, _> = client.ask("Heartbeat", &sign_of_life).await;
            self.hide(&client, EXTEND_INTERVAL, HIDDEN).await;
        }
    }

    /// Releases the held messages.
    pub async fn release(&self) {
        if let Ok(client) = self.client() {
            self.hide(&client, Duration::ZERO, Duration::ZERO).await;
        }
    }

    /// Makes the messages that have been held for `held_for` invisible for another `hidden`.
    async fn hide(&self, client: &Client, held_for: Duration, hidden: Duration) {
        let held = lock(&self.held).clone().into_iter();
        let held: Vec<_> = held
            .filter(|(_, receipt)| receipt.since.elapsed() >= held_for)
            .collect();
        for receipts in held.chunks(BATCH) {
            let hidden = receipts.iter().map(async |(tag, receipt)| {
                let asked = ChangeInvisibleDurationRequest {
                    group: client.resource(&self.group),
                    topic: client.resource(&self.topic),
                    receipt_handle: receipt.handle.clone(),
                    invisible_duration: Some(time(hidden)),
                    message_id: receipt.message_id.clone(),
                };
                let since = Instant::now();
                let answer = client.ask("ChangeInvisibleDuration", &asked).await;
                match answer.and_then(renewed) {
                    Ok(handle) => self.renew(*tag, handle, since),
                    Err(refusal) => self.pass_over(&refusal),
                }
            });
            join_all(hidden).await;
        }
    }

    fn renew(&self, tag: u64, handle: String, since: Instant) {
        if let Some(receipt) = lock(&self.held).get_mut(&tag) {
            receipt.handle = handle;
            receipt.since = since;
        }
    }

    fn pass_over(&self, Refusal { text, .. }: &Refusal) {
        tracing::debug!(
            topic = self.topic,
            text,
            "this process no longer holds the message"
        );
    }

    /// An error about our topic.
    pub fn outage(&self, refusal: Refusal) -> SourceError {
        SourceError::Outage(format!("topic {:?}: {}", self.topic, refusal.text))
    }
}

fn renewed(answer: ChangeInvisibleDurationResponse) -> Result<String, Refusal> {
    done(answer.status)?;
    Ok(answer.receipt_handle)
}

/// Every message of a topic, whatever its tag.
pub fn everything() -> FilterExpression {
    FilterExpression {
        kind: 1,
        expression: "*".to_owned(),
    }
}

/// Whole seconds, as the wire has them.
pub fn time(span: Duration) -> Time {
    Time {
        seconds: span.as_secs().cast_signed(),
        nanos: 0,
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
