//! An embedded relay: `Embedded` where that suffices, and otherwise `Relay::new`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use commitsend::relay::{
    Broker, Destination, Embedded, Relay, RelayOptions, Start, Store, StoreOptions,
};
use outbox_broker_adapters::inbox::{InboxBroker, InboxUrl};
use outbox_broker_adapters::{Address, endpoint};
use outbox_mysql::MySqlStore;
use outbox_postgres::{PostgresOptions, PostgresStore};
use outbox_sqlite::SqliteStore;
use tokio_util::sync::CancellationToken;

/// The store and its destination.
#[derive(Clone, Debug, Args)]
pub struct Arguments {
    /// The store's URL
    store: String,
    /// The destination's name
    name: String,
    /// The broker's URL
    broker: String,
    /// The lease TTL in seconds
    #[arg(long)]
    lease_ttl: u64,
    /// A topic, and its name on the broker
    #[arg(long, num_args = 2)]
    rename: Vec<String>,
    /// Start a new destination after the last message
    #[arg(long)]
    start_at_end: bool,
    /// A topic pattern
    #[arg(long, default_value = "*")]
    topic: Vec<String>,
    /// Send the earlier messages of a new topic
    #[arg(long, conflicts_with_all = ["rename", "start_at_end"])]
    catch_up: bool,
    /// The relay's name
    #[arg(long)]
    instance: Option<String>,
}

pub(super) async fn run(arguments: &Arguments, shutdown: CancellationToken) -> Result<()> {
    let mut options = RelayOptions {
        lease_ttl: Duration::from_secs(arguments.lease_ttl),
        ..RelayOptions::default()
    };
    options.instance = arguments.instance.clone().unwrap_or(options.instance);
    let is_plain = arguments.rename.is_empty() && !arguments.start_at_end;
    let relay = if is_plain && !arguments.store.starts_with("sqlite:") {
        let embedded = Embedded::new(&arguments.store).options(options);
        let topics: Vec<_> = arguments.topic.iter().map(String::as_str).collect();
        let embedded = embedded.destination(&arguments.name, &topics, &arguments.broker);
        embedded.catch_up(arguments.catch_up).connect().await?
    } else {
        assemble(arguments, options).await?
    };
    Ok(relay.run(shutdown).await?)
}

async fn assemble(arguments: &Arguments, options: RelayOptions) -> Result<Relay> {
    let store = open(&arguments.store).await?;
    let rename = arguments.rename.chunks(2);
    let rename = rename.map(|names| (names[0].clone(), names[1].clone()));
    let address = arguments.broker.parse::<Address>()?;
    let address = address.with_rename(rename.collect());
    let (shown, broker) = match InboxUrl::of(&address)? {
        Some(inbox) => (inbox.to_string(), queue(&inbox, &store).await?),
        None => (address.to_string(), endpoint(&address)?.broker().await?),
    };
    let patterns = arguments.topic.iter().map(|topic| topic.parse());
    let destination = Destination {
        name: arguments.name.clone(),
        patterns: patterns.collect::<Result<_, _>>()?,
        broker: shown,
        order: Default::default(),
        on_dead: Default::default(),
        retry: Default::default(),
        start: match arguments.start_at_end {
            true => Start::End,
            false => Start::Beginning,
        },
        paused: false,
    };
    let brokers = BTreeMap::from([(arguments.name.clone(), broker)]);
    let relay = Relay::new(store, brokers, options);
    let relay = relay.with_store_options(StoreOptions::declaring([destination]));
    Ok(relay.preflight().await?)
}

async fn queue(inbox: &InboxUrl, store: &Arc<dyn Store>) -> Result<Arc<dyn Broker>> {
    let database = match &inbox.database {
        Some(url) => open(url).await?,
        None => store.clone(),
    };
    let queue = database.queue_port();
    let queue = queue.context("this kind of database has no consumer queue")?;
    Ok(Arc::new(InboxBroker::new(inbox, queue)))
}

async fn open(url: &str) -> Result<Arc<dyn Store>> {
    if let Some(path) = url.strip_prefix("sqlite:") {
        return Ok(Arc::new(SqliteStore::open_existing(path).await?));
    }
    if outbox_mysql::is_url(url) {
        return Ok(Arc::new(MySqlStore::connect(url).await?));
    }
    let options = PostgresOptions {
        url: url.to_owned(),
        ..PostgresOptions::default()
    };
    Ok(Arc::new(PostgresStore::connect(options).await?))
}
