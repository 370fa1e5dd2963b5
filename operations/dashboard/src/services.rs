//! The ports through which the dashboard reaches everything but the store.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{Broker, Finding, InboxAdmin, InboxAdminError, TopicPattern};
use outbox_operations::failures::rerun::Encode;
use outbox_operations::{BrokerError, Brokers, Error};

/// The inboxes, brokers and configuration around a store. The caller implements this, because the
/// store holds no addresses with credentials.
#[async_trait]
pub trait Services: Send + Sync {
    /// Returns the addresses of the inboxes, without secrets. The first is the store's own. The
    /// list must not change while the dashboard runs.
    fn inboxes(&self) -> Vec<String>;

    /// Returns the inbox at `index` of [`Services::inboxes`]. It is called for every use.
    async fn inbox(&self, index: usize) -> Result<Arc<dyn InboxAdmin>, InboxAdminError>;

    /// Returns the brokers of the configured destinations, for a reconciliation.
    fn brokers(&self) -> Box<dyn Brokers>;

    /// Opens the broker of `destination`, to republish dead letters under their own topics.
    async fn publisher(&self, destination: &str) -> Result<Arc<dyn Broker>, BrokerError>;

    /// Returns what converts messages for a rerun by `consumer`. The error completes "failed to …".
    fn encoder(&self, consumer: &str) -> Result<Box<dyn Encode>, String> {
        Err(format!(
            "rerun messages of {consumer:?}: this dashboard does not know their format. Hint: use \
             `outbox rerun`"
        ))
    }

    /// Returns the slow checks of `outbox doctor`, which the verdict includes.
    async fn doctor(&self) -> Result<Vec<Finding>, Error>;

    /// Returns the name of the store for the page's header, without secrets.
    fn store_name(&self) -> String {
        self.inboxes().into_iter().next().unwrap_or_default()
    }

    /// Returns the name that the store's messages carry in their header, if it is one of several.
    /// A reconciliation then ignores the messages of the others.
    fn store_header(&self) -> Option<String> {
        None
    }

    /// Returns the other names that brokers have for `topics`. A dead letter has such a name.
    fn broker_topics(&self, topics: &TopicPattern) -> Vec<TopicPattern> {
        let _ = topics;
        Vec::new()
    }

    /// Returns the scheduled reconciliations.
    fn schedules(&self) -> Vec<Schedule>;

    /// Masks the passwords in the text of an error.
    fn redact(&self, text: &str) -> String;
}

/// A `[[reconcile]]` entry for one destination. It is the dashboard's default for a manual run.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Schedule {
    /// The destination.
    pub destination: String,
    /// The cron expression.
    pub cron: String,
    /// The topics that are compared. `None`: all.
    pub topic: Option<TopicPattern>,
    /// Whether the broker is a ledger.
    pub broker: bool,
    /// Indexes into [`Services::inboxes`].
    pub inboxes: Vec<usize>,
    /// The consumers of those inboxes that are ledgers. Empty: all.
    pub consumers: Vec<String>,
    /// How long a message may take to be applied.
    pub late: Duration,
    /// The ledgers never prune.
    pub never_pruned: bool,
}
