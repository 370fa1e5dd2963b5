//! A destination that gets another name after its relay died between storing and settling.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use outbox_broker_adapters::LogBroker;
use outbox_core::{
    Admin, Answer, Batch, Broker, Capabilities, CheckError, Message, Operate, Start,
};
use outbox_log_broker::{Log, LogOptions, TopicOptions};
use outbox_relay::{Relay, RelayOptions};
use outbox_sqlite::{Outbox, SqliteStore};
use outbox_tests::condition::until;
use outbox_tests::destination;
use outbox_tests::node::LEASE_TTL;
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const PATIENCE: Duration = Duration::from_secs(60);
const TOPIC: &str = "renamed.done";
const MESSAGES: i64 = 50;

/// Stores each batch, and never acknowledges it.
struct Silent {
    log: LogBroker,
    stored: Notify,
}

#[async_trait]
impl Broker for Silent {
    fn capabilities(&self) -> Capabilities {
        self.log.capabilities()
    }

    async fn check(&self) -> Result<(), CheckError> {
        self.log.check().await
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        self.log.publish(batch).await;
        self.stored.notify_one();
        std::future::pending().await
    }
}

fn relay(store: &Arc<SqliteStore>, destination: &str, broker: Arc<dyn Broker>) -> Relay {
    let options = RelayOptions {
        lease_ttl: LEASE_TTL,
        http: None,
        ..RelayOptions::default()
    };
    let brokers = BTreeMap::from([(destination.to_owned(), broker)]);
    Relay::new(store.clone(), brokers, options)
}

fn stored(log: &Log) -> i64 {
    let partitions = 0..TopicOptions::default().partitions;
    let end = |partition| log.offsets(TOPIC, partition).expect("held").1;
    partitions.map(end).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_stored_and_not_settled_is_stored_once_also_under_a_new_name() -> anyhow::Result<()>
{
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("outbox.db");
    let store = Arc::new(SqliteStore::open(&file).await?);
    store.migrate().await?;
    store
        .declare(&[destination("old", Start::Beginning)])
        .await?;
    let pool = outbox_sqlite::pool(&file).await?;
    let mut tx = pool.begin_with("BEGIN IMMEDIATE").await?;
    for n in 0..MESSAGES {
        let message = Message::bytes(TOPIC, n.to_string()).key("k");
        Outbox::default().enqueue(&mut tx, message).await?;
    }
    tx.commit().await?;
    let log = Log::open(LogOptions::new(dir.path().join("log")))?;
    let silent = Arc::new(Silent {
        log: LogBroker::new(log.clone()),
        stored: Notify::new(),
    });
    let dying = relay(&store, "old", silent.clone());
    let dying = tokio::spawn(dying.run(CancellationToken::new()));
    timeout(PATIENCE, silent.stored.notified()).await?;
    dying.abort();
    assert!(dying.await.is_err_and(|error| error.is_cancelled()));
    assert_eq!(stored(&log), MESSAGES);

    // Ages the heartbeat, so that the relay counts as dead.
    sqlx::query("update outbox_relay set beat_at = 0")
        .execute(&pool)
        .await?;
    store.rename("old", "new").await?;
    let stop = CancellationToken::new();
    let heir = relay(&store, "new", Arc::new(LogBroker::new(log.clone())));
    let heir = tokio::spawn(heir.run(stop.clone()));
    until("all is settled", PATIENCE, async || {
        let cursor = "select cursor from outbox_progress where destination = 'new'";
        let cursor: i64 = sqlx::query_scalar(cursor).fetch_one(&pool).await?;
        Ok(cursor >= MESSAGES)
    })
    .await?;
    stop.cancel();
    heir.await??;
    assert_eq!(stored(&log), MESSAGES, "nothing is stored twice");
    Ok(())
}
