//! Opens the inboxes that a configuration knows, and reads which consumers each has.

use std::collections::BTreeMap;
use std::sync::Arc;

use outbox_core::{ConsumerOverview, InboxAdmin, InboxAdminError};
use outbox_operations::locks::unless_blocked;

use crate::commands::verdict::INBOX_TIMEOUT;
use crate::commands::watching;
use crate::config::{Settings, StoreSettings};
use crate::exit::{Exit, Problem};
use crate::store::InboxAddress;

/// What two addresses of one inbox have in common.
pub type Location = (String, String);

/// An open inbox.
pub struct Inbox<'a> {
    port: Port<'a>,
    pub location: Location,
    /// By name.
    pub consumers: BTreeMap<String, ConsumerOverview>,
}

enum Port<'a> {
    Own(&'a dyn InboxAdmin),
    Other(Arc<dyn InboxAdmin>),
}

pub fn location(database: &StoreSettings) -> Location {
    watching::place(database.url.expose(), &database.schema)
}

/// Returns the databases of `[[inbox]]` and of `inbox:` destinations, each once, without the store's.
pub fn other_databases(settings: &Settings) -> Vec<StoreSettings> {
    let listed = settings.inboxes.iter().filter(|_| !settings.lacks("inbox"));
    let listed = listed.map(|of| settings.inbox_database(of.url.expose(), of.schema.as_ref()));
    // These come last, because their logins are the relay's.
    let delivered = watching::delivered_to(settings).into_iter();
    let mut all = BTreeMap::new();
    for database in listed.chain(delivered.map(|(_, database)| database.clone())) {
        all.entry(location(&database)).or_insert(database);
    }
    all.remove(&location(&settings.store));
    all.into_values().collect()
}

impl<'a> Inbox<'a> {
    /// Reads the inbox in the store's database.
    pub async fn own(port: &'a dyn InboxAdmin, store: &StoreSettings) -> Result<Self, Problem> {
        Ok(Self {
            consumers: unless_blocked(port, consumers(port)).await??,
            port: Port::Own(port),
            location: location(store),
        })
    }

    /// Opens and reads the inbox in another database.
    pub async fn other(database: StoreSettings) -> Result<Self, Problem> {
        let (location, address) = (location(&database), InboxAddress::at(database));
        let read = tokio::time::timeout(INBOX_TIMEOUT, async {
            let port = address.open().await?;
            let read = unless_blocked(&*port, consumers(&*port)).await;
            let read = read.and_then(|consumers| Ok(consumers?));
            Ok(Self {
                consumers: read.map_err(|error| address.named(error.into()))?,
                port: Port::Other(port),
                location,
            })
        });
        read.await.unwrap_or_else(|_| {
            let text = format!("no response within {INBOX_TIMEOUT:?}");
            Err(address.named(Problem::new(Exit::Unreachable, text)))
        })
    }

    pub fn port(&self) -> &dyn InboxAdmin {
        match &self.port {
            Port::Own(port) => *port,
            Port::Other(port) => &**port,
        }
    }

    pub fn is_own(&self) -> bool {
        matches!(self.port, Port::Own(_))
    }
}

async fn consumers(
    port: &dyn InboxAdmin,
) -> Result<BTreeMap<String, ConsumerOverview>, InboxAdminError> {
    let all = port.overview().await?.into_iter();
    let mut all: BTreeMap<_, _> = all.map(|one| (one.consumer.clone(), one)).collect();
    // An inbox of an older version has no overview, and must not look healthy for that reason.
    if all.is_empty() {
        for failures in port.failures().await? {
            let one = all.entry(failures.consumer).or_default();
            (one.dead, one.retrying) = (failures.dead_letters, failures.deferred);
        }
    }
    // These have only applied messages. Some logins may not read their names.
    for name in port.consumers().await.unwrap_or_default() {
        all.entry(name).or_default();
    }
    Ok(all)
}
