//! One SQLite store and one log directory, served by a relay in any mode.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use outbox_broker_adapters::connect;
use outbox_core::{
    Admin, Alert, AlertOrigin, AlertSink, Broker, Destination, Message, Start, StoreError, Visit,
    Visitable,
};
use outbox_relay::{
    MultiStoreOptions, MultiStoreRelay, OpenedStore, Relay, RelayOptions, SharedBroker,
    StoreOptions, StoreSource,
};
use outbox_sqlite::{Outbox, SqliteStore, SqliteVisitor};
use outbox_tests::condition::until;
use outbox_tests::destination;
use sqlx::SqlitePool;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

pub const TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    OneStore,
    ManyStores,
    OneStoreOnce,
    ManyStoresOnce,
}

/// The alerts, each as `State Kind subject cause` and as its text, and the errors that runs have returned.
#[derive(Default)]
struct Reports(Mutex<String>);

impl Reports {
    fn add(&self, text: &str) {
        self.0.lock().expect("no panic").extend([text, "\n"]);
    }

    fn all(&self) -> String {
        self.0.lock().expect("no panic").clone()
    }
}

#[async_trait]
impl AlertSink for Reports {
    fn name(&self) -> &str {
        "reports"
    }

    async fn send(&self, alert: &Alert) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.add(&alert.text);
        Ok(())
    }

    async fn send_from(
        &self,
        origin: &AlertOrigin,
        alert: &Alert,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let (state, kind) = (alert.state, alert.kind);
        let subject = alert.destination.as_deref().unwrap_or("-");
        let cause = origin.cause.as_deref().unwrap_or("-");
        self.add(&format!("{state:?} {kind:?} {subject} {cause}"));
        self.send(alert).await
    }
}

/// What the relay is given.
#[derive(Clone)]
pub struct Source {
    file: PathBuf,
    pub destination: Destination,
    pub broker: Arc<dyn Broker>,
    pub options: StoreOptions,
}

#[async_trait]
impl StoreSource for Source {
    fn server(&self) -> &str {
        "files"
    }

    fn destinations(&self) -> &[Destination] {
        std::slice::from_ref(&self.destination)
    }

    async fn visit(&self, instance: &str, valid_for: Duration) -> Result<Visit, StoreError> {
        SqliteVisitor::new(&self.file)
            .visit(instance, valid_for)
            .await
    }

    async fn open(&self) -> Result<OpenedStore, StoreError> {
        let store = Arc::new(SqliteStore::open(&self.file).await?);
        let broker = SharedBroker::new(self.broker.clone()).for_store("shop");
        let brokers = BTreeMap::from([(self.destination.name.clone(), broker)]);
        let mut opened = OpenedStore::new(store, brokers);
        opened.options = self.options.clone();
        Ok(opened)
    }
}

pub struct Scene {
    pub mode: Mode,
    pub source: Source,
    pub options: RelayOptions,
    pub store: SqliteStore,
    pub pool: SqlitePool,
    reports: Arc<Reports>,
    directory: TempDir,
}

impl Scene {
    /// Returns a store with the destination `orders` and one pending message.
    pub async fn new(mode: Mode) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let file = directory.path().join("outbox.db");
        let store = SqliteStore::open(&file).await?;
        store.migrate().await?;
        let destination = destination("orders", Start::Beginning);
        store.declare(std::slice::from_ref(&destination)).await?;
        let (mut options, reports) = (RelayOptions::default(), Arc::<Reports>::default());
        options.alerts.sinks = vec![reports.clone()];
        options.alerts.outage_after = Duration::ZERO;
        let scene = Self {
            pool: outbox_sqlite::pool(&file).await?,
            source: Source {
                broker: connect(&format!("log:{}/log", directory.path().display())).await?,
                options: StoreOptions::default(),
                file,
                destination,
            },
            mode,
            options,
            store,
            reports,
            directory,
        };
        scene.enqueue().await?;
        Ok(scene)
    }

    pub async fn empty_log(&self) -> Result<Arc<dyn Broker>> {
        Ok(connect(&format!("log:{}/empty", self.directory.path().display())).await?)
    }

    /// Leaves the declaration of `destination` to the relay.
    pub fn configure(&mut self, destination: Destination) {
        self.source.options = StoreOptions::declaring([destination.clone()]);
        self.source.destination = destination;
    }

    pub async fn enqueue(&self) -> Result<()> {
        let mut tx = self.pool.begin_with("BEGIN IMMEDIATE").await?;
        Outbox::default()
            .enqueue(&mut tx, Message::bytes("orders.placed", "{}"))
            .await?;
        Ok(tx.commit().await?)
    }

    pub async fn number(&self, query: &'static str) -> Result<i64> {
        Ok(sqlx::query_scalar(query).fetch_one(&self.pool).await?)
    }

    pub async fn cursor(&self) -> Result<i64> {
        self.number("select max(cursor) from outbox_progress").await
    }

    pub fn has_reported(&self, text: &str) -> bool {
        self.reports.all().contains(text)
    }

    pub async fn delivers(&self, seq: i64) -> Result<()> {
        self.run_until(async || Ok(self.cursor().await? == seq))
            .await
    }

    pub async fn reports(&self, text: &str) -> Result<()> {
        self.run_until(async || Ok(self.has_reported(text))).await
    }

    /// Runs a relay until `is_done`. A relay that ends by itself must have made it true.
    pub async fn run_until(&self, is_done: impl AsyncFn() -> Result<bool>) -> Result<()> {
        let stop = CancellationToken::new();
        let run = async {
            if let Err(error) = self.run(stop.clone()).await {
                self.reports.add(&error.to_string());
            }
            stop.cancel();
        };
        let wait = async {
            let waited = stop
                .run_until_cancelled(until("it is done", TIMEOUT, &is_done))
                .await;
            stop.cancel();
            waited.transpose()?;
            ensure!(is_done().await?, "the relay has ended");
            Ok(())
        };
        let ((), waited) = tokio::join!(run, wait);
        waited.with_context(|| format!("reported: {}", self.reports.all()))
    }

    pub fn relay(&self) -> Relay {
        let source = self.source.clone();
        let brokers = BTreeMap::from([(source.destination.name, source.broker)]);
        Relay::new(Arc::new(self.store.clone()), brokers, self.options.clone())
            .with_store_options(source.options)
    }

    fn relay_for_many(&self) -> MultiStoreRelay {
        let mut many = MultiStoreOptions::default();
        many.idle_after = Duration::ZERO;
        let relay = MultiStoreRelay::new(self.options.clone(), many);
        let source: Arc<dyn StoreSource> = Arc::new(self.source.clone());
        relay.stores().replace([("shop".to_owned(), source)].into());
        relay
    }

    async fn run(&self, stop: CancellationToken) -> Result<()> {
        match self.mode {
            Mode::OneStore => self.relay().run(stop).await?,
            Mode::ManyStores => self.relay_for_many().run(stop).await?,
            Mode::OneStoreOnce => drop(self.relay().run_once(None, stop).await?),
            Mode::ManyStoresOnce => {
                for result in self
                    .relay_for_many()
                    .run_once(None, stop)
                    .await?
                    .into_values()
                {
                    result?;
                }
            }
        }
        Ok(())
    }
}
