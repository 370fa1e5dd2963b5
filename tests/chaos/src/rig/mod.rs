//! What is under test: the programs as users run them, on a database of their own.

mod metrics;
mod parts;
mod program;
mod reaper;
mod route;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use outbox_tests::postgres::Server;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::judge::Finding;
use crate::limits::{RELAYS, RING_WITHIN};
use crate::writing::{SCHEMA, Writer, create_books};
use metrics::Tally;
pub use outbox_tests::servers::free_port;
use parts::write_config;
pub use parts::{Programs, absolute, listens, outbox};
pub use program::Program;
pub use reaper::Reaper;
pub use route::Route;

/// The counter of unexpected duplicates at the broker. Older releases lack it.
const UNEXPECTED: &str = "outbox_relay_unexpected_duplicates_total";

/// A database, a broker for each destination, relays and consumers.
#[derive(Debug)]
pub struct Rig<S = Arc<Server>> {
    /// The server, which may be killed.
    pub server: S,
    /// The database on it.
    pub database: String,
    /// The directory with all of this rig's files.
    pub folder: PathBuf,
    /// What its programs are.
    pub programs: Programs,
    /// The port of each destination's broker.
    pub broker_ports: Vec<u16>,
    /// Each destination's broker.
    pub brokers: Vec<Mutex<Program>>,
    /// The relays.
    pub relays: Vec<Mutex<Program>>,
    /// The consumers.
    pub consumers: Vec<Mutex<Program>>,
    /// How the relays reach the server, if not directly.
    pub route: Route,
    /// For each relay: the port of its metrics, and the duplicates that it did not expect.
    metrics: Vec<(u16, Mutex<Tally>)>,
}

impl Rig {
    /// Sets everything up in `folder`, and starts it.
    ///
    /// # Errors
    /// When something cannot be started.
    pub async fn start(
        server: Arc<Server>,
        folder: PathBuf,
        programs: Programs,
        destinations: usize,
        consumers: usize,
    ) -> Result<Self> {
        let database = server.create_database().await?;
        let (store, inbox) = (server.url_as("courier", &database), server.url(&database));
        let mut rig = Self::new(server, database, folder, programs)?;
        rig.migrate(SCHEMA).await?;
        create_books(&mut rig.server.connect(&rig.database).await?).await?;
        rig.launch(&store, &inbox, destinations, consumers).await?;
        Ok(rig)
    }

    /// Makes an outbox in the database.
    ///
    /// # Errors
    /// `outbox migrate` fails.
    pub async fn migrate(&self, schema: &str) -> Result<()> {
        let url = self.server.url(&self.database);
        let arguments = ["migrate", "--store", &url, "--schema", schema];
        self.programs.outbox(&self.folder, &arguments).await
    }

    /// Starts relays for the outbox in `schema` of this database on `server`, which may be a copy.
    /// Whichever it is, they publish to the same destinations and brokers.
    ///
    /// # Errors
    /// When one does not start.
    pub async fn add_relays(&mut self, server: &Server, schema: &str) -> Result<()> {
        self.add_relays_at(&server.url_as("courier", &self.database), schema)
    }

    /// Moves the relays to `server`, which replaces the previous one.
    ///
    /// # Errors
    /// When one does not stop or start.
    pub async fn move_to(&mut self, server: Arc<Server>) -> Result<()> {
        for relay in std::mem::take(&mut self.relays) {
            relay.into_inner().kill().await?;
        }
        self.metrics.clear();
        self.server = server;
        self.add_relays(&self.server.clone(), SCHEMA).await
    }

    /// A service's connection.
    ///
    /// # Errors
    /// The connection fails.
    pub async fn writer(&self) -> sqlx::Result<Writer> {
        Writer::connect(&self.writer_url()).await
    }

    /// Returns a service's database URL, with its login.
    pub fn writer_url(&self) -> String {
        self.server.url_as("shop", &self.database)
    }

    /// A connection that may end any role's prepared transactions.
    ///
    /// # Errors
    /// The connection fails.
    pub async fn operator(&self) -> sqlx::Result<Writer> {
        Writer::connect(&self.server.url(&self.database)).await
    }
}

/// What does not depend on the kind of database server.
impl<S> Rig<S> {
    /// Creates `folder`, and starts nothing.
    pub(crate) fn new(
        server: S,
        database: String,
        folder: PathBuf,
        programs: Programs,
    ) -> Result<Self> {
        std::fs::create_dir_all(&folder)?;
        Ok(Self {
            brokers: Vec::new(),
            relays: Vec::new(),
            consumers: Vec::new(),
            route: Route::default(),
            metrics: Vec::new(),
            server,
            database,
            folder,
            programs,
            broker_ports: Vec::new(),
        })
    }

