//! The SQL contract from Python and Node.

use outbox_tests::postgres::TestDb;
use serde::Deserialize;
use sqlx::Row;
use tokio::process::Command;
use uuid::Uuid;

use crate::child::script;
use crate::languages::{node, python};
use crate::order_flow::{start_consumer, start_service, wait_until_booked};

/// What the scripts print.
#[derive(Deserialize)]
struct Printed {
    committed: Uuid,
    rolled_back: Uuid,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_enqueues_in_its_own_transaction() {
    enqueued_by(python("enqueue.py").await, "python", 1200).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_enqueues_in_its_own_transaction() {
    enqueued_by(node("enqueue.mjs").await, "node", 3400).await;
}

/// Runs the script; checks its rows, its messages, and that the committed one is applied once.
async fn enqueued_by(mut command: Command, customer: &str, cents: i64) {
    let (db, billing) = (TestDb::new().await, TestDb::new().await);
    // It makes the tables.
    let (service, _) = start_service(&db).await;
    command.env("DATABASE_URL", db.url());
    let printed = script(command, "run the example").await;
    let printed: Printed = serde_json::from_str(&printed).expect("two ids");

    let messages = sqlx::query(
        "select id, topic, key, convert_from(payload, 'UTF8')::jsonb
                                from outbox.message",
    );
    let messages = messages.fetch_all(db.pool()).await.expect("read");
    let [message] = &messages[..] else {
        panic!("one message, there are {}", messages.len())
    };
    assert_eq!(message.get::<Uuid, _>(0), printed.committed);
    assert_ne!(printed.committed, printed.rolled_back);
    assert_eq!(message.get::<String, _>(1), "orders");
    assert_eq!(message.get::<String, _>(2), customer);
    let body: serde_json::Value = message.get(3);
    assert_eq!(body["amount_cents"], cents);
    let orders = sqlx::query("select count(*) from orders")
        .fetch_one(db.pool())
        .await;
    assert_eq!(orders.expect("read").get::<i64, _>(0), 1);

    let log = tempfile::tempdir().expect("a folder");
    let consumer = start_consumer(&db, &billing, &log).await;
    wait_until_booked(&db, &billing).await;
    consumer.stop().await;
    service.stop().await;
}
