//! The databases in which an embedded relay finds consumers: its store's, and those that it
//! delivers to.

use std::sync::Arc;

use outbox_broker_adapters::inbox::{InboxBroker, InboxUrl};
use outbox_core::{Broker, InboxAdmin, Store};
use outbox_relay::Watching;
use tokio::sync::OnceCell;

use super::AnyError;
use super::store::open;

const NO_QUEUE: &str = "this kind of database has no consumer queue";

/// The other databases that destinations deliver to.
#[derive(Default)]
pub(super) struct Inboxes(Vec<Arc<Database>>);

/// It is opened at its first use, so that its outage stops only its destinations.
pub(super) struct Database {
    /// That of its first destination. The URL may have a password.
    name: String,
    url: String,
    schema: Option<String>,
    store: OnceCell<Arc<dyn Store>>,
}

impl Database {
    /// Returns the store's own database.
    pub fn of(store: &Arc<dyn Store>) -> Arc<Self> {
        Arc::new(Self {
            name: "of the store".to_owned(),
            url: String::new(),
            schema: None,
            store: store.clone().into(),
        })
    }

    async fn store(&self) -> Result<&Arc<dyn Store>, AnyError> {
        let open = || open(self.url.clone(), self.schema.clone());
        self.store.get_or_try_init(open).await
    }

    /// The text of an error completes "failed to …".
    pub async fn inbox(&self) -> Result<Arc<dyn InboxAdmin>, String> {
        let failed = |why: &str| format!("open the inbox {}: {why}", self.name);
        let store = self.store().await.map_err(|e| failed(&e.to_string()))?;
        store.inbox_port().ok_or_else(|| failed(NO_QUEUE))
    }
}

impl Inboxes {
    /// Returns the broker of an `inbox:` destination, and the database of its queue.
    pub fn broker(
        &mut self,
        inbox: &InboxUrl,
        store: &Arc<dyn Store>,
    ) -> Result<(Arc<dyn Broker>, Arc<Database>), AnyError> {
        let Some(url) = &inbox.database else {
            let broker = InboxBroker::new(inbox, store.queue_port().ok_or(NO_QUEUE)?);
            return Ok((Arc::new(broker), Database::of(store)));
        };
        let is_same = |known: &&Arc<Database>| known.url == *url && known.schema == inbox.schema;
        let database = self.0.iter().find(is_same).cloned().unwrap_or_else(|| {
            let database = Arc::new(Database {
                name: inbox.to_string(),
                url: url.clone(),
                schema: inbox.schema.clone(),
                store: OnceCell::new(),
            });
            self.0.push(database.clone());
            database
        });
        let shared = database.clone();
        let broker = InboxBroker::connecting(inbox, move || {
            let database = shared.clone();
            async move { Ok(database.store().await?.queue_port().ok_or(NO_QUEUE)?) }
        });
        Ok((Arc::new(broker), database))
    }

    /// Returns their inboxes, except that of the store.
    pub fn watching(mut self, store_url: &str, schema: &Option<String>) -> Vec<Watching> {
        self.0
            .retain(|one| one.url != store_url || one.schema != *schema);
        let watch = |database: Arc<Database>| {
            Watching::inbox(&database.name.clone(), move || {
                let database = database.clone();
                async move { database.inbox().await }
            })
        };
        self.0.into_iter().map(watch).collect()
    }
}
