//! One subscription, for consumers.
//!
//! Pub/Sub leases a delivered message until its ack deadline, which the consumer extends while it
//! works. A dead process's messages are redelivered. With ordering, a key's next messages go to any
//! process once the earlier ones are acknowledged.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use outbox_broker_kit::{Delivery, Queue};
use outbox_core::SourceError;
use tokio_util::task::AbortOnDropHandle;
use tonic::Code;

use crate::classify::Refusal;
use crate::client::Client;
use crate::encode::opened;
use crate::protocol::{Acknowledge, Call, ModifyAckDeadline, Pull};

/// Deliveries named in one request: it may have 512 KiB.
const BATCH: usize = 1_000;
/// The ack deadline.
const HELD_SECONDS: i32 = 30;
/// The interval between deadline extensions. It is below a subscription's shortest ack deadline,
/// ten seconds.
const EXTEND_INTERVAL: Duration = Duration::from_secs(4);

/// What one subscription hands out.
pub struct Subscription {
    held: Arc<Held>,
    /// The task that extends the held messages' ack deadline. The first request starts it.
    keeping: OnceLock<AbortOnDropHandle<()>>,
}

struct Held {
    client: Client,
    path: String,
    /// Deliveries that were received, and not acknowledged yet.
    ids: Mutex<BTreeSet<String>>,
}

impl Subscription {
    /// Does not connect yet.
    pub fn new(client: Client, path: String) -> Self {
        let held = Held {
            client,
            path,
            ids: Mutex::default(),
        };
        Self {
            held: Arc::new(held),
            keeping: OnceLock::new(),
        }
    }
}

impl Held {
    async fn call<C: Call>(&self, call: C) -> Result<C::Answer, Refusal> {
        self.client.session().await?.call(call).await
    }

    /// A call about specific deliveries. An expired one is redelivered, and the inbox deduplicates
    /// it.
    async fn settled<C: Call>(&self, call: C) -> Result<(), SourceError> {
        let answer = self.call(call).await;
        match answer {
            Err(Refusal {
                code: Code::InvalidArgument | Code::FailedPrecondition,
                text,
            }) => {
                tracing::debug!(
                    subscription = self.path,
                    text,
                    "this process no longer holds the message"
                );
                Ok(())
            }
            answer => answer.map(drop).map_err(|refusal| self.outage(&refusal)),
        }
    }

    /// Sets the ack deadline of the held messages.
    async fn hold(&self, seconds: i32) -> Result<(), SourceError> {
        let ids: Vec<_> = self.ids().iter().cloned().collect();
        for ids in ids.chunks(BATCH) {
            let call = ModifyAckDeadline {
                subscription: self.path.clone(),
                ack_deadline_seconds: seconds,
                ack_ids: ids.to_vec(),
            };
            self.settled(call).await?;
        }
        Ok(())
    }

    async fn keep(&self) {
        loop {
            tokio::time::sleep(EXTEND_INTERVAL).await;
            if let Err(error) = self.hold(HELD_SECONDS).await {
                tracing::warn!(
                    %error,
                    "cannot extend the ack deadline; other processes may receive the messages"
                );
            }
        }
    }

    fn ids(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.ids.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn outage(&self, refusal: &Refusal) -> SourceError {
        SourceError::Outage(format!("{}: {}", self.path, refusal.text))
    }
}

#[async_trait]
impl Queue for Subscription {
    type Tag = String;

    async fn receive(&self, most: usize) -> Result<Vec<Delivery<String>>, SourceError> {
        self.keeping.get_or_init(|| {
            let held = self.held.clone();
            AbortOnDropHandle::new(tokio::spawn(async move { held.keep().await }))
        });
        let call = Pull {
            subscription: self.held.path.clone(),
            max_messages: i32::try_from(most).unwrap_or(i32::MAX),
        };
        let received = match self.held.call(call).await {
            Ok(answer) => answer.received_messages,
            // The long poll ended without a message.
            Err(refusal) if refusal.code == Code::DeadlineExceeded => Vec::new(),
            Err(refusal) => return Err(self.held.outage(&refusal)),
        };
        let ids = received.iter().map(|received| received.ack_id.clone());
        self.held.ids().extend(ids);
        let deliveries = received.into_iter().map(|received| Delivery {
            tag: received.ack_id,
            message: opened(received.message.unwrap_or_default(), &self.held.path),
        });
        Ok(deliveries.collect())
    }

    async fn settle(&self, tags: Vec<String>) -> Result<(), SourceError> {
        for tags in tags.chunks(BATCH) {
            let call = Acknowledge {
                subscription: self.held.path.clone(),
                ack_ids: tags.to_vec(),
            };
            self.held.settled(call).await?;
            let mut ids = self.held.ids();
            for tag in tags {
                ids.remove(tag);
            }
        }
        Ok(())
    }

    async fn close(&self) {
        if let Some(keeping) = self.keeping.get() {
            keeping.abort();
        }
        if let Err(error) = self.held.hold(0).await {
            tracing::debug!(
                %error,
                "cannot release messages; they are redelivered after the ack deadline"
            );
        }
    }
}
