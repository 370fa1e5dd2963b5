//! The consumer and the database of a destination whose broker is `inbox:NAME`.

use outbox_broker_adapters::inbox::InboxUrl;

use super::store_url::Kind;
use super::{Settings, StoreSettings};
use crate::store::InboxAddress;

/// Where an `inbox:` destination delivers.
#[derive(Clone, Debug)]
pub struct InboxTarget {
    /// The consumer's name.
    pub consumer: String,
    /// The queue is in the store's own database.
    pub is_own: bool,
    /// `None` if each of several stores has its own, and none is selected.
    pub database: Option<StoreSettings>,
    pub url: InboxUrl,
}

impl InboxTarget {
    /// Returns the address at which commands open the consumer's inbox.
    pub fn address(&self) -> Option<InboxAddress> {
        self.database.clone().map(InboxAddress::at)
    }
}

impl Settings {
    /// Sets the target of each `inbox:` destination.
    pub(super) fn locate_inboxes(&mut self) -> Result<(), String> {
        for index in 0..self.destinations.len() {
            let destination = &self.destinations[index];
            // `fetch` has reported an invalid address.
            let address = destination.address().ok();
            let Some(url) = address.and_then(|address| InboxUrl::of(&address).ok()?) else {
                continue;
            };
            let database = match &url.database {
                None => (!self.has_many_stores()).then(|| self.store.clone()),
                Some(text) => {
                    check_database(text).map_err(|problem| {
                        let name = &destination.destination.name;
                        format!("destination {name:?}: option \"database\": {problem}")
                    })?;
                    let address = InboxAddress::new(text, url.schema.as_ref(), self);
                    let mut database = address.into_settings();
                    let kept = destination.option("database");
                    if let Some(kept) = kept.filter(|kept| kept.file().is_some()) {
                        database.url = kept.clone();
                    }
                    Some(database)
                }
            };
            let destination = &mut self.destinations[index];
            destination.destination.broker = url.to_string();
            destination.inbox = Some(InboxTarget {
                consumer: url.consumer.clone(),
                is_own: url.database.is_none(),
                database,
                url,
            });
        }
        Ok(())
    }

    /// Points the destinations that deliver to their store's own database at that of `serving`.
    pub fn deliver_within(&mut self, serving: Option<&StoreSettings>) {
        let targets = self.destinations.iter_mut().flat_map(|d| &mut d.inbox);
        for target in targets.filter(|target| target.is_own) {
            target.database = serving.cloned();
        }
    }
}

fn check_database(url: &str) -> Result<(), String> {
    match Kind::of(url)? {
        Kind::Sqlite => Err("SQLite has no consumer queue. Hint: use PostgreSQL or MySQL".into()),
        Kind::Postgres | Kind::MySql => Ok(()),
    }
}
