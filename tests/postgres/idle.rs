//! With a long poll interval, an idle store can be suspended, and a notification wakes the relay.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use outbox_broker_adapters::LogBroker;
use outbox_core::{Admin, Broker};
use outbox_log_broker::{Log, LogOptions};
use outbox_relay::{MaintenanceOptions, Relay, RelayOptions};
use outbox_tests::condition::until;
use outbox_tests::conformance::stage::{destination, messages};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::stage::Stage;

/// Seconds since anything ran on one of the relay's connections. Opening a connection counts as
/// activity.
const STILL: &str = "select coalesce(min(extract(epoch from clock_timestamp() - greatest(query_start, backend_start))), 0)::bigint \
     from pg_stat_activity where datname = current_database() and application_name = 'outbox'";

const CURSOR: &str = "select coalesce(max(cursor), 0) from outbox.progress";

/// The timeout for a wake-up, with a margin for a busy machine.
const AT_ONCE: Duration = Duration::from_secs(20);

struct Running {
    stop: CancellationToken,
    relay: JoinHandle<()>,
    _folder: TempDir,
}

impl Running {
    /// Starts a relay that polls every `poll_idle` while idle.
    async fn start(stage: &Stage, poll_idle: Duration) -> Self {
        let declared = stage.store.declare(&[destination("d", &["*"])]).await;
        declared.expect("declare");
        let folder = tempfile::tempdir().expect("a folder");
        let log = Log::open(LogOptions::new(folder.path())).expect("the log opens");
        let broker: Arc<dyn Broker> = Arc::new(LogBroker::new(log));
        let options = RelayOptions {
            poll_idle,
            // The relay sends three heartbeats in each TTL, so they are no more frequent than its
            // polls.
            lease_ttl: poll_idle * 4,
            // One last maintenance round follows a delivery.
            maintenance: Some(MaintenanceOptions {
                interval: Duration::from_secs(1),
                ..MaintenanceOptions::default()
            }),
            ..RelayOptions::default()
        };
        let brokers = BTreeMap::from([("d".to_owned(), broker)]);
        let relay = Relay::new(Arc::new(stage.store.clone()), brokers, options);
        let stop = CancellationToken::new();
        let run = relay.run(stop.clone());
        Self {
            stop,
            relay: tokio::spawn(async move { run.await.expect("a clean end") }),
            _folder: folder,
        }
    }

    async fn stop(self) {
        self.stop.cancel();
        self.relay.await.expect("no panic");
    }
}

async fn delivered(stage: &Stage, count: i64, time_limit: Duration) {
    let all = async || Ok(stage.number(CURSOR).await >= count);
    until("the message is delivered", time_limit, all)
        .await
        .expect("in time");
}

#[tokio::test]
async fn an_idle_minute_costs_no_statement_and_a_ring_is_heard_at_once() {
    let stage = Stage::new().await;
    stage.enqueue(messages("t", 1)).await;
    let relay = Running::start(&stage, Duration::from_secs(3_600)).await;
    delivered(&stage, 1, AT_ONCE).await;
    let still = async || Ok(stage.number(STILL).await >= 60);
    until(
        "a minute without a statement",
        Duration::from_secs(150),
        still,
    )
    .await
    .expect("it sleeps");

    stage.enqueue(messages("t", 1)).await;
    stage.run("select pg_notify('outbox_ring', 'outbox')").await;
    delivered(&stage, 2, AT_ONCE).await;
    relay.stop().await;
}

#[tokio::test]
async fn missed_notification_costs_at_most_one_idle_poll() {
    let poll_idle = Duration::from_secs(3);
    let stage = Stage::new().await;
    stage.enqueue(messages("t", 1)).await;
    let relay = Running::start(&stage, poll_idle).await;
    delivered(&stage, 1, AT_ONCE).await;
    let listens = "select count(*) from pg_stat_activity \
         where datname = current_database() and query ilike 'listen%'";
    let hears = async || Ok(stage.number(listens).await == 1);
    until("it listens", AT_ONCE, hears).await.expect("a bell");

    stage
        .run(
            "select pg_terminate_backend(pid) from pg_stat_activity
              where datname = current_database() and query ilike 'listen%' and pid <> pg_backend_pid()",
        )
        .await;
    stage.enqueue(messages("t", 1)).await;
    stage.run("select pg_notify('outbox_ring', 'outbox')").await;
    let began = Instant::now();
    delivered(&stage, 2, AT_ONCE).await;
    let took = began.elapsed();
    assert!(took < poll_idle + Duration::from_secs(2), "{took:?}");
    relay.stop().await;
}
