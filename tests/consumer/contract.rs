//! What the Rust consumer adds to the contract. `clients/conformance` tests the contract itself.

use std::sync::Arc;
use std::time::Duration;

use outbox_consumer::testing::{MemorySource, record};
use outbox_consumer::{Consumer, ConsumerError, DeadPolicy, HandlerError, HealthState};
use outbox_core::RetryPolicy;
use outbox_postgres::PostgresInbox;
use outbox_tests::condition::until;
use outbox_tests::postgres::TestDb;
use sqlx::postgres::PgPoolOptions;
use sqlx::{AssertSqlSafe, Executor, PgPool};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::applying_postgres::{INSERT, applied, fresh, key_of, run_to_the_end, text};
use crate::world::{TIMEOUT, check, filled, quick_retries};

/// Inserts each record, and then fails if `fails` returns true for its payload and attempt.
fn consumer(
    source: &MemorySource,
    pool: &PgPool,
    fails: fn(&str, u32) -> bool,
) -> Consumer<PostgresInbox> {
    Consumer::new(Arc::new(source.clone()), PostgresInbox::new(pool.clone()))
        .name("billing")
        .retry(quick_retries(Some(3)))
        .on("orders", move |record, mut tx| async move {
            let payload = text(&record.payload);
            let insert = sqlx::query(INSERT).bind(key_of(&record)).bind(&payload);
            insert.execute(&mut **tx).await?;
            match fails(&payload, tx.attempt()) {
                true => Err(HandlerError::transient("declined")),
                false => Ok(()),
            }
        })
}

