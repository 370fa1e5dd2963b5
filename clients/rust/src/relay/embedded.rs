//! An embedded relay in a few lines.

use std::collections::BTreeMap;
use std::sync::Arc;

use outbox_broker_adapters::inbox::{InboxBroker, InboxUrl};
use outbox_broker_adapters::{Address, connect};
use outbox_core::store_rules::NO_DATABASE_HINT;
use outbox_core::{Broker, Destination, Store, StoreError};
use outbox_relay::{Relay, RelayOptions, StoreOptions, Watching};
use tokio::sync::OnceCell;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Builds a [`Relay`] from URLs, with the guards of `outbox relay`.
#[must_use]
pub struct Embedded {
    store_url: String,
    /// Each with its name, its topics and its broker's URL.
    destinations: Vec<(String, Vec<String>, String)>,
    options: RelayOptions,
    catches_up: bool,
    waits_for_store: bool,
}

impl Embedded {
    /// `store_url` needs the feature `sqlx-postgres` or `sqlx-mysql`. The relay has its own
    /// connections, whichever driver your service uses.
    pub fn new(store_url: impl Into<String>) -> Self {
        Self {
            store_url: store_url.into(),
            destinations: Vec::new(),
            options: RelayOptions::default(),
            catches_up: false,
            waits_for_store: false,
        }
    }

    /// Delivers the topics that these patterns cover to a broker. Keep the name across
    /// restarts. `outbox init` calls its destination `default`.
    ///
    /// `inbox:billing` delivers to the consumer `billing` through the store's database, and needs
    /// no broker feature. `inbox:billing?database=URL`, percent-encoded, names another database.
    /// The relay alerts when a consumer in either database lags.
    pub fn destination(mut self, name: &str, topics: &[&str], broker_url: &str) -> Self {
        let topics = topics.iter().map(|&topic| topic.to_owned()).collect();
        self.destinations
            .push((name.to_owned(), topics, broker_url.to_owned()));
        self
    }

    /// Sets alerts, listeners, retention and timeouts.
    pub fn options(mut self, options: RelayOptions) -> Self {
        self.options = options;
        self
    }

    /// Gives a topic that you add to a destination its earlier messages too, if the first of them is
    /// less than an hour old. Without this they are reported, and an operator sends them.
    pub fn catch_up(mut self, enabled: bool) -> Self {
        self.catches_up = enabled;
        self
    }

    /// Makes [`Embedded::connect`] wait while the database is unavailable or is not migrated yet.
    /// It waits without a limit, and logs each attempt.
    pub fn wait_for_store(mut self, enabled: bool) -> Self {
        self.waits_for_store = enabled;
        self
    }

    /// Connects, runs the guards and declares the destinations. Then [`Relay::run`] delivers.
    ///
    /// # Errors
    /// A URL or a pattern is invalid, the database is unavailable, or a guard has failed.
    pub async fn connect(self) -> Result<Relay, EmbedError> {
        self.try_connect().await.map_err(EmbedError)
    }

    async fn try_connect(mut self) -> Result<Relay, Failure> {
        if self.destinations.is_empty() {
            return Err("it has no destination. Hint: call `destination`".into());
        }
        let store = self.open_store().await?;
        let mut inboxes = Inboxes::default();
        let (mut brokers, mut declared, mut shapes) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (name, topics, url) in self.destinations {
            if brokers.contains_key(&name) {
                return Err(format!("two destinations are named {name:?}").into());
            }
            let address: Address = url.parse()?;
            // The store shows the text to operators, and neither kind displays secrets.
            let (shown, broker) = match InboxUrl::of(&address)? {
                Some(inbox) => (inbox.to_string(), inboxes.broker(&inbox, &*store)?),
                None => (address.to_string(), connect(&url).await?),
            };
            let patterns = topics.iter().map(|topic| topic.parse());
            declared.push(Destination {
                name: name.clone(),
                patterns: patterns.collect::<Result<_, _>>()?,
                broker: shown,
                order: Default::default(),
                on_dead: Default::default(),
                retry: Default::default(),
                start: Default::default(),
                paused: false,
            });
            shapes.push(address.shape());
            brokers.insert(name, broker);
        }
        let mut store_options = StoreOptions::declaring(declared);
        for (configured, shape) in store_options.destinations.iter_mut().zip(shapes) {
            (configured.shape, configured.catches_up) = (Some(shape), self.catches_up);
        }
        // Only the caller's own list replaces the store's inbox.
        store_options.watches_inbox = Some(self.options.watching.is_empty());
        let watching = inboxes.watching(&self.store_url);
        self.options.watching.extend(watching);
        let relay = Relay::new(store, brokers, self.options).with_store_options(store_options);
        Ok(relay.preflight().await?)
    }

