//! What a caller can supply to the periodic jobs.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{AlertKind, ConsumerHealth, ConsumerStatus, InboxAdmin, Reconciled, Schedule};
use outbox_operations::verdict::ObservedInbox;

/// The source of the checks.
#[async_trait]
pub trait Checks: Send + Sync {
    /// Runs every check, and returns the worst result of each name.
    ///
    /// # Cancellation
    /// Dropped when the relay stops.
    async fn run(&self) -> BTreeMap<String, CheckResult>;
}

/// The result of one check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckResult {
    /// The value of its gauge: 0 passed, 1 warning, 2 unknown, 3 error.
    pub level: u8,
    /// The alert that it requires, with its text.
    pub alert: Option<(AlertKind, String)>,
}

/// An inbox, in which consumers record their progress.
#[async_trait]
pub trait Consumers: Send + Sync {
    /// Returns the progress of each consumer. The text of an error completes "failed to …".
    ///
    /// # Cancellation
    /// Dropped when it takes too long, and when the relay stops.
    async fn standings(&self) -> Result<Vec<ConsumerStatus>, String>;

    /// See [`outbox_core::InboxAdmin::unapplied_enqueue_times`]. Without them, a consumer's lag
    /// counts from the enqueue of a message, even if that was sent much later.
    async fn enqueue_times(&self) -> Result<Vec<(String, chrono::DateTime<chrono::Utc>)>, String> {
        Ok(Vec::new())
    }

    /// The consumers that have problems besides their lag. Errors and cancellation are as above.
    async fn health(&self) -> Result<Vec<ConsumerHealth>, String> {
        Ok(Vec::new())
    }

    /// Returns the inbox itself. Without it, failing or stuck handlers and restores fire no alert.
    async fn port(&self) -> Option<Arc<dyn InboxAdmin>> {
        None
    }

    /// Reads the inbox for the relay's checks, within `timeout`. By default they leave it out.
    async fn observe(&self, _timeout: Duration) -> ObservedInbox {
        ObservedInbox::default()
    }
}

/// Consumers that are watched.
#[derive(Clone)]
pub struct Watching {
    /// Their inbox.
    pub consumers: Arc<dyn Consumers>,
    /// An alert fires when one of them lags by this long.
    pub unapplied_after: Duration,
}

impl fmt::Debug for Watching {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watching")
            .field("unapplied_after", &self.unapplied_after)
            .finish_non_exhaustive()
    }
}

/// Compares the ledgers of one destination.
///
/// Record each result with [`outbox_operations::reconcile::record_run`]. A single run compares
/// unless the store has a result from after the last time of the schedule.
#[async_trait]
pub trait Reconciler: Send + Sync {
    /// Compares them once. The text of an error completes "failed to …".
    ///
    /// # Cancellation
    /// Dropped when the relay stops.
    async fn reconcile(&self) -> Result<Reconciled, String>;

    /// Like [`Reconciler::reconcile`], with the undecided messages. This is what the relay calls.
    async fn run(&self) -> Result<outbox_core::ReconciledRun, String> {
        Ok(outbox_core::ReconciledRun::new(self.reconcile().await?, 0))
    }
}

/// A scheduled reconciliation of one destination.
#[derive(Clone)]
pub struct Reconciling {
    /// The destination.
    pub destination: String,
    /// When it runs.
    pub schedule: Schedule,
    /// Runs the comparison.
    pub reconciler: Arc<dyn Reconciler>,
}

impl fmt::Debug for Reconciling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reconciling")
            .field("destination", &self.destination)
            .field("schedule", &self.schedule)
            .finish_non_exhaustive()
    }
}
