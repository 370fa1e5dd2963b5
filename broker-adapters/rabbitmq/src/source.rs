//! One queue, for consumers.
//!
//! When a connection ends, the server requeues its unacknowledged deliveries at their old
//! positions.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt};
use lapin::options::{BasicAckOptions, BasicConsumeOptions, BasicQosOptions};
use lapin::tcp::RustlsConnector;
use lapin::types::FieldTable;
use lapin::{Acker, Channel, Connection, Consumer};
use outbox_broker_kit::{Delivery, HELD_MAX, Queue};
use outbox_core::SourceError;
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::connect::connect;
use crate::encode::opened;
use crate::options::Options;

/// The timeout of a graceful close. The server also detects a dropped connection.
const CLOSED_WITHIN: Duration = Duration::from_secs(2);
/// How long a call waits for the server to confirm its acknowledgements.
const SETTLED_WITHIN: Duration = Duration::from_secs(10);
/// AMQP's code for an orderly end.
const SUCCESS: u16 = 200;

/// What a queue holds, through a connection of its own.
pub struct RabbitQueue {
    options: Options,
    tls: Option<RustlsConnector>,
    name: String,
    prefetch: AtomicUsize,
    reading: Mutex<Option<Reading>>,
}

/// Acknowledges one delivery.
#[derive(Clone)]
pub struct Tag {
    acker: Acker,
    channel: Arc<Channel>,
}

struct Reading {
    channel: Arc<Channel>,
    consumer: Consumer,
    /// Dropped when nothing more is read.
    wanted: oneshot::Sender<()>,
    /// Completes when the server has requeued the unacknowledged deliveries.
    ended: JoinHandle<()>,
}

impl RabbitQueue {
    /// Does not connect yet.
    pub fn new(options: Options, tls: Option<RustlsConnector>, name: &str) -> Self {
        Self {
            options,
            tls,
            name: name.to_owned(),
            prefetch: AtomicUsize::new(HELD_MAX),
            reading: Mutex::default(),
        }
    }

    async fn open(&self) -> Result<Reading, SourceError> {
        let connection = connect(&self.options, self.tls.as_ref()).await;
        let connection = connection.map_err(SourceError::Outage)?;
        let consumer = self.consume(&connection).await;
        let (channel, consumer) = consumer.map_err(|error| self.outage(&error))?;
        let (wanted, unwanted) = oneshot::channel();
        let ended = tokio::spawn(end(connection, consumer.clone(), unwanted));
        Ok(Reading {
            channel: Arc::new(channel),
            consumer,
            wanted,
            ended,
        })
    }

    async fn consume(&self, connection: &Connection) -> lapin::Result<(Channel, Consumer)> {
        let channel = connection.create_channel().await?;
        let most = u16::try_from(self.prefetch.load(Ordering::Relaxed)).unwrap_or(u16::MAX);
        channel.basic_qos(most, BasicQosOptions::default()).await?;
        channel.tx_select().await?;
        let (queue, options) = (self.name.as_str().into(), BasicConsumeOptions::default());
        // The server generates the consumer tag.
        let consumer = channel.basic_consume(queue, "".into(), options, FieldTable::default());
        let consumer = consumer.await?;
        Ok((channel, consumer))
    }

    /// Waits for the first delivery, and takes what has come with it.
    async fn next(
        &self,
        reading: &mut Reading,
        most: usize,
    ) -> Result<Vec<Delivery<Tag>>, SourceError> {
        let consumer = &mut reading.consumer;
        let mut deliveries = Vec::new();
        while deliveries.len() < most {
            let next = match deliveries.is_empty() {
                true => consumer.next().await,
                false => match consumer.next().now_or_never() {
                    Some(next) => next,
                    None => break,
                },
            };
            let Some(next) = next else {
                let text = format!("RabbitMQ has deleted or moved the queue {:?}", self.name);
                return Err(SourceError::Outage(text));
            };
            let delivery = next.map_err(|error| self.outage(&error))?;
            // Only on request, because other producers' messages have the queue's name as topic.
            let is_raw = self.options.format.is_raw();
            let routing_key = is_raw.then(|| delivery.routing_key.to_string());
            let tag = Tag {
                acker: delivery.acker.clone(),
                channel: reading.channel.clone(),
            };
            let mut message = opened(delivery, &self.name);
            message.topic = message.topic.or(routing_key);
            deliveries.push(Delivery { tag, message });
        }
        Ok(deliveries)
    }

