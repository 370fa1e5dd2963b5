//! Every way in which a store's history can fork. Each test runs the real relay and bundled log,
//! and compares the committed messages with the delivered ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use outbox_broker_adapters::{LogBroker, LogSource};
use outbox_core::{Admin, Alert, AlertKind, AlertSink, AlertState, Broker, Message, Source, Start};
use outbox_log_broker::{Log, LogOptions};
use outbox_postgres::{Outbox, PostgresStore};
use outbox_relay::{AlertOptions, Relay, RelayOptions};
use outbox_tests::condition::until;
use outbox_tests::destination;
use outbox_tests::postgres::{Binaries, Server, ServerOptions, TestDb};
use sqlx::{Connection, PgConnection};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::dump::{client, restore};
use crate::stage::connect;
use crate::switch::Switch;

const NAME: &str = "log";
const TIMEOUT: Duration = Duration::from_secs(60);

/// The bundled log that all relays publish to, and its expected contents.
pub struct Stream {
    _folder: tempfile::TempDir,
    log: Arc<Log>,
    committed: BTreeSet<String>,
}

/// A relay in this process.
pub struct Running {
    stop: CancellationToken,
    task: JoinHandle<()>,
    reported: Alerts,
}

/// The alerts that the relay has fired.
#[derive(Clone, Default)]
struct Alerts(Arc<Mutex<Vec<Alert>>>);

#[async_trait]
impl AlertSink for Alerts {
    fn name(&self) -> &str {
        "told"
    }

    async fn send(&self, alert: &Alert) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.0.lock().expect("no panic").push(alert.clone());
        Ok(())
    }
}

impl Stream {
    pub fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let log = Log::open(LogOptions::new(folder.path())).expect("a log");
        Self {
            _folder: folder,
            log,
            committed: BTreeSet::new(),
        }
    }

    /// Commits `count` messages, each with a text of its own.
    pub async fn commit(&mut self, url: &str, schema: &str, who: &str, count: usize) {
        let mut connection = PgConnection::connect(url).await.expect("connect");
        let mut tx = connection.begin().await.expect("begin");
        let texts: Vec<String> = (0..count).map(|n| format!("{who}-{n}")).collect();
        let messages = texts.iter().map(|text| Message::bytes("t", text.clone()));
        let outbox = Outbox::with_schema(schema);
        outbox
            .enqueue_all(&mut tx, messages.collect::<Vec<_>>())
            .await
            .expect("enqueue");
        tx.commit().await.expect("commit");
        connection.close().await.expect("close");
        self.committed.extend(texts);
    }

    fn relay(&self, store: &PostgresStore) -> Running {
        self.relay_with(store, RelayOptions::default())
    }

    pub fn relay_with(&self, store: &PostgresStore, options: RelayOptions) -> Running {
        let broker: Arc<dyn Broker> = Arc::new(LogBroker::new(self.log.clone()));
        let reported = Alerts::default();
        let options = RelayOptions {
            lease_ttl: Duration::from_millis(600),
            alerts: AlertOptions {
                sinks: vec![Arc::new(reported.clone())],
                ..AlertOptions::default()
            },
            ..options
        };
        let brokers = BTreeMap::from([(NAME.to_owned(), broker)]);
        let relay = Relay::new(Arc::new(store.clone()), brokers, options);
        let stop = CancellationToken::new();
        let run = relay.run(stop.clone());
        let task = tokio::spawn(async move { run.await.expect("the relay runs") });
        Running {
            stop,
            task,
            reported,
        }
    }

    /// Everything in the log, in no order.
    pub async fn delivered(&self) -> Vec<String> {
        let source: Arc<dyn Source> = Arc::new(LogSource::new(self.log.clone()));
        let all = ["*".parse().expect("a pattern")];
        let mut texts = Vec::new();
        for partition in source.partitions(&all).await.expect("partitions") {
            let mut offset = 0;
            loop {
                let fetched = source.fetch(&partition, offset, 1 << 20).await;
                let fetched = fetched.expect("reads");
                let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
                texts.extend(fetched.records.iter().map(|r| text(&r.payload)));
                offset = fetched.next;
                if fetched.ended {
                    break;
                }
            }
        }
        texts
    }

    /// Waits until everything that was committed is delivered, and nothing else.
    pub async fn complete(&self) {
        let waited = until("all is delivered", TIMEOUT, async || {
            let delivered: BTreeSet<_> = self.delivered().await.into_iter().collect();
            Ok(delivered.is_superset(&self.committed))
        });
        let waited = waited.await;
        let delivered: BTreeSet<_> = self.delivered().await.into_iter().collect();
        let lost = self.committed.difference(&delivered).count();
        let (committed, delivered) = (self.committed.len(), delivered.len());
        assert!(
            waited.is_ok() && lost == 0 && committed == delivered,
            "committed {committed}, delivered {delivered}, lost {lost}"
        );
    }
}

impl Running {
    /// Waits for the alert that the relay needs an operator, and returns its text.
    async fn needs_operator(&self) -> String {
        let stopped = || {
            let reported = self.reported.0.lock().expect("no panic");
            let stopped = reported
                .iter()
                .find(|a| (a.kind, a.state) == (AlertKind::Stopped, AlertState::Firing));
            stopped.map(|alert| alert.text.clone())
        };
        until("it stops", TIMEOUT, async || Ok(stopped().is_some()))
            .await
            .expect("an alert");
        stopped().expect("an alert")
    }

    pub async fn stop(self) {
        self.stop.cancel();
        self.task.await.expect("no panic");
    }
}

pub async fn migrated(url: &str, schema: &str) -> PostgresStore {
    let store = connect(url, schema).await;
    store.migrate().await.expect("migrate");
    let declared = [destination(NAME, Start::Beginning)];
    store.declare(&declared).await.expect("declare");
    store
}

