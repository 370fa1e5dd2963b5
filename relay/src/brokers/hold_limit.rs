//! A broker whose rejections use retry attempts after a time.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{Answer, Attempt, Batch, Broker, Capabilities, CheckError, Response, Targets};

/// Bounds how long the relay holds a message that a reachable target rejects. It is the setting
/// `retry.max_hold` for a relay in your own process.
///
/// Without it, such a message uses attempts only when others pass at its target. An unreachable or
/// throttling target uses none in either case.
pub struct HoldLimit {
    broker: Arc<dyn Broker>,
    limit: Duration,
}

impl std::fmt::Debug for HoldLimit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HoldLimit").finish_non_exhaustive()
    }
}

impl HoldLimit {
    /// Wraps `broker`. With a `limit` of zero, every rejection uses an attempt.
    pub fn new(broker: Arc<dyn Broker>, limit: Duration) -> Self {
        Self { broker, limit }
    }
}

#[async_trait]
impl Broker for HoldLimit {
    fn capabilities(&self) -> Capabilities {
        self.broker.capabilities()
    }

    async fn check(&self) -> Result<(), CheckError> {
        self.broker.check().await
    }

    fn targets(&self) -> Targets {
        self.broker.targets().with_max_hold(self.limit)
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        self.broker.publish(batch).await
    }

    async fn deliver(&self, batch: &Batch, attempt: Attempt) -> Response {
        self.broker.deliver(batch, attempt).await
    }

    fn announce(&self, fence: &outbox_core::Fence) {
        self.broker.announce(fence);
    }

    fn local_log(&self) -> Option<uuid::Uuid> {
        self.broker.local_log()
    }
}
