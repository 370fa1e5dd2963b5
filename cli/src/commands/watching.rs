//! Which consumers a relay watches: those beside the store, those of `[[inbox]]`, and those to
//! whose database a destination delivers.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{ConsumerHealth, ConsumerStatus, InboxAdmin};
use outbox_operations::verdict::{ObservedInbox, observe_inbox};
use outbox_relay::{Consumers, Watching};
use tokio::sync::OnceCell;

use crate::config::{InboxSettings, Settings, StoreSettings, unapplied_after};
use crate::exit::Problem;
use crate::redact::redact_url;
use crate::store::InboxAddress;

/// An inbox that is opened at its first use, so that an unavailable one does not keep the relay
/// from starting.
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

/// Returns only those of `[[inbox]]` and of destinations.
pub fn listed_inboxes(settings: &Settings) -> Vec<(Arc<Watched>, Duration)> {
    let inbox = |of: &InboxSettings| watched(of.url.expose(), of.schema.as_ref(), settings);
    let inboxes = listed(settings).map(|of| (inbox(of), of.unapplied_after.0));
    let (mut inboxes, schema) = (Vec::from_iter(inboxes), &settings.store.schema);
    let places =
        listed(settings).map(|of| place(of.url.expose(), of.schema.as_ref().unwrap_or(schema)));
    let places: Vec<_> = places.collect();
    for (_, database) in delivered_to(settings) {
        if !places.contains(&place(database.url.expose(), &database.schema)) {
            let watched = Watched {
                name: redact_url(database.url.expose()),
                address: InboxAddress::at(database.clone()),
                inbox: OnceCell::new(),
            };
            inboxes.push((Arc::new(watched), unapplied_after().0));
        }
    }
    inboxes
}

/// Returns each inbox outside the store that a destination delivers to, with the name of the first
/// such destination.
pub fn delivered_to(settings: &Settings) -> Vec<(&str, &StoreSettings)> {
    let place = |of: &StoreSettings| place(of.url.expose(), &of.schema);
    let (mut places, mut found) = (vec![place(&settings.store)], Vec::new());
    for destination in &settings.destinations {
        let target = destination.inbox.as_ref().filter(|target| !target.is_own);
        if let Some(database) = target.and_then(|target| target.database.as_ref())
            && !settings.lacks("destination")
            && !places.contains(&place(database))
        {
            places.push(place(database));
            found.push((destination.destination.name.as_str(), database));
        }
    }
    found
}

/// Returns what two addresses of one inbox have in common, if they differ only in their logins.
pub fn place(url: &str, schema: &str) -> (String, String) {
    let (start, query) = url.split_once('?').unwrap_or((url, ""));
    let server = start.rsplit_once('@').map(|(_, server)| server);
    // Without a path, the login names the database.
    let server = server.filter(|server| server.trim_end_matches('/').contains('/'));
    let server = server.or(start.split_once("://").map(|(_, rest)| rest));
    (
        format!("{}?{query}", server.unwrap_or(start)),
        schema.to_owned(),
    )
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

    async fn port(&self) -> Option<Arc<dyn InboxAdmin>> {
        self.inbox().await.ok().cloned()
    }

    async fn observe(&self, timeout: Duration) -> ObservedInbox {
        observe_inbox(&self.name, async { self.inbox().await.cloned() }, timeout).await
    }
}
