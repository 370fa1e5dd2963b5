//! Reads what one inbox knows of its consumers. What cannot be read is recorded with its cause.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{
    Blocker, ConsumerFailures, ConsumerHealth, ConsumerOverview, ConsumerStatus, InboxAdmin,
    InboxAdminError,
};

use super::handlers::stuck;
use crate::locks::unless_blocked;

/// What one inbox knows of its consumers.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ObservedInbox {
    /// Their progress.
    pub standings: Vec<ConsumerStatus>,
    /// Their problems besides the lag.
    pub health: Vec<ConsumerHealth>,
    /// Their dead letters and deferred messages.
    pub failures: Vec<ConsumerFailures>,
    /// Their messages by state, and their processes.
    pub overview: Vec<ConsumerOverview>,
    /// Why some of this is missing.
    pub error: Option<String>,
    /// The progress was read, and `error` is only a privilege or a table that the rest needs.
    pub is_partial: bool,
    /// When their oldest messages were enqueued. Read only if one of them lags.
    pub(super) enqueue_times: Vec<(String, DateTime<Utc>)>,
    /// A session whose lock others wait for. Read only if a handler is stuck.
    pub(super) blocker: Option<Blocker>,
}

/// Reads the inbox that `open` returns, within `timeout`. `name` is its address without secrets.
pub async fn observe_inbox(
    name: &str,
    open: impl Future<Output = Result<Arc<dyn InboxAdmin>, String>>,
    timeout: Duration,
) -> ObservedInbox {
    let mut seen = ObservedInbox::default();
    let read = async {
        let inbox = open.await?;
        match unless_blocked(&*inbox, seen.read(&*inbox)).await {
            Ok(read) => read.map_err(|error| format!("{error} (inbox {name})")),
            Err(blocked) => Err(format!("{blocked} (inbox {name})")),
        }
    };
    let read = tokio::time::timeout(timeout, read).await;
    let late = |_| {
        Err(format!(
            "read the inbox {name}: no response within {timeout:?}"
        ))
    };
    seen.error = read.unwrap_or_else(late).err();
    seen
}

impl ObservedInbox {
    async fn read(&mut self, inbox: &dyn InboxAdmin) -> Result<(), InboxAdminError> {
        let cached = inbox.for_one_observation();
        let inbox = cached.as_deref().unwrap_or(inbox);
        self.standings = inbox.standings().await?;
        if super::has_lag(&self.standings) {
            self.enqueue_times = inbox.unapplied_enqueue_times().await.unwrap_or_default();
        }
        // A login may have the privileges for only one of these.
        let health = inbox.consumer_health().await.map(|all| self.health = all);
        let failures = inbox.failures().await.map(|all| self.failures = all);
        let overview = match inbox.overview().await {
            // The grants of an earlier release still show the failures, without their errors.
            Err(error) if is_withheld(&error) => Ok(()),
            read => read.map(|all| self.overview = all),
        };
        if self.overview.iter().any(|one| stuck(one).is_some()) {
            self.blocker = inbox.blockers().await.into_iter().next();
        }
        let errors = [failures, health, overview]
            .into_iter()
            .filter_map(Result::err);
        let worst = errors.min_by_key(is_withheld);
        self.is_partial = worst.as_ref().is_some_and(is_withheld);
        worst.map_or(Ok(()), Err)
    }
}

fn is_withheld(error: &InboxAdminError) -> bool {
    matches!(
        error,
        InboxAdminError::Denied(_) | InboxAdminError::Missing(_)
    )
}