    async fn open_store(&self) -> Result<Arc<dyn Store>, Failure> {
        let mut failures = 0;
        loop {
            let checked = async {
                let store = open(self.store_url.clone(), None).await?;
                store.check().await?;
                Ok::<_, Failure>(store)
            };
            let error = match checked.await {
                Err(error) if self.waits_for_store => error,
                opened => return opened,
            };
            match error.downcast_ref() {
                Some(StoreError::Outage(_) | StoreError::Schema { .. }) => {}
                Some(StoreError::Refused { cure, .. }) if cure.starts_with(NO_DATABASE_HINT) => {}
                _ => return Err(error),
            }
            tracing::warn!(%error, "waiting for the store");
            failures += 1;
            tokio::time::sleep(self.options.outage_backoff.delay(failures)).await;
        }
    }
}

const NO_QUEUE: &str = "this kind of database has no consumer queue";

/// The other databases that destinations deliver to.
#[derive(Default)]
struct Inboxes(Vec<Arc<Database>>);

/// It is opened at its first use, so that its outage stops only its destinations.
struct Database {
    /// That of its first destination. The URL may have a password.
    name: String,
    url: String,
    schema: Option<String>,
    store: OnceCell<Arc<dyn Store>>,
}

impl Database {
    async fn store(&self) -> Result<&Arc<dyn Store>, Failure> {
        let open = || open(self.url.clone(), self.schema.clone());
        self.store.get_or_try_init(open).await
    }
}

impl Inboxes {
    fn broker(&mut self, inbox: &InboxUrl, store: &dyn Store) -> Result<Arc<dyn Broker>, Failure> {
        let Some(url) = &inbox.database else {
            let queue = store.queue_port().ok_or(NO_QUEUE)?;
            return Ok(Arc::new(InboxBroker::new(inbox, queue)));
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
        Ok(Arc::new(InboxBroker::connecting(inbox, move || {
            let database = database.clone();
            async move { Ok(database.store().await?.queue_port().ok_or(NO_QUEUE)?) }
        })))
    }

    /// Returns their inboxes, except that of the store.
    fn watching(mut self, store_url: &str) -> Vec<Watching> {
        self.0
            .retain(|one| one.url != store_url || one.schema.is_some());
        let watch = |database: Arc<Database>| {
            Watching::inbox(&database.name.clone(), move || {
                let database = database.clone();
                async move {
                    let failed = |why: &str| format!("open the inbox {}: {why}", database.name);
                    let store = database.store().await.map_err(|e| failed(&e.to_string()))?;
                    store.inbox_port().ok_or_else(|| failed(NO_QUEUE))
                }
            })
        };
        self.0.into_iter().map(watch).collect()
    }
}

async fn open(url: String, schema: Option<String>) -> Result<Arc<dyn Store>, Failure> {
    #[cfg(feature = "sqlx-mysql")]
    if outbox_mysql::is_url(&url) {
        return Ok(Arc::new(outbox_mysql::MySqlStore::connect(&url).await?));
    }
    #[cfg(feature = "sqlx-postgres")]
    if !["mysql", "mariadb", "sqlite"]
        .iter()
        .any(|other| url.starts_with(other))
    {
        let default = outbox_postgres::PostgresOptions::default();
        let options = outbox_postgres::PostgresOptions {
            url,
            schema: schema.unwrap_or(default.schema),
            ..default
        };
        return Ok(Arc::new(
            outbox_postgres::PostgresStore::connect(options).await?,
        ));
    }
    drop((url, schema));
    Err(
        "no enabled feature opens this store. Hint: enable sqlx-postgres or sqlx-mysql. For \
         SQLite, pass a SqliteStore to Relay::new"
            .into(),
    )
}

/// Why [`Embedded::connect`] failed.
#[derive(Debug, thiserror::Error)]
#[error("start the relay: {0}")]
pub struct EmbedError(#[source] Failure);
