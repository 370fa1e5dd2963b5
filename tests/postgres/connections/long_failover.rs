//! Failovers and outages of servers that each test starts for itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outbox_broker_adapters::LogBroker;
use outbox_core::{Admin, Broker, Inbox, InboxError, Store};
use outbox_log_broker::{Log, LogOptions};
use outbox_postgres::{PostgresInbox, PostgresStore};
use outbox_relay::{Relay, RelayOptions};
use outbox_tests::condition::until;
use outbox_tests::conformance::stage::destination;
use outbox_tests::postgres::{Server, ServerOptions};
use sqlx::{AssertSqlSafe, Executor, PgPool, Row};
use tempfile::TempDir;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use super::{BACKENDS, LISTENERS};
use crate::stage::connect;
use crate::switch::Switch;

const DATABASE: &str = "postgres";

/// Below the 60 s after which the relay abandons a call, which would also resume delivery.
const TIMEOUT: Duration = Duration::from_secs(45);

const CURSOR: &str = "select coalesce(max(cursor), 0) from outbox.progress";

async fn run(server: &Server, sql: &str) {
    let mut connection = server.connect(DATABASE).await.expect("connect");
    let done = connection.execute(AssertSqlSafe(sql.to_owned())).await;
    done.expect(sql);
}

async fn number(server: &Server, sql: &'static str) -> i64 {
    let mut connection = server.connect(DATABASE).await.expect("connect");
    connection.fetch_one(sql).await.expect(sql).get(0)
}

async fn becomes(server: &Server, sql: &'static str, holds: impl Fn(i64) -> bool) {
    let holds = async || Ok(holds(number(server, sql).await));
    until(sql, TIMEOUT, holds).await.expect("in time");
}

/// Enqueues a message on `server` and waits until a relay has settled it there.
async fn delivers(server: &Server) {
    run(server, "select outbox.enqueue('t', '1')").await;
    let seq = number(server, "select max(seq) from outbox.message").await;
    becomes(server, CURSOR, |cursor| cursor >= seq).await;
}

/// A primary and its standby behind one address.
struct Cluster {
    old: Server,
    new: Server,
    switch: Switch,
    store: PostgresStore,
}

impl Cluster {
    async fn start() -> Self {
        let old = Server::start(ServerOptions::default()).await;
        let old = old.expect("a server");
        let switch = Switch::to(&old.url(DATABASE));
        let store = connect(&switch.url(), "outbox").await;
        store.migrate().await.expect("migrate");
        let declared = [destination("d", &["*"])];
        store.declare(&declared).await.expect("declare");
        let new = old.standby().await.expect("a standby");
        Self {
            old,
            new,
            switch,
            store,
        }
    }

    /// Starts a relay and waits until the standby has replayed its first delivery.
    async fn relay(&self, poll_idle: Duration) -> (DropGuard, TempDir) {
        let directory = tempfile::tempdir().expect("a directory");
        let log = Log::open(LogOptions::new(directory.path())).expect("the log opens");
        let broker: Arc<dyn Broker> = Arc::new(LogBroker::new(log));
        let brokers = BTreeMap::from([("d".to_owned(), broker)]);
        let options = RelayOptions {
            poll_idle,
            ..RelayOptions::default()
        };
        let stop = CancellationToken::new();
        let relay = Relay::new(Arc::new(self.store.clone()), brokers, options);
        tokio::spawn(relay.run(stop.clone()));
        delivers(&self.old).await;
        becomes(&self.new, CURSOR, |cursor| cursor > 0).await;
        (stop.drop_guard(), directory)
    }

    async fn fail_over(&self) {
        self.new.promote().await.expect("promote");
        self.switch.turn(&self.new.url(DATABASE));
    }
}