fn source_of(payloads: &[&'static str]) -> MemorySource {
    let source = MemorySource::new();
    for payload in payloads {
        source.append(record("orders", "k", *payload));
    }
    source
}

async fn count(db: &TestDb, rows: &str) -> i64 {
    let query = sqlx::query_scalar(AssertSqlSafe(format!("select count(*) from {rows}")));
    query.fetch_one(db.pool()).await.expect("counted")
}

async fn run(db: &TestDb, sql: String) {
    db.pool().execute(AssertSqlSafe(sql)).await.expect("run");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pool_of_one_connection_serves_all_workers_and_retries() {
    let (db, source) = (fresh().await, filled(120, 10, 4));
    let pool = PgPoolOptions::new().max_connections(1);
    let pool = pool.connect(db.url()).await.expect("connected");
    let consumer = consumer(&source, &pool, |n, attempt| n == "3" && attempt < 3);
    let health = consumer.health();
    assert_eq!(health.state(), HealthState::Starting);
    run_to_the_end(consumer, &source, db.pool()).await;
    check(&applied(db.pool()).await, 120, "one connection");
    assert_eq!(health.state(), HealthState::Stopped);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_continue_while_handlers_without_a_transaction_exhaust_the_pool() {
    let (db, source) = (fresh().await, source_of(&["0"]));
    let pool = PgPoolOptions::new().max_connections(2);
    let pool = pool.connect(db.url()).await.expect("connected");
    let (taken, mut connections) = tokio::sync::mpsc::channel(2);
    let consumer = Consumer::new(Arc::new(source), PostgresInbox::new(pool.clone()))
        .name("billing")
        .report_interval(Duration::from_millis(50))
        .shutdown_timeout(Duration::ZERO)
        .on_without_transaction("orders", move |_, _| {
            let (pool, taken) = (pool.clone(), taken.clone());
            async move {
                loop {
                    taken.send(pool.acquire().await?).await.ok();
                }
            }
        });
    let stop = CancellationToken::new();
    let running = tokio::spawn(consumer.run(stop.clone()));
    let _connection = connections.recv().await;
    for _ in 0..2 {
        run(&db, "delete from outbox.inbox_consumer".to_owned()).await;
        let reported = async || Ok(count(&db, "outbox.inbox_consumer").await == 1);
        until("it reports", TIMEOUT, reported).await.expect("sent");
    }
    stop.cancel();
    running.await.expect("no panic").expect("clean");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn login_with_only_table_privileges_retries_in_memory() {
    let (db, source) = (fresh().await, source_of(&["bad", "drop", "0"]));
    let role = format!("billing_{}", Uuid::now_v7().simple());
    run(&db, format!("create role {role} login")).await;
    let options = (*db.pool().connect_options()).clone().username(&role);
    let pool = PgPool::connect_with(options).await.expect("connected");
    let start = || consumer(&source, &pool, |payload, _| payload == "bad");

    let denied = start().run(CancellationToken::new()).await;
    let error = denied.expect_err("it has no privilege").to_string();
    assert!(error.contains("grant outbox_writer"), "{error}");

    // The trigger's error looks like an outage, but the probe succeeds.
    let grants = format!(
        "grant usage on schema outbox to {role};
         grant select, insert on outbox.inbox, applied to {role};
         grant select, insert, update on outbox.inbox_dead to {role};
         create function refuse() returns trigger language plpgsql
             as $$ begin raise sqlstate '53400'; end $$;
         create trigger refuse before insert on applied for each row
             when (new.payload = 'drop') execute function refuse()"
    );
    run(&db, grants).await;
    let blocking = start().on_dead_block_key().run(CancellationToken::new());
    assert!(matches!(blocking.await, Err(ConsumerError::Access { .. })));
    run_to_the_end(start(), &source, db.pool()).await;
    check(&applied(db.pool()).await, 1, "in memory");
    assert_eq!(count(&db, "outbox.inbox_dead where attempts = 3").await, 2);
    assert_eq!(count(&db, "outbox.inbox_process").await, 0);

    // The guide's privileges for a database without an outbox.
    let grants = format!(
        "revoke all on outbox.inbox, outbox.inbox_dead from {role};
         grant execute on all functions in schema outbox to {role};
         grant select, insert, update, delete on outbox.inbox_consumer to {role}"
    );
    run(&db, grants).await;
    source.append(record("orders", "k", "bad"));
    run_to_the_end(start(), &source, db.pool()).await;
    assert_eq!(count(&db, "outbox.inbox_final").await, 1);

    pool.close().await;
    run(&db, format!("drop owned by {role}; drop role {role}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_policy_leaves_the_record_for_the_next_run() {
    let (db, source) = (fresh().await, source_of(&["0", "1", "2"]));
    let failing = consumer(&source, db.pool(), |payload, _| payload == "1");
    let stopped = failing.on_dead(DeadPolicy::Stop);
    let Err(ConsumerError::Stopped {
        offset, attempts, ..
    }) = stopped.run(CancellationToken::new()).await
    else {
        panic!("it stops");
    };
    assert_eq!((offset, attempts), (1, 3));
    assert_eq!(count(&db, "outbox.inbox_dead").await, 0);
    assert_eq!(count(&db, "outbox.inbox_deferred").await, 0);
    let repaired = consumer(&source, db.pool(), |_, _| false);
    run_to_the_end(repaired, &source, db.pool()).await;
    check(&applied(db.pool()).await, 3, "after the stop");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn max_age_counts_from_the_first_failure_of_a_deferred_record() {
    let (db, source) = (fresh().await, source_of(&["bad"]));
    let policy = RetryPolicy {
        max_age: Some(Duration::from_millis(200)),
        ..quick_retries(None)
    };
    let consumer = consumer(&source, db.pool(), |_, _| true).retry(policy);
    run_to_the_end(consumer, &source, db.pool()).await;
    assert_eq!(count(&db, "outbox.inbox_dead").await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deferred_record_with_a_corrupt_envelope_is_dead_lettered() {
    let (db, source) = (fresh().await, source_of(&["bad", "0"]));
    let defer = "select outbox.inbox_defer('billing', repeat('1', 96), 'orders', 0, 9, null, 'x',
        null, null, 'no JSON', 0, null, null, null, null, 3, 10, false)";
    run(&db, defer.to_owned()).await;
    let consumer = consumer(&source, db.pool(), |payload, _| payload == "bad");
    run_to_the_end(consumer, &source, db.pool()).await;
    let letters = "outbox.inbox_dead where error like '%envelope%' and payload = 'x'";
    assert_eq!(count(&db, letters).await, 1);
    check(&applied(db.pool()).await, 1, "the other key");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inbox_retention_prunes_only_old_rows_of_its_consumer() {
    let (db, source) = (fresh().await, MemorySource::new());
    let rows = "insert into outbox.inbox (consumer, message_id, accepted_at) values
        ('billing', gen_random_uuid(), '2001-01-01'), ('billing', gen_random_uuid(), now()),
        ('other', gen_random_uuid(), '2001-01-01')";
    run(&db, rows.to_owned()).await;
    let consumer = consumer(&source, db.pool(), |_, _| false);
    let consumer = consumer.inbox_retention(Duration::from_secs(86_400));
    let stop = CancellationToken::new();
    let running = tokio::spawn(consumer.run(stop.clone()));
    let old = "outbox.inbox where consumer = 'billing' and accepted_at < '2002-01-01'";
    let pruned = until(
        "it prunes",
        TIMEOUT,
        async || Ok(count(&db, old).await == 0),
    );
    pruned.await.expect("pruned");
    stop.cancel();
    running.await.expect("no panic").expect("clean");
    assert_eq!(count(&db, "outbox.inbox").await, 2);
}
