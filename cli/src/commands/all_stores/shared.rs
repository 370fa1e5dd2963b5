//! Checks what all stores share only once: the brokers and each `[[inbox]]`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures_util::future::join_all;
use outbox_broker_adapters::names_stores;
use outbox_core::{InboxAdmin, Source};
use outbox_operations::verdict::{ObservedInbox, observe_inbox};
use outbox_operations::{BrokerError, Brokers};
use outbox_relay::Consumers;

use crate::commands::verdict::INBOX_TIMEOUT;
use crate::commands::watching::{listed_inboxes, lists_own_inbox};
use crate::config::{DestinationSettings, Settings};
use crate::store::UnsharedStore;
use crate::stores::Listing;

/// A broker that fails sooner than this can be asked for each store.
const SLOW_FAILURE: Duration = Duration::from_secs(1);

/// The results of the shared checks.
pub struct Shared {
    brokers: BTreeMap<String, Option<Result<(), BrokerError>>>,
    pub inboxes: Vec<ObservedInbox>,
}

impl Shared {
    pub async fn read(settings: &Settings, listing: &Listing) -> Self {
        let destinations = settings.destinations.iter();
        let destinations = destinations.filter(|_| !settings.lacks("destination"));
        let brokers = destinations.map(async |d| {
            let checked = check_broker(d, settings, listing).await;
            (d.destination.name.clone(), checked)
        });
        let listed = listed_inboxes(settings);
        let inboxes = listed.iter().map(|(inbox, _)| inbox.observe(INBOX_TIMEOUT));
        let (brokers, inboxes) = tokio::join!(join_all(brokers), join_all(inboxes));
        Self {
            brokers: brokers.into_iter().collect(),
            inboxes,
        }
    }

    /// Returns the brokers of the store with the settings `one`.
    pub fn brokers<'a>(&'a self, one: &'a Settings) -> impl Brokers + 'a {
        Checked { shared: self, one }
    }

    /// Returns the shared inboxes, and then the one in `store`.
    pub async fn inboxes(&self, one: &Settings, store: &UnsharedStore) -> Vec<ObservedInbox> {
        let mut inboxes = self.inboxes.clone();
        if !lists_own_inbox(one) {
            let (name, inbox) = (one.store.url.masked_url(), store.inbox.clone());
            inboxes.push(observe_inbox(&name, async { Ok(inbox) }, INBOX_TIMEOUT).await);
        }
        inboxes
    }
}

/// Checks the broker of `destination` for the first store, on behalf of all. Returns `None` if it
/// may have rejected only that store's topic, or if each store has its own queue.
pub async fn check_broker(
    destination: &DestinationSettings,
    settings: &Settings,
    listing: &Listing,
) -> Option<Result<(), BrokerError>> {
    if destination.has_own_inbox() {
        return None;
    }
    let (name, store) = listing.stores.first_key_value()?;
    let (first, began) = (settings.for_store(name, store.clone()), Instant::now());
    let checked = first.check(&destination.destination.name).await;
    let differs = destination.address().and_then(|url| names_stores(&url));
    let is_own = differs.unwrap_or(false) && checked.is_err() && began.elapsed() < SLOW_FAILURE;
    (!is_own).then_some(checked)
}

struct Checked<'a> {
    shared: &'a Shared,
    one: &'a Settings,
}

#[async_trait]
impl Brokers for Checked<'_> {
    async fn check(&self, destination: &str) -> Result<(), BrokerError> {
        match self.shared.brokers.get(destination) {
            Some(Some(checked)) => checked.clone(),
            _ => self.one.check(destination).await,
        }
    }

    async fn held(&self, destination: &str) -> Result<Arc<dyn Source>, BrokerError> {
        self.one.held(destination).await
    }

    async fn inbox(
        &self,
        destination: &str,
    ) -> Result<Option<(Arc<dyn InboxAdmin>, String)>, BrokerError> {
        self.one.inbox(destination).await
    }
}
