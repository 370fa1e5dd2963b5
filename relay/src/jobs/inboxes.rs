//! Which inboxes the jobs of a store read: its own, and those that the options list.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{Admin, ConsumerHealth, ConsumerStatus, InboxAdmin};
use outbox_operations::verdict::{ObservedInbox, count_from_sending, has_lag, observe_inbox};
use tokio::time::Instant;

use crate::leadership::scope::Scope;
use crate::leadership::store_relay::StoreRelay;
use crate::options::{Consumers, TextAdapter, Watching};

/// The lag that raises an alert for a consumer in the store's own inbox.
const UNAPPLIED_AFTER: Duration = Duration::from_secs(20 * 60);

/// Returns the inboxes whose lag is alerted. With many stores, the process watches the listed ones.
pub(crate) fn watched(relay: &StoreRelay, scope: &Scope) -> Vec<Watching> {
    let listed = &relay.options.watching;
    let mut all = Vec::new();
    if relay
        .store_options
        .watches_inbox
        .unwrap_or(listed.is_empty())
    {
        all.extend(own(relay));
    }
    if !scope.is_one_of_many {
        all.extend_from_slice(listed);
    }
    if let Some(admin) = relay.store.admin_port() {
        for watching in &mut all {
            watching.consumers = Arc::new(SinceSent {
                inbox: watching.consumers.clone(),
                admin: admin.clone(),
                first_seen: Mutex::default(),
            });
        }
    }
    all
}

/// Returns the inboxes that the store's checks cover.
pub(super) fn checked(relay: &StoreRelay, scope: &Scope) -> Vec<Watching> {
    match scope.is_one_of_many {
        true => Vec::from_iter(own(relay)),
        false => watched(relay, scope),
    }
}

fn own(relay: &StoreRelay) -> Option<Watching> {
    let inbox = relay.store.inbox_port()?;
    Some(Watching {
        consumers: Arc::new(Inbox {
            name: "of the store".to_owned(),
            open: move || std::future::ready(Ok(inbox.clone())),
            adapt_text: relay.store_options.adapt_text.clone(),
        }),
        unapplied_after: UNAPPLIED_AFTER,
    })
}

impl Watching {
    /// Watches the inbox that `open` returns, and alerts when a consumer lags by 20 minutes.
    ///
    /// `open` is called before each read, so it should keep what it has opened. Its error completes
    /// "failed to …". That error and `name` appear in alerts, and must contain no secret.
    pub fn inbox<F>(name: &str, open: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Arc<dyn InboxAdmin>, String>> + Send + 'static,
    {
        Self {
            consumers: Arc::new(Inbox {
                name: name.to_owned(),
                open,
                adapt_text: Arc::new(str::to_owned),
            }),
            unapplied_after: UNAPPLIED_AFTER,
        }
    }
}

struct Inbox<O> {
    name: String,
    open: O,
    adapt_text: TextAdapter,
}

#[async_trait]
impl<O, F> Consumers for Inbox<O>
where
    O: Fn() -> F + Send + Sync,
    F: Future<Output = Result<Arc<dyn InboxAdmin>, String>> + Send,
{
    async fn standings(&self) -> Result<Vec<ConsumerStatus>, String> {
        let standings = (self.open)().await?.standings().await;
        standings.map_err(|error| (self.adapt_text)(&error.to_string()))
    }

    async fn enqueue_times(&self) -> Result<Vec<(String, DateTime<Utc>)>, String> {
        let times = (self.open)().await?.unapplied_enqueue_times().await;
        times.map_err(|error| (self.adapt_text)(&error.to_string()))
    }

    async fn health(&self) -> Result<Vec<ConsumerHealth>, String> {
        let health = (self.open)().await?.consumer_health().await;
        health.map_err(|error| (self.adapt_text)(&error.to_string()))
    }

    async fn port(&self) -> Option<Arc<dyn InboxAdmin>> {
        (self.open)().await.ok()
    }

    async fn observe(&self, timeout: Duration) -> ObservedInbox {
        observe_inbox(&self.name, (self.open)(), timeout).await
    }
}

/// An inbox whose lag counts from when the store sent a message.
struct SinceSent {
    inbox: Arc<dyn Consumers>,
    admin: Arc<dyn Admin>,
    /// Since when each consumer has reported each enqueue time.
    first_seen: Mutex<BTreeMap<(String, DateTime<Utc>), Instant>>,
}

#[async_trait]
impl Consumers for SinceSent {
    async fn standings(&self) -> Result<Vec<ConsumerStatus>, String> {
        let mut standings = self.inbox.standings().await?;
        let mut times = Vec::new();
        if has_lag(&standings) {
            // A login may lack the privileges for this and still read the lag.
            times = self.inbox.enqueue_times().await.unwrap_or_default();
            count_from_sending(&*self.admin, &mut standings, &times).await;
        }
        let mut first_seen = (self.first_seen.lock()).unwrap_or_else(PoisonError::into_inner);
        let since = |time| {
            let since = first_seen.get(&time).copied().unwrap_or_else(Instant::now);
            (time, since)
        };
        *first_seen = times.into_iter().map(since).collect();
        // The store cannot tell apart messages with one enqueue time, and may keep sending others.
        for status in &mut standings {
            let name = &status.consumer;
            let own =
                (name.clone(), DateTime::<Utc>::MIN_UTC)..=(name.clone(), DateTime::<Utc>::MAX_UTC);
            let waits = first_seen.range(own).map(|(_, at)| at.elapsed().as_secs());
            let longest = waits.max().filter(|seconds| *seconds > 0);
            status.behind_seconds = status.behind_seconds.max(longest);
        }
        Ok(standings)
    }

    async fn health(&self) -> Result<Vec<ConsumerHealth>, String> {
        self.inbox.health().await
    }

    async fn port(&self) -> Option<Arc<dyn InboxAdmin>> {
        self.inbox.port().await
    }

    async fn observe(&self, timeout: Duration) -> ObservedInbox {
        self.inbox.observe(timeout).await
    }
}
