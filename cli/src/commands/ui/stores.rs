//! The stores of a configuration that has several, as the dashboard takes them.

use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use outbox_dashboard::{ListedStore, OpenError, OpenStore, Purpose, StoreList, Stores};
use tokio::sync::watch;

use super::services::{Configured, address};
use crate::config::Settings;
use crate::config::store_url::server;
use crate::exit::Exit;
use crate::redact::redact;
use crate::store::{self, IfMissing};
use crate::stores::Listing;

/// A store reserves 3 of its connections for a relay's work, and the dashboard opens none of those.
const LIST_CONNECTIONS: u32 = 4;
const PAGES_CONNECTIONS: u32 = 7;

pub struct Listed {
    settings: watch::Receiver<Settings>,
    listing: watch::Receiver<Arc<Listing>>,
    /// The last listing that was asked for, and its conversion.
    converted: Mutex<(Arc<Listing>, Arc<StoreList>)>,
}

impl Listed {
    pub fn new(
        settings: watch::Receiver<Settings>,
        listing: watch::Receiver<Arc<Listing>>,
    ) -> Self {
        Self {
            settings,
            listing,
            converted: Mutex::default(),
        }
    }
}

fn convert(listing: &Listing) -> StoreList {
    let mut list = StoreList::default();
    for (name, settings) in &listing.stores {
        let mut listed = ListedStore::default();
        listed.name.clone_from(name);
        listed.server = server(settings);
        listed.address = address(settings.url.expose(), &settings.schema);
        list.stores.push(listed);
    }
    list.problems.clone_from(&listing.problems);
    list
}

#[async_trait]
impl Stores for Listed {
    fn list(&self) -> Arc<StoreList> {
        let mut converted = self
            .converted
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let listing = self.listing.borrow().clone();
        if !Arc::ptr_eq(&converted.0, &listing) {
            *converted = (listing.clone(), Arc::new(convert(&listing)));
        }
        converted.1.clone()
    }

    async fn open(&self, name: &str, purpose: Purpose) -> Result<OpenStore, OpenError> {
        let removed = || OpenError::Failed(format!("open the store {name:?}: it was removed"));
        let store = self.listing.borrow().stores.get(name).cloned();
        let mut store = store.ok_or_else(removed)?;
        let is_for_list = purpose == Purpose::List;
        store.connections_max.0 = match is_for_list {
            true => LIST_CONNECTIONS,
            false => PAGES_CONNECTIONS.min(store.connections_max.0),
        };
        let open = store::open_unshared(&store, IfMissing::Fail).await;
        let open = open.map_err(|problem| match problem.exit {
            Exit::Unreachable => OpenError::Unavailable(problem.text),
            _ => OpenError::Failed(problem.text),
        })?;
        let (settings, admin) = (self.settings.clone(), open.admin.clone());
        let mut services = Configured::among_many(settings, (name, store), admin, open.inbox);
        if is_for_list {
            services = services.without_shared();
        }
        Ok(OpenStore::new(open.store, open.admin, Arc::new(services)))
    }

    fn redact(&self, text: &str) -> String {
        redact(text)
    }
}
