//! The relay's rule for blame, as a wrapper around a broker.

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use outbox_core::{Answer, Batch, Broker, Capabilities, CheckError, Class, Outcome, Targets};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::delivery::Evidence;

/// A [`Broker`] that reports a failure of unknown cause as the relay would judge it.
///
/// Use it to test an adapter without a store. [`Class::Transient`] then means that other messages
/// pass at the same target. A failure without that evidence becomes a [`Class::Outage`].
pub struct Triage {
    broker: Arc<dyn Broker>,
    evidence: Mutex<HashMap<Arc<str>, Evidence>>,
}

impl std::fmt::Debug for Triage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Triage").finish_non_exhaustive()
    }
}

impl Triage {
    /// Wraps `broker`.
    pub fn new(broker: Arc<dyn Broker>) -> Self {
        let evidence = Mutex::default();
        Self { broker, evidence }
    }
}

#[async_trait]
impl Broker for Triage {
    fn capabilities(&self) -> Capabilities {
        self.broker.capabilities()
    }

    async fn check(&self) -> Result<(), CheckError> {
        self.broker.check().await
    }

    fn targets(&self) -> Targets {
        self.broker.targets().serial()
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        let (mut all, targets) = (self.evidence.lock().await, self.targets());
        let mut answer = self.broker.publish(batch).await;
        all.retain(|_, evidence| !evidence.is_empty());
        all.values_mut().for_each(Evidence::begin);
        for (message, outcome) in batch.messages.iter().zip(&answer.outcomes) {
            let target = targets.of(&message.topic, message.key.as_deref());
            all.entry(target).or_default().see(message, outcome);
        }
        for (message, outcome) in batch.messages.iter().zip(&mut answer.outcomes) {
            let target = targets.of(&message.topic, message.key.as_deref());
            let evidence = all.entry(target).or_default();
            match outcome {
                Outcome::Failed(failure) if failure.class != Class::Permanent => {
                    if !evidence.convicts(message) {
                        failure.class = Class::Outage;
                    }
                    evidence.suspect(message, Arc::default(), Instant::now());
                }
                Outcome::Untried => {}
                _ => drop(evidence.forget(message.seq)),
            }
        }
        answer
    }

    fn announce(&self, fence: &outbox_core::Fence) {
        self.broker.announce(fence);
    }

    fn local_log(&self) -> Option<uuid::Uuid> {
        self.broker.local_log()
    }
}
