//! An embedded relay in a few lines.

use std::collections::BTreeMap;
use std::sync::Arc;

use outbox_broker_adapters::Address;
use outbox_core::{Destination, Store};
use outbox_relay::{Relay, RelayOptions, StoreOptions};

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Builds a [`Relay`] from URLs, with the guards of `outbox relay`.
#[must_use]
pub struct Embedded {
    store_url: String,
    /// Each with its name, its topics and its broker's URL.
    destinations: Vec<(String, Vec<String>, String)>,
    options: RelayOptions,
}

impl Embedded {
    /// `store_url` needs the feature `sqlx-postgres` or `sqlx-mysql`. The relay has its own
    /// connections, whichever driver your service uses.
    pub fn new(store_url: impl Into<String>) -> Self {
        Self {
            store_url: store_url.into(),
            destinations: Vec::new(),
            options: RelayOptions::default(),
        }
    }

    /// Delivers the topics that these patterns cover to a broker. Keep the name across
    /// restarts. `outbox init` calls its destination `default`.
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

    /// Connects, runs the guards and declares the destinations. Then [`Relay::run`] delivers.
    ///
    /// # Errors
    /// A URL or a pattern is invalid, the database is unavailable, or a guard has failed.
    pub async fn connect(self) -> Result<Relay, EmbedError> {
        self.try_connect().await.map_err(EmbedError)
    }

    async fn try_connect(self) -> Result<Relay, Failure> {
        if self.destinations.is_empty() {
            return Err("it has no destination. Hint: call `destination`".into());
        }
        let store = open(self.store_url).await?;
        let (mut brokers, mut declared) = (BTreeMap::new(), Vec::new());
        for (name, topics, url) in self.destinations {
            if brokers.contains_key(&name) {
                return Err(format!("two destinations are named {name:?}").into());
            }
            let patterns = topics.iter().map(|topic| topic.parse());
            declared.push(Destination {
                name: name.clone(),
                patterns: patterns.collect::<Result<_, _>>()?,
                // The store shows it to operators, and an address displays no secrets.
                broker: url.parse::<Address>()?.to_string(),
                order: Default::default(),
                on_dead: Default::default(),
                retry: Default::default(),
                start: Default::default(),
                paused: false,
            });
            brokers.insert(name, crate::connect(&url).await?);
        }
        let relay = Relay::new(store, brokers, self.options);
        let relay = relay.with_store_options(StoreOptions::declaring(declared));
        Ok(relay.preflight().await?)
    }
}

async fn open(url: String) -> Result<Arc<dyn Store>, Failure> {
    #[cfg(feature = "sqlx-mysql")]
    if outbox_mysql::is_url(&url) {
        return Ok(Arc::new(outbox_mysql::MySqlStore::connect(&url).await?));
    }
    #[cfg(feature = "sqlx-postgres")]
    if !["mysql", "mariadb", "sqlite"]
        .iter()
        .any(|other| url.starts_with(other))
    {
        let options = outbox_postgres::PostgresOptions {
            url,
            ..Default::default()
        };
        return Ok(Arc::new(
            outbox_postgres::PostgresStore::connect(options).await?,
        ));
    }
    drop(url);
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
