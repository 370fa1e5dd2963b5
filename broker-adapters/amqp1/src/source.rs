//! One queue, for consumers.
//!
//! The server tracks deliveries per link, and redelivers the unaccepted ones when the link ends.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fe2o3_amqp::link::delivery::DeliveryInfo;
use fe2o3_amqp::link::{CreditMode, ReceiverAttachError, RecvError};
use fe2o3_amqp::session::SessionHandle;
use fe2o3_amqp::types::messaging::{Body, Source};
use fe2o3_amqp::types::primitives::{Symbol, Value};
use fe2o3_amqp::{Receiver, ReceiverDisposer};
use futures_util::FutureExt;
use outbox_broker_kit::{Delivery, HELD_MAX, Queue};
use outbox_core::SourceError;
use rustls::ClientConfig;
use tokio::sync::Mutex;
use tokio::time::timeout;
use uuid::Uuid;

use crate::classify::error_text;
use crate::connect::{CONNECTED_WITHIN, OpenConnection, begin, connect};
use crate::encode::opened;
use crate::options::{Kind, Options};

/// How long the server may take to process acknowledgements. The rest is redelivered.
const SETTLED_WITHIN: Duration = Duration::from_secs(10);

/// What a queue holds, through a connection of its own.
pub struct Amqp1Queue {
    options: Options,
    tls: Option<Arc<ClientConfig>>,
    name: String,
    reading: Mutex<Option<Reading>>,
}

struct Reading {
    receiver: Receiver,
    disposer: Arc<ReceiverDisposer>,
    /// The link ends with it.
    _session: SessionHandle<()>,
    conn: OpenConnection,
}

/// Identifies a delivery when it is accepted.
#[derive(Clone)]
pub struct Tag {
    delivery: DeliveryInfo,
    link: Arc<ReceiverDisposer>,
}

impl Amqp1Queue {
    /// Does not connect yet.
    pub fn new(options: Options, tls: Option<Arc<ClientConfig>>, name: &str) -> Self {
        Self {
            options,
            tls,
            name: name.to_owned(),
            reading: Mutex::default(),
        }
    }

    async fn open(&self) -> Result<Reading, SourceError> {
        let conn = connect(&self.options, self.tls.as_ref()).await;
        let mut conn = conn.map_err(SourceError::Outage)?;
        let session = begin(&mut conn.amqp, CONNECTED_WITHIN).await;
        let mut session = session.map_err(SourceError::Outage)?;
        // A subscription has a queue too. For a topic, the server would create a temporary one.
        let kind = Symbol::from(Kind::Queue.capability());
        let source = Source::builder()
            .address(&*self.name)
            .capabilities(vec![kind]);
        let link = Receiver::builder()
            .name(format!("outbox-{}", Uuid::now_v7().simple()))
            .source(source.build())
            .credit_mode(CreditMode::Auto(
                u32::try_from(HELD_MAX).unwrap_or(u32::MAX),
            ));
        let receiver = link
            .attach(&mut session)
            .await
            .map_err(|error| match error {
                ReceiverAttachError::RemoteClosedWithError(error) => {
                    self.outage(&error_text(&error))
                }
                other => self.outage(&other.to_string()),
            })?;
        Ok(Reading {
            disposer: Arc::new(receiver.disposer()),
            receiver,
            _session: session,
            conn,
        })
    }

    /// Waits for the first delivery, and takes what has come with it.
    async fn next(
        &self,
        from: &mut Reading,
        most: usize,
    ) -> Result<Vec<Delivery<Tag>>, SourceError> {
        let mut deliveries = Vec::new();
        while deliveries.len() < most {
            let next = from.receiver.recv::<Body<Value>>();
            let next = match deliveries.is_empty() {
                true => next.await,
                false => match next.now_or_never() {
                    Some(next) => next,
                    None => break,
                },
            };
            match next {
                Ok(delivery) => {
                    let (delivery, message) = delivery.into_parts();
                    let link = from.disposer.clone();
                    deliveries.push(Delivery {
                        tag: Tag { delivery, link },
                        message: opened(message, &self.name),
                    });
                }
                // It would be redelivered forever, and block all others.
                Err(RecvError::MessageDecode(broken)) => {
                    let (queue, error) = (&*self.name, &broken.source);
                    tracing::error!(queue, %error, "rejected a message that cannot be decoded");
                    let rejected = from.receiver.reject(broken.info, None).await;
                    rejected.map_err(|error| self.outage(&error.to_string()))?;
                }
                Err(error) => return Err(self.outage(&error.to_string())),
            }
        }
        Ok(deliveries)
    }

    fn outage(&self, text: &str) -> SourceError {
        SourceError::Outage(format!("AMQP 1.0 queue {:?}: {text}", self.name))
    }
}

#[async_trait]
impl Queue for Amqp1Queue {
    type Tag = Tag;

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
        for tag in tags {
            if let Err(error) = tag.link.accept(tag.delivery).await {
                tracing::debug!(
                    queue = self.name, %error,
                    "cannot acknowledge a message; it will be redelivered"
                );
            }
        }
        Ok(())
    }

    async fn close(&self) {
        if let Some(reading) = self.reading.lock().await.take() {
            // The server confirms the link's close after all acknowledgements. Closing the
            // connection could overtake them.
            let closed = timeout(SETTLED_WITHIN, reading.receiver.close()).await;
            if !matches!(closed, Ok(Ok(()))) {
                let queue = &*self.name;
                tracing::debug!(
                    queue,
                    "the server may have missed acknowledgements; those messages will be \
                     redelivered"
                );
            }
            reading.conn.close().await;
        }
    }
}
