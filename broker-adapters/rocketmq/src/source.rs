//! One topic as a consumer group reads it.
//!
//! RocketMQ hides a delivered message from the rest of its group for a time, which the consumer
//! extends while it works. A dead process's messages reappear. In an ordered group, a queue
//! delivers nothing more, to any member, until those are acknowledged.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use outbox_broker_kit::{Delivery, Queue};
use outbox_core::SourceError;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::classify::{Refusal, done};
use crate::client::{ANSWERED_WITHIN, Client, silent};
use crate::member::{BATCH, HIDDEN, Member, Registration, everything, time};
use crate::proto::{
    Broker, FIFO, MESSAGE_NOT_FOUND, Message, MessageQueue, ReceiveMessageRequest,
    ReceiveMessageResponse,
};

/// How long a broker may wait for new messages: between the proxy's own limits, which are 5 and 20
/// seconds.
const WAITS: Duration = Duration::from_secs(10);
/// The interval between checks for new brokers of the topic.
const ROUTE_INTERVAL: Duration = Duration::from_secs(30);

/// What a group has not read yet of one topic.
pub struct RocketQueue {
    member: Arc<Member>,
    reading: Mutex<Option<Reading>>,
    /// The heartbeat task. The first request starts it.
    keeping: OnceLock<AbortOnDropHandle<()>>,
}

/// A broker, and what it has handed out.
type Answered = (String, Result<Vec<Message>, Refusal>);

/// One long poll to each broker that has the topic.
struct Reading {
    registration: Registration,
    brokers: BTreeSet<String>,
    refreshed_at: Instant,
    questions: FuturesUnordered<BoxFuture<'static, Answered>>,
    /// Received, but not yet returned to the consumer.
    received: VecDeque<Delivery<u64>>,
}

impl RocketQueue {
    /// Does not connect yet.
    pub fn new(member: Member) -> Self {
        Self {
            member: Arc::new(member),
            reading: Mutex::default(),
            keeping: OnceLock::new(),
        }
    }
}

impl Reading {
    async fn begin(member: &Member) -> Result<Self, SourceError> {
        let mut reading = Self {
            registration: member.register().await?,
            brokers: BTreeSet::new(),
            refreshed_at: Instant::now(),
            questions: FuturesUnordered::new(),
            received: VecDeque::new(),
        };
        let queues = reading.refresh_route(member).await?;
        let keeps_order = |queue: &MessageQueue| queue.accept_message_types == [FIFO];
        if queues.iter().any(keeps_order) && !reading.registration.in_order {
            let (topic, group) = (&member.topic, &member.group);
            tracing::warn!(
                %topic, %group,
                "the topic is ordered, but this consumer group is not. Hint: run `mqadmin \
                 updateSubGroup -g GROUP -o true`"
            );
        }
        Ok(reading)
    }

    /// Finds the topic's brokers, and asks those that were not asked yet.
    async fn refresh_route(&mut self, member: &Member) -> Result<Vec<MessageQueue>, SourceError> {
        let queues = self.registration.client.queues(&member.topic).await;
        let queues = queues.map_err(|refusal| member.outage(refusal))?;
        let brokers = queues.iter().filter_map(|queue| queue.broker.as_ref());
        let brokers: BTreeMap<_, _> = brokers.map(|b| (&b.name, &b.endpoints)).collect();
        let first = brokers.values().next();
        if brokers.values().any(|proxy| Some(proxy) != first) {
            return Err(SourceError::Outage(format!(
                "each broker of topic {:?} has its own proxy (local mode), which cannot read from \
                 the other brokers. Hint: connect to proxies in cluster mode",
                member.topic
            )));
        }
        let names: BTreeSet<String> = brokers.into_keys().cloned().collect();
        for broker in names.difference(&self.brokers) {
            self.ask(member, broker.clone());
        }
        self.brokers = names;
        self.refreshed_at = Instant::now();
        Ok(queues)
    }

    fn ask(&self, member: &Member, broker: String) {
        let client = self.registration.client.clone();
        let queue = MessageQueue {
            topic: client.resource(&member.topic),
            broker: Some(Broker {
                name: broker.clone(),
                endpoints: None,
            }),
            accept_message_types: Vec::new(),
        };
        let asked = ReceiveMessageRequest {
            group: client.resource(&member.group),
            message_queue: Some(queue),
            filter_expression: Some(everything()),
            batch_size: BATCH as i32,
            invisible_duration: Some(time(HIDDEN)),
            long_polling_timeout: Some(time(WAITS)),
        };
        let question = async move { (broker, receive(&client, &asked).await) };
        self.questions.push(Box::pin(question));
    }

    /// Waits for messages, or for as long as a broker waits for them.
    async fn next(&mut self, member: &Member) -> Result<(), SourceError> {
        // Do this before holding new messages, which an error here would drop.
        if self.refreshed_at.elapsed() > ROUTE_INTERVAL {
            self.refresh_route(member).await?;
        }
        let Some((broker, received)) = self.questions.next().await else {
            let text = format!("no broker has the topic {:?}", member.topic);
            return Err(SourceError::Outage(text));
        };
        let received = received.map_err(|refusal| member.outage(refusal))?;
        let received = received.into_iter().map(|message| member.hold(message));
        self.received.extend(received);
        if self.brokers.contains(&broker) {
            self.ask(member, broker);
        }
        Ok(())
    }
}

/// Long-polls one broker.
async fn receive(client: &Client, asked: &ReceiveMessageRequest) -> Result<Vec<Message>, Refusal> {
    let within = WAITS + ANSWERED_WITHIN;
    let received = timeout(within, async {
        let mut call = client.begin("ReceiveMessage", asked, within, true).await?;
        let mut messages = Vec::new();
        while let Some(part) = call.next::<ReceiveMessageResponse>().await? {
            messages.extend(part.message);
            match part.status {
                Some(status) if status.code != MESSAGE_NOT_FOUND => done(Some(status))?,
                _ => {}
            }
        }
        Ok(messages)
    });
    received
        .await
        .unwrap_or_else(|_| Err(silent(within).into()))
}

#[async_trait]
impl Queue for RocketQueue {
    type Tag = u64;

    async fn receive(&self, most: usize) -> Result<Vec<Delivery<u64>>, SourceError> {
        self.keeping.get_or_init(|| {
            let member = self.member.clone();
            AbortOnDropHandle::new(tokio::spawn(async move { member.keep().await }))
        });
        let mut kept = self.reading.lock().await;
        let Some(reading) = &mut *kept else {
            *kept = Some(Reading::begin(&self.member).await?);
            // Return at once, so that the consumer learns that an outage has ended even if no
            // message arrives.
            return Ok(Vec::new());
        };
        if reading.received.is_empty()
            && let Err(error) = reading.next(&self.member).await
        {
            // The proxy may also have dropped the registration.
            *kept = None;
            return Err(error);
        }
        let most = most.min(reading.received.len());
        Ok(reading.received.drain(..most).collect())
    }

    async fn settle(&self, tags: Vec<u64>) -> Result<(), SourceError> {
        for tags in tags.chunks(BATCH) {
            self.member.acknowledge(tags).await?;
        }
        Ok(())
    }

    async fn close(&self) {
        if let Some(keeping) = self.keeping.get() {
            keeping.abort();
        }
        self.member.release().await;
    }
}