#[tokio::test]
async fn every_connection_follows_the_name_while_the_old_primary_stays_writable() {
    let cluster = Cluster::start().await;
    let _relay = cluster.relay(Duration::from_secs(2)).await;
    becomes(&cluster.old, LISTENERS, |count| count == 1).await;
    cluster.fail_over().await;
    delivers(&cluster.new).await;
    becomes(&cluster.new, LISTENERS, |count| count == 1).await;
    becomes(&cluster.old, BACKENDS, |count| count == 0).await;
}

#[tokio::test]
async fn delivery_resumes_when_the_old_primary_goes_silent() {
    let cluster = Cluster::start().await;
    let _relay = cluster.relay(RelayOptions::default().poll_idle).await;
    cluster.switch.silence();
    cluster.fail_over().await;
    delivers(&cluster.new).await;
}

#[tokio::test]
async fn delivery_resumes_when_the_old_primary_becomes_read_only_before_the_name_moves() {
    let cluster = Cluster::start().await;
    let _relay = cluster.relay(RelayOptions::default().poll_idle).await;
    let fence = "alter system set default_transaction_read_only = on";
    run(&cluster.old, fence).await;
    run(&cluster.old, "select pg_reload_conf()").await;
    let fenced = async || {
        let Err(error) = cluster.store.beat("onlooker").await else {
            return Ok(false);
        };
        assert_eq!(error.class(), outbox_core::Class::Outage, "{error}");
        Ok(error.to_string().contains("read-only"))
    };
    let fenced = until("a heartbeat fails", TIMEOUT, fenced).await;
    fenced.expect("in time");
    cluster.fail_over().await;
    delivers(&cluster.new).await;
    becomes(&cluster.old, BACKENDS, |count| count == 0).await;
}

#[tokio::test]
async fn store_and_inbox_leave_a_standby_once_the_name_leads_to_the_primary() {
    let cluster = Cluster::start().await;
    let (standby, primary) = (&cluster.new, &cluster.old);
    let switch = Switch::to(&standby.url(DATABASE));
    let store = connect(&switch.url(), "outbox").await;
    let inbox = PostgresInbox::new(PgPool::connect(&switch.url()).await.expect("connect"));
    let accept = async || {
        let mut tx = inbox.begin().await?;
        inbox.accept(&mut tx, "billing", Uuid::now_v7()).await?;
        inbox.commit(tx).await
    };
    assert!(matches!(accept().await, Err(InboxError::Outage(_))));
    let declared = [destination("e", &["*"])];
    store.declare(&declared).await.expect_err("read-only");

    switch.turn(&primary.url(DATABASE));
    let both = async || Ok(accept().await.is_ok() && store.declare(&declared).await.is_ok());
    let written = until("both write", TIMEOUT, both).await;
    written.expect("in time");
}

#[tokio::test]
async fn heartbeats_that_wait_for_a_synchronous_standby_leave_no_backends_behind() {
    let server = Server::start(ServerOptions::default()).await;
    let server = server.expect("a server");
    let store = connect(&server.url(DATABASE), "outbox").await;
    store.migrate().await.expect("migrate");
    // As when a publication names the table. An unlogged heartbeat waits for no standby.
    run(&server, "alter table outbox.relay set logged").await;
    let beat = async || timeout(Duration::from_millis(300), store.beat("relay")).await;
    run(
        &server,
        "alter system set synchronous_standby_names = 'gone'",
    )
    .await;
    run(&server, "select pg_reload_conf()").await;
    let waiting = "select count(*) from pg_stat_activity where wait_event = 'SyncRep'";
    let hangs = async || Ok(beat().await.is_err() && number(&server, waiting).await > 0);
    let hangs = until("a heartbeat hangs", TIMEOUT, hangs).await;
    hangs.expect("in time");
    for _ in 0..20 {
        beat().await.expect_err("no standby confirms it");
    }
    assert_eq!(number(&server, waiting).await, 1);

    run(&server, "alter system reset synchronous_standby_names").await;
    run(&server, "select pg_reload_conf()").await;
    let beat = timeout(TIMEOUT, store.beat("relay")).await;
    beat.expect("in time").expect("beat");
}