    /// Starts the brokers, relays for the URL `store`, and consumers for the URL `inbox`.
    pub(crate) async fn launch(
        &mut self,
        store: &str,
        inbox: &str,
        destinations: usize,
        consumers: usize,
    ) -> Result<()> {
        self.add_brokers(destinations).await?;
        self.add_relays_at(store, SCHEMA)?;
        for n in 0..consumers {
            let programs = &self.programs;
            let mut consumer = programs.consumer(&self.folder, n, inbox, self.broker_ports[0]);
            consumer.start()?;
            self.consumers.push(Mutex::new(consumer));
        }
        Ok(())
    }

    /// Starts a broker for each destination.
    pub(crate) async fn add_brokers(&mut self, destinations: usize) -> Result<()> {
        for n in 0..destinations {
            // The earlier brokers already listen, so this port differs from theirs.
            let port = free_port()?;
            let mut broker = self.programs.broker(&self.folder, n, port);
            broker.start()?;
            self.brokers.push(Mutex::new(broker));
            self.broker_ports.push(port);
            listens(port).await?;
        }
        Ok(())
    }

    fn add_relays_at(&mut self, store: &str, schema: &str) -> Result<()> {
        let folder = self.folder.join(format!("relays-{}", self.relays.len()));
        for n in 0..RELAYS {
            self.add_relay(&folder.join(n.to_string()), store, schema, "")?;
        }
        Ok(())
    }

    /// `settings` are further lines under `[store]`.
    fn add_relay(&mut self, folder: &Path, url: &str, schema: &str, settings: &str) -> Result<()> {
        let store = format!("[store]\nurl = \"{url}\"\nschema = \"{schema}\"\n{settings}\n");
        self.add_configured_relay(folder, &store)
    }

    /// Starts a relay in `folder`. `stores` is its configuration without the destinations.
    pub(crate) fn add_configured_relay(&mut self, folder: &Path, stores: &str) -> Result<()> {
        write_config(folder, stores, &self.broker_ports)?;
        let port = free_port()?;
        let mut relay = self.programs.relay(folder, self.relays.len(), port);
        relay.start()?;
        self.relays.push(Mutex::new(relay));
        self.metrics.push((port, Mutex::default()));
        Ok(())
    }

    /// Sends relay `n` a wake-up notification for a store. A relay that is down misses it.
    pub(crate) async fn ring(&self, n: usize, store: &str) {
        let target = format!("POST /ring?store={store}");
        let _ = timeout(RING_WITHIN, metrics::request(self.metrics[n].0, &target)).await;
    }

    /// Returns the sum of a counter over all relays.
    pub(crate) async fn counter(&self, name: &str) -> Result<u64> {
        let mut sum = 0;
        for (port, _) in &self.metrics {
            sum += metrics::counter(*port, name).await?;
        }
        Ok(sum)
    }

    /// Every program.
    fn all(&self) -> impl Iterator<Item = &Mutex<Program>> {
        self.brokers
            .iter()
            .chain(&self.relays)
            .chain(&self.consumers)
    }

    /// Restarts the programs that exited. An exit is a finding unless its status reports a
    /// temporary condition.
    ///
    /// # Errors
    /// When a program cannot be started.
    pub async fn supervise(&self) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        for program in self.all() {
            let ended = program.lock().await.supervise()?;
            findings.extend(ended.map(Finding::of));
        }
        Ok(findings)
    }

    /// Reads each relay's count of unexpected duplicates. Returns a finding for each that does not
    /// respond.
    pub async fn count_duplicates(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (n, (port, duplicates)) in self.metrics.iter().enumerate() {
            match metrics::counter(*port, UNEXPECTED).await {
                Ok(now) => duplicates.lock().await.see(now),
                Err(error) => {
                    let what = format!("relay-{n} does not tell its metrics: {error:#}");
                    findings.push(Finding::of(what));
                }
            }
        }
        findings
    }

    /// Returns the findings from the relays' final metrics.
    pub async fn ask_relays(&self) -> Vec<Finding> {
        let mut findings = self.count_duplicates().await;
        for (n, (_, duplicates)) in self.metrics.iter().enumerate() {
            let count = duplicates.lock().await.sum().cast_signed();
            if count > 0 {
                let what = format!("answered as duplicates that relay-{n} did not expect");
                findings.push(Finding {
                    count,
                    ..Finding::of(what)
                });
            }
        }
        findings
    }

    /// Stops the brokers, after their logs were judged.
    ///
    /// # Errors
    /// If one cannot be signalled.
    pub async fn stop_brokers(&self) -> Result<()> {
        for broker in &self.brokers {
            broker.lock().await.stop().await?;
        }
        Ok(())
    }

    /// Stops the programs that write to the log, so that what was in flight is there to be judged.
    /// One that has to be killed is a finding.
    ///
    /// # Errors
    /// A process cannot be signalled.
    pub async fn stop_writing_to_the_log(&self) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        for program in self.relays.iter().chain(&self.consumers) {
            let mut program = program.lock().await;
            if !program.stop().await? {
                let what = format!("{} did not stop when it was asked to", program.name);
                findings.push(Finding::of(what));
            }
        }
        Ok(findings)
    }
}
