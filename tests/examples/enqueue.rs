//! The SQL contract from Python.

use outbox_tests::postgres::TestDb;
use serde::Deserialize;
use sqlx::Row;
use uuid::Uuid;

use crate::child::script;
use crate::languages::python;

/// What the scripts print.
#[derive(Deserialize)]
struct Printed {
    committed: Uuid,
    rolled_back: Uuid,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_enqueues_in_its_own_transaction() {
    let (db, mut command) = (TestDb::new().await, python("enqueue.py").await);
    let orders = "create table orders (id serial, customer text, amount_cents int)";
    for script in [include_str!("../../clients/schema.sql"), orders] {
        sqlx::raw_sql(script)
            .execute(db.pool())
            .await
            .expect("created");
    }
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
    assert_eq!(message.get::<String, _>(2), "python");
    let body: serde_json::Value = message.get(3);
    assert_eq!(body["amount_cents"], 1200);
    let orders = sqlx::query("select count(*) from orders")
        .fetch_one(db.pool())
        .await;
    assert_eq!(orders.expect("read").get::<i64, _>(0), 1);
}
