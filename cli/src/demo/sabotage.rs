//! A broker wrapper that kills the process at the worst moments: between the log and the relay.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use outbox_core::{Answer, Attempt, Batch, Broker, Capabilities, CheckError, Response, Targets};
use tokio::sync::Notify;

use super::plan::Kill;

/// The remaining kills, and the notification that requests one. It outlives the process that is
/// killed.
#[derive(Debug)]
pub struct Sabotage {
    kills: Mutex<VecDeque<Kill>>,
    published: AtomicU64,
    kill_requested: Notify,
}

impl Sabotage {
    /// With these kills ahead, soonest first.
    pub fn new(kills: Vec<Kill>) -> Arc<Self> {
        Arc::new(Self {
            kills: Mutex::new(kills.into()),
            published: AtomicU64::new(0),
            kill_requested: Notify::new(),
        })
    }

    /// Resolves when the process must be killed. Cancel-safe: a request is kept until it is
    /// received.
    pub async fn called(&self) {
        self.kill_requested.notified().await;
    }

    /// Wraps `broker`, so that its calls trigger the kills.
    pub fn around(self: &Arc<Self>, broker: Arc<dyn Broker>) -> Arc<dyn Broker> {
        Arc::new(Saboteur {
            sabotage: Arc::clone(self),
            broker,
        })
    }

    /// Takes the next kill when this batch reaches it.
    fn take(&self, batch: &Batch) -> Option<Kill> {
        let size = batch.messages.len() as u64;
        let total = self.published.fetch_add(size, Ordering::Relaxed) + size;
        let mut kills = self.kills.lock().unwrap_or_else(PoisonError::into_inner);
        kills.pop_front_if(|kill| kill.after_messages <= total)
    }

    /// Requests the kill and never returns. The caller is dropped with its runtime.
    async fn die(&self) -> ! {
        self.kill_requested.notify_one();
        std::future::pending().await
    }
}

struct Saboteur {
    sabotage: Arc<Sabotage>,
    broker: Arc<dyn Broker>,
}

#[async_trait]
impl Broker for Saboteur {
    fn capabilities(&self) -> Capabilities {
        self.broker.capabilities()
    }

    async fn check(&self) -> Result<(), CheckError> {
        self.broker.check().await
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        self.sabotaged(batch, self.broker.publish(batch)).await
    }

    fn targets(&self) -> Targets {
        self.broker.targets()
    }

    async fn deliver(&self, batch: &Batch, attempt: Attempt) -> Response {
        self.sabotaged(batch, self.broker.deliver(batch, attempt))
            .await
    }
}

impl Saboteur {
    /// Runs `call`, unless `batch` reaches a kill.
    async fn sabotaged<T>(&self, batch: &Batch, call: impl Future<Output = T>) -> T {
        match self.sabotage.take(batch) {
            None => call.await,
            Some(kill) => {
                if kill.acknowledged {
                    call.await;
                }
                self.sabotage.die().await
            }
        }
    }
}
