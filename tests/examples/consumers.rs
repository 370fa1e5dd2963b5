//! The consumer without a package applies each record once, despite kills and duplicates.

use std::process::Stdio;
use std::time::Duration;

use outbox_broker::{Broker, BrokerOptions};
use outbox_broker_kit::testing::{batch, pending};
use outbox_core::{Admin, Outcome, Pending};
use outbox_log_broker::LogOptions;
use outbox_postgres::{PostgresOptions, PostgresStore};
use outbox_tests::condition::until;
use outbox_tests::postgres::TestDb;
use rustix::process::{Pid, Signal, kill_process};
use sqlx::{AssertSqlSafe, Row};
use tokio::process::Child;
use tokio::time::timeout;
use uuid::Uuid;

use crate::child::sources;
use crate::languages::python;

const ORDERS: i64 = 200;

/// A broker holds a killed member's partitions for its session timeout.
const PATIENCE: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_applies_each_order_once() {
    let mut consumer = python("consume.py").await;
    let (db, folder) = (TestDb::new().await, tempfile::tempdir().expect("a folder"));
    let options = PostgresOptions {
        url: db.url().to_owned(),
        ..PostgresOptions::default()
    };
    let store = PostgresStore::connect(options).await.expect("connected");
    store.migrate().await.expect("migrated");
    let log = LogOptions::new(folder.path().join("log"));
    let broker = Broker::start(BrokerOptions::new(log, ([127, 0, 0, 1], 0).into())).await;
    let broker = broker.expect("the broker starts");
    let url = format!("log://{}", broker.local_addr());
    publish(&url, orders()).await;
    let role = format!("billing_{}", Uuid::now_v7().simple());
    let rights = std::fs::read_to_string(sources().join("consumer.sql")).expect("the file");
    let rights = sqlx::raw_sql(AssertSqlSafe(rights.replace("billing", &role)));
    rights.execute(db.pool()).await.expect("granted");
    consumer
        .env("DATABASE_URL", db.url_as(&role))
        .env("BROKER", broker.local_addr().to_string())
        .stdin(Stdio::null())
        .kill_on_drop(true);

    let count = async |query: &'static str| {
        let count = sqlx::query(query).fetch_one(db.pool()).await;
        count.expect("counted").get::<i64, _>(0)
    };
    let mut first = consumer.spawn().expect("it starts");
    let some = async || Ok(count("select count(*) from outbox.inbox").await > 20);
    until("some orders are applied", PATIENCE, some)
        .await
        .expect("in time");
    first.kill().await.expect("killed");

    // The first may have applied every order. This record shows that the second is running.
    publish(&url, vec![not_an_order()]).await;
    let second = consumer.spawn().expect("it starts again");
    let all = async || {
        let dead = count("select count(*) from outbox.inbox_dead").await;
        Ok(dead == 1
            && count("select coalesce(sum(orders), 0)::bigint from account").await == ORDERS)
    };
    until("every order is applied", PATIENCE, all)
        .await
        .expect("in time");
    end(second).await;
    let cents = count("select sum(total_cents)::bigint from account").await;
    assert_eq!(cents, ORDERS * (ORDERS + 1) / 2);
    let letter =
        "select message_id, key, payload, content_type, headers ->> 'trace' from outbox.inbox_dead";
    let letter = sqlx::query(letter).fetch_one(db.pool()).await.expect("one");
    assert_eq!(letter.get::<Uuid, _>(0), Uuid::from_u128(1));
    assert_eq!(letter.get::<Vec<u8>, _>(1), b"ann");
    assert_eq!(letter.get::<Vec<u8>, _>(2), b"no\0order");
    assert_eq!(letter.get::<String, _>(3), "text/plain");
    assert_eq!(letter.get::<String, _>(4), "t-1");
    broker.stop().await;
}

fn placed() -> (String, String) {
    ("ce_type".to_owned(), "order.placed".to_owned())
}

/// Every order twice, as after a resend.
fn orders() -> Vec<Pending> {
    let order = |seq: i64, cents: i64| Pending {
        id: Uuid::from_u128(cents as u128 + 1),
        payload: format!(
            "{{\"customer\":\"c{}\",\"amount_cents\":{cents}}}",
            cents % 7
        )
        .into(),
        content_type: "application/json".into(),
        headers: Some(outbox_core::Headers::from([placed()]).into()),
        ..pending(seq, "orders", Some("ann"))
    };
    let first = (1..=ORDERS).map(|n| order(n, n));
    let resent = (1..=ORDERS).map(|n| order(ORDERS + n, n));
    first.chain(resent).collect()
}

fn not_an_order() -> Pending {
    let trace = ("trace".to_owned(), "t-1".to_owned());
    Pending {
        id: Uuid::from_u128(1),
        // Errors cite it, and PostgreSQL's text holds no NUL.
        payload: "no\0order".into(),
        headers: Some(outbox_core::Headers::from([trace, placed()]).into()),
        ..pending(2 * ORDERS + 1, "orders", Some("ann"))
    }
}

async fn publish(broker: &str, messages: Vec<Pending>) {
    let broker = outbox_broker_adapters::connect(broker)
        .await
        .expect("it is there");
    let outcomes = broker.publish(&batch("orders", 1, messages)).await.outcomes;
    assert!(
        outcomes
            .iter()
            .all(|outcome| matches!(outcome, Outcome::Sent { .. }))
    );
}

/// SIGTERM: it ends by itself, soon, and not for an error.
async fn end(mut consumer: Child) {
    let id = consumer.id().expect("it runs").cast_signed();
    kill_process(Pid::from_raw(id).expect("a process id"), Signal::TERM).expect("signalled");
    let ended = timeout(PATIENCE, consumer.wait())
        .await
        .expect("it ends soon");
    assert_eq!(ended.expect("waited for").code(), Some(0));
}