/// A server whose files can be copied; `None` where there are no binaries on this machine.
async fn server() -> Option<Server> {
    let binaries = Binaries::with_programs(&[]).expect("look for them")?;
    let server = Server::start_from(&binaries, ServerOptions::default()).await;
    Some(server.expect("a server"))
}

#[tokio::test]
async fn two_services_in_one_database_with_the_same_destination_share_a_log() {
    let database = TestDb::new().await;
    let mut stream = Stream::new();
    let mut relays = Vec::new();
    for schema in ["one", "two"] {
        let store = migrated(database.url(), schema).await;
        relays.push(stream.relay(&store));
        stream.commit(database.url(), schema, schema, 1_000).await;
    }
    stream.complete().await;
    assert_eq!(stream.delivered().await.len(), 2_000, "each once");
    for relay in relays {
        relay.stop().await;
    }
}

#[tokio::test]
async fn a_snapshot_restored_in_place_loses_nothing_once_it_is_adopted() {
    let Some(server) = server().await else { return };
    let name = server.create_database().await.expect("database");
    let url = server.url(&name);
    let store = migrated(&url, "outbox").await;
    let mut stream = Stream::new();
    let relay = stream.relay(&store);
    stream.commit(&url, "outbox", "before", 100).await;
    stream.complete().await;
    server.snapshot().await.expect("snapshot");
    stream.commit(&url, "outbox", "undone", 100).await;
    stream.complete().await;
    relay.stop().await;

    server.restore_snapshot().await.expect("restored");
    stream.commit(&url, "outbox", "after", 100).await;
    let relay = stream.relay(&store);
    let why = relay.needs_operator().await;
    assert!(why.contains("outbox adopt"), "{why}");
    assert_eq!(stream.delivered().await.len(), 200, "nothing of it");
    store.adopt().await.expect("adopt");
    stream.complete().await;
    relay.stop().await;
}

/// As `pg_restore --clean` does it, on a server that keeps running.
#[tokio::test]
async fn a_dump_restored_over_its_own_database_loses_nothing_once_it_is_adopted() {
    let clients = Binaries::with_programs(&["pg_dump", "psql"]).expect("look for them");
    let Some(binaries) = clients else { return };
    let server = Server::start_from(&binaries, ServerOptions::default()).await;
    let server = server.expect("a server");
    let name = server.create_database().await.expect("database");
    let url = server.url(&name);
    let store = migrated(&url, "outbox").await;
    let mut stream = Stream::new();
    let relay = stream.relay(&store);
    stream.commit(&url, "outbox", "before", 100).await;
    stream.complete().await;
    let dump = client(&binaries, "pg_dump", &["--dbname", &url]).await;
    stream.commit(&url, "outbox", "undone", 100).await;
    stream.complete().await;
    relay.stop().await;

    let clean = format!("drop schema outbox cascade;\n{dump}");
    restore(&binaries, &url, &clean).await;
    stream.commit(&url, "outbox", "after", 100).await;
    let relay = stream.relay(&store);
    let why = relay.needs_operator().await;
    assert!(why.contains("restored from a dump"), "{why}");
    store.adopt().await.expect("adopt");
    stream.complete().await;
    relay.stop().await;
}

#[tokio::test]
async fn a_clone_beside_the_original_publishes_nothing_and_takes_nothing_away() {
    let Some(server) = server().await else { return };
    let name = server.create_database().await.expect("database");
    let url = server.url(&name);
    let store = migrated(&url, "outbox").await;
    let mut stream = Stream::new();
    let original = stream.relay(&store);
    stream.commit(&url, "outbox", "before", 100).await;
    stream.complete().await;
    server.snapshot().await.expect("snapshot");
    let clone = server.clone_snapshot().await.expect("a clone");
    let clones_url = clone.url(&name);
    let clones_store = connect(&clones_url, "outbox").await;

    let copy = stream.relay(&clones_store);
    let why = copy.needs_operator().await;
    assert!(why.contains("has moved"), "{why}");
    // If the clone published, the bundled log would get the same seqs twice.
    let mut aside = Stream::new();
    aside.commit(&clones_url, "outbox", "clone", 200).await;
    stream.commit(&url, "outbox", "original", 200).await;
    stream.complete().await;
    copy.stop().await;

    clones_store.adopt().await.expect("adopt");
    stream.committed.append(&mut aside.committed);
    let copy = stream.relay(&clones_store);
    stream.commit(&url, "outbox", "original still", 100).await;
    stream.complete().await;
    copy.stop().await;
    original.stop().await;
}

#[tokio::test]
async fn standbys_promoted_in_turn_deliver_everything_without_an_operator() {
    let Some(primary) = server().await else {
        return;
    };
    let name = primary.create_database().await.expect("database");
    let switch = Switch::to(&primary.url(&name));
    let store = migrated(&switch.url(), "outbox").await;
    let mut stream = Stream::new();
    let relay = stream.relay(&store);
    stream.commit(&switch.url(), "outbox", "first", 100).await;
    stream.complete().await;
    let mut standbys = Vec::new();
    for _ in 0..2 {
        standbys.push(primary.standby().await.expect("a standby"));
    }
    primary.kill9().await.expect("killed");
    // Both are promoted to timeline 2, and allocate the same seqs.
    for (n, standby) in standbys.iter().enumerate() {
        standby.promote().await.expect("promoted");
        switch.turn(&standby.url(&name));
        stream
            .commit(&switch.url(), "outbox", &format!("standby {n}"), 100)
            .await;
        stream.complete().await;
        standby.kill9().await.expect("killed");
    }
    relay.stop().await;
}