    fn outage(&self, error: &lapin::Error) -> SourceError {
        SourceError::Outage(format!("RabbitMQ, queue {:?}: {error}", self.name))
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Queue for RabbitQueue {
    type Tag = Tag;

    fn broker_kind(&self) -> &'static str {
        "rabbitmq"
    }

    async fn receive(&self, most: usize) -> Result<Vec<Delivery<Tag>>, SourceError> {
        let mut reading = self.reading.lock().await;
        let Some(open) = &mut *reading else {
            *reading = Some(self.open().await?);
            // Return at once, so that the consumer learns that an outage has ended even if no
            // message arrives.
            return Ok(Vec::new());
        };
        let received = self.next(open, most).await;
        if received.is_err() {
            // The deliveries that arrived with the error are redelivered.
            *reading = None;
        }
        received
    }

    async fn settle(&self, tags: Vec<Tag>) -> Result<(), SourceError> {
        // A separate task still commits after a timeout. Otherwise the uncommitted deliveries
        // would fill the prefetch window, and the server would send no more.
        let acknowledging = tokio::spawn(acknowledge(self.name.clone(), tags));
        if !matches!(timeout(SETTLED_WITHIN, acknowledging).await, Ok(Ok(()))) {
            tracing::debug!(
                queue = self.name,
                "acknowledgement was not confirmed; the messages may be redelivered"
            );
        }
        Ok(())
    }

    fn confirms_subscription(&self) -> bool {
        true
    }

    fn set_held_max(&self, most: usize) {
        self.prefetch.store(most, Ordering::Relaxed);
    }

    async fn close(&self) {
        if let Some(Reading { wanted, ended, .. }) = self.reading.lock().await.take() {
            drop(wanted);
            if let Err(error) = ended.await {
                tracing::debug!(
                    queue = self.name, %error,
                    "cannot close the connection; it closes when the process exits"
                );
            }
        }
    }
}

/// Acknowledges `tags` in one transaction per channel, which reaches the queue as one command.
///
/// Without a transaction, each acknowledgement is its own command. Once 32 commands wait for a
/// quorum queue, the server buffers the rest, and drops that buffer when the channel closes.
async fn acknowledge(queue: String, tags: Vec<Tag>) {
    for batch in tags.chunk_by(|one, next| Arc::ptr_eq(&one.channel, &next.channel)) {
        let acks = batch
            .iter()
            .map(|tag| tag.acker.ack(BasicAckOptions::default()));
        let sent = join_all(acks).await;
        let committed = batch[0].channel.tx_commit().await;
        if let Some(error) = sent.into_iter().find_map(Result::err).or(committed.err()) {
            tracing::debug!(queue, %error, "cannot acknowledge messages; they will be redelivered");
        }
    }
}

/// Closes the whole connection once it is unwanted. Dropping the consumer first would cancel it,
/// and the next consumer would get later messages before those still held here.
async fn end(connection: Connection, consumer: Consumer, unwanted: oneshot::Receiver<()>) {
    // This completes when the sender is dropped.
    unwanted.await.ok();
    let closed = timeout(CLOSED_WITHIN, connection.close(SUCCESS, "OK".into())).await;
    if !matches!(closed, Ok(Ok(()))) {
        let queue = consumer.queue();
        tracing::debug!(%queue, "RabbitMQ did not confirm the close");
    }
}
