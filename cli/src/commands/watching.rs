//! Which consumers a relay watches: those beside the store, and those of `[[inbox]]`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{ConsumerHealth, ConsumerStatus, InboxAdmin};
use outbox_operations::verdict::{ObservedInbox, observe_inbox};
use outbox_relay::{Consumers, Watching};
use tokio::sync::OnceCell;

use crate::config::{InboxSettings, Settings, unapplied_after};
use crate::exit::Problem;
use crate::redact::redact_url;
use crate::store::InboxAddress;

/// An inbox, opened when it is first asked: one that is away must not keep the relay from starting.
pub struct Watched {
    name: String,
    address: InboxAddress,
    inbox: OnceCell<Arc<dyn InboxAdmin>>,
}

/// Returns what a relay watches of `inboxes`.
pub fn watching(inboxes: &[(Arc<Watched>, Duration)]) -> Vec<Watching> {
    let watch = |(inbox, unapplied_after): &(Arc<Watched>, Duration)| Watching {
        consumers: inbox.clone(),
        unapplied_after: *unapplied_after,
    };
    inboxes.iter().map(watch).collect()
}

/// Returns the inboxes of these settings, each with the lag that raises an alert.
pub fn inboxes(settings: &Settings) -> Vec<(Arc<Watched>, Duration)> {
    let own = || watched(settings.store.url.expose(), None, settings);
    let own = (!lists_own_inbox(settings)).then(|| (own(), unapplied_after().0));
    own.into_iter().chain(listed_inboxes(settings)).collect()
}

/// Returns only those of `[[inbox]]`.
pub fn listed_inboxes(settings: &Settings) -> Vec<(Arc<Watched>, Duration)> {
    let inbox = |of: &InboxSettings| watched(of.url.expose(), of.schema.as_ref(), settings);
    let inboxes = listed(settings).map(|of| (inbox(of), of.unapplied_after.0));
    inboxes.collect()
}

/// An `[[inbox]]` may name the store's own inbox, to give it another `unapplied_after`.
pub fn lists_own_inbox(settings: &Settings) -> bool {
    let store = &settings.store;
    listed(settings).any(|of| {
        let same_schema = of.schema.as_ref().is_none_or(|name| *name == store.schema);
        of.url.expose() == store.url.expose() && same_schema
    })
}

fn listed(settings: &Settings) -> impl Iterator<Item = &InboxSettings> {
    settings.inboxes.iter().filter(|_| !settings.lacks("inbox"))
}

fn watched(url: &str, schema: Option<&String>, settings: &Settings) -> Arc<Watched> {
    Arc::new(Watched {
        name: redact_url(url),
        address: InboxAddress::new(url, schema, settings),
        inbox: OnceCell::new(),
    })
}

impl Watched {
    async fn inbox(&self) -> Result<&Arc<dyn InboxAdmin>, String> {
        let inbox = self.inbox.get_or_try_init(|| self.address.open()).await;
        inbox.map_err(|problem| problem.text)
    }
}

#[async_trait]
impl Consumers for Watched {
    async fn standings(&self) -> Result<Vec<ConsumerStatus>, String> {
        let standings = self.inbox().await?.standings().await;
        standings.map_err(|error| Problem::from(error).text)
    }

    async fn enqueue_times(&self) -> Result<Vec<(String, DateTime<Utc>)>, String> {
        let times = self.inbox().await?.unapplied_enqueue_times().await;
        times.map_err(|error| Problem::from(error).text)
    }

    async fn health(&self) -> Result<Vec<ConsumerHealth>, String> {
        let health = self.inbox().await?.consumer_health().await;
        health.map_err(|error| Problem::from(error).text)
    }

    async fn observe(&self, timeout: Duration) -> ObservedInbox {
        observe_inbox(&self.name, async { self.inbox().await.cloned() }, timeout).await
    }
}
