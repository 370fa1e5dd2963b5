//! A consumer on MariaDB, in a database without an outbox.

use std::sync::Arc;
use std::time::Duration;

use outbox_consumer::testing::{MemorySource, record};
use outbox_consumer::{Consumer, HandlerError};
use outbox_mysql::MySqlInbox;
use outbox_tests::condition::until;
use outbox_tests::mysql::{Flavor, TestDb};
use sqlx::mysql::MySqlPoolOptions;
use tokio_util::sync::CancellationToken;

use crate::world::{TIMEOUT, quick_retries};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inbox_alone_defers_and_prunes_and_accepts_a_later_outbox() {
    let db = TestDb::new(Flavor::MariaDb).await;
    let pool = MySqlPoolOptions::new().max_connections(1);
    let inbox = MySqlInbox::new(pool.connect(&db.url()).await.expect("connected"));
    inbox.migrate().await.expect("migrated");
    let old = "insert into outbox_inbox (consumer, message_id, accepted_at)
        values ('billing', repeat('a', 16), '2001-01-01')";
    db.run(old).await;
    let source = MemorySource::new();
    for payload in ["bad", "good"] {
        source.append(record("orders", "k", payload));
    }
    let consumer = Consumer::new(Arc::new(source), inbox)
        .name("billing")
        .retry(quick_retries(Some(2)))
        .inbox_retention(Duration::from_secs(86_400))
        .on("orders", |record, _tx| async move {
            match record.payload == "bad" {
                true => Err(HandlerError::transient("declined")),
                false => Ok(()),
            }
        });
    let stop = CancellationToken::new();
    let running = tokio::spawn(consumer.run(stop.clone()));
    let only_new = "select count(*) from (select min(accepted_at) as oldest from outbox_inbox) i
        where oldest > '2002-01-01'";
    let is_done = async || Ok(db.number(only_new).await == 1);
    until("it applies and prunes", TIMEOUT, is_done)
        .await
        .expect("done");
    stop.cancel();
    running.await.expect("no panic").expect("clean");
    // Only the contract's procedures write this table.
    assert_eq!(
        db.number("select count(*) from outbox_inbox_final").await,
        1
    );
    db.migrated().await;
}
