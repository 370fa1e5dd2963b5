//! The consumer and the database of a destination whose broker is `inbox:NAME`.

use outbox_broker_adapters::inbox::InboxUrl;

use super::store_url::Kind;
use super::{Secret, Settings, StoreSettings};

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
                    let mut database = self.inbox_database(text, url.schema.as_ref());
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

    /// Returns how the inbox at `url` is reached. The schema defaults to the store's. If the
    /// configuration has the same URL, its file and its password settings apply.
    pub fn inbox_database(&self, url: &str, schema: Option<&String>) -> StoreSettings {
        let store = &self.store;
        let mut address = StoreSettings {
            url: Secret::new(url),
            schema: schema.unwrap_or(&store.schema).clone(),
            pooled: store.pooled,
            // Another URL may lead to a pooler in transaction mode.
            direct: store.direct && url == store.url.expose(),
            connections_max: store.connections_max,
            allow_non_durable: store.allow_non_durable,
            ..StoreSettings::default()
        };
        let inboxes = || self.inboxes.iter();
        let reconciled = self.reconciling.iter().flat_map(|of| &of.inbox);
        let urls = inboxes().map(|of| &of.url).chain(reconciled);
        let mut urls = std::iter::once(&store.url).chain(urls);
        if let Some(kept) = urls.find(|kept| kept.expose() == url && kept.file().is_some()) {
            address.url = kept.clone();
        }
        let own = inboxes()
            .find(|of| of.url.expose() == url && (of.rds_iam || of.password_command.is_some()));
        let (command, rds_iam, region) = match own {
            Some(of) => (&of.password_command, of.rds_iam, &of.rds_iam_region),
            None if store.url.expose() == url => (
                &store.password_command,
                store.rds_iam,
                &store.rds_iam_region,
            ),
            None => (&None, false, &None),
        };
        address.password_command.clone_from(command);
        address.rds_iam = rds_iam;
        address.rds_iam_region.clone_from(region);
        address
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
