//! The store's connections: their limit, and how dead ones are distinguished from slow ones.

mod long_failover;

use std::time::Duration;

use outbox_core::{Admin, Message, PageLimit, Store, StoreError};
use outbox_postgres::{ConnectionSettings, Outbox, PostgresOptions, PostgresStore};
use outbox_tests::condition::until;
use outbox_tests::conformance::stage::{destination, lead, messages, read, through};
use sqlx::{Connection, PgConnection};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::stage::{Stage, connect};
use crate::switch::Switch;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Longer than the store lets both ends of a connection wait for each other.
const LONG_STATEMENT: Duration = Duration::from_secs(6);

const BACKENDS: &str = "select count(*) from pg_stat_activity \
     where datname = current_database() and application_name = 'outbox'";

const BLOCKED: &str = "select count(*) from pg_stat_activity \
     where datname = current_database() and wait_event_type = 'Lock'";

const LISTENERS: &str = "select count(*) from pg_stat_activity \
     where datname = current_database() and query ilike 'listen%'";

async fn becomes(stage: &Stage, count: &'static str, expected: i64) {
    let holds = async || Ok(stage.number(count).await == expected);
    until(count, TIMEOUT, holds).await.expect("in time");
}

#[tokio::test]
async fn thirty_blocked_sessions_use_at_most_ten_connections_and_heartbeats_pass() {
    let stage = Stage::new().await;
    let all: Vec<_> = (0..30)
        .map(|n| destination(&format!("d{n}"), &["*"]))
        .collect();
    stage.store.declare(&all).await.expect("declare");
    let mut sessions = Vec::new();
    for destination in &all {
        sessions.push(lead(&stage.store, &destination.name, "relay").await);
    }
    stage.enqueue(messages("t", 3)).await;
    let mut holder = stage.pool().begin().await.expect("begin");
    let lock = sqlx::raw_sql("lock table outbox.message").execute(&mut *holder);
    lock.await.expect("lock");
    let mut readers = JoinSet::new();
    for mut session in sessions {
        readers.spawn(async move {
            read(&mut *session, 3).await;
            session.settle(&through(3)).await.expect("settle");
        });
    }
    becomes(&stage, BLOCKED, 7).await;
    stage.store.beat("relay").await.expect("beat");
    assert!(stage.number(BACKENDS).await <= 10);
    holder.rollback().await.expect("unlock");
    assert_eq!(readers.join_all().await.len(), 30);
}

#[tokio::test]
async fn the_smallest_connection_limit_works_and_a_smaller_one_is_rejected() {
    let stage = Stage::new().await;
    let limited = async |connections_max| {
        let options = PostgresOptions {
            url: stage.database.url().to_owned(),
            ..PostgresOptions::default()
        };
        let mut settings = ConnectionSettings::default();
        settings.connections_max = connections_max;
        PostgresStore::connect_with(options, settings).await
    };
    let error = limited(3).await.expect_err("too few").to_string();
    assert!(error.contains("the minimum is 4"), "{error}");

    let store = limited(4).await.expect("connect");
    let declared = [destination("d", &["*"])];
    store.declare(&declared).await.expect("declare");
    let mut session = lead(&store, "d", "relay").await;
    stage.enqueue(messages("t", 1)).await;
    read(&mut *session, 1).await;
    assert_eq!(store.status().await.expect("status").last_seq, 1);
    assert!(!store.doctor().await.expect("doctor").is_empty());
}

#[tokio::test]
async fn an_abandoned_statement_that_waits_for_a_lock_is_cancelled() {
    let stage = Stage::new().await;
    stage.store.beat("blocked").await.expect("beat");
    let mut holder = stage.pool().begin().await.expect("begin");
    let lock = sqlx::raw_sql("select from outbox.relay for update").execute(&mut *holder);
    lock.await.expect("lock");
    tokio::select! {
        beat = stage.store.beat("blocked") => panic!("the row is locked: {beat:?}"),
        () = becomes(&stage, BLOCKED, 1) => {}
    }
    let beat = timeout(TIMEOUT, stage.store.beat("free")).await;
    beat.expect("the connection is free").expect("beat");
    assert_eq!(stage.number(BLOCKED).await, 0);
}

#[tokio::test]
async fn silent_connections_are_replaced_and_their_backends_terminated() {
    let stage = Stage::new().await;
    drop(stage.lead_all("d").await);
    let switch = Switch::to(stage.database.url());
    let named = stage.database.login("outbox_relay").await.expect("login");
    let (login, _) = named.rsplit_once('@').expect("a login");
    let through = switch.url();
    let (_, address) = through.rsplit_once('@').expect("an address");
    let store = connect(&format!("{login}@{address}"), "outbox").await;
    let mut session = lead(&store, "d", "second").await;
    stage
        .run(
            "create table public.silenced as select pid from pg_stat_activity
              where datname = current_database() and usename <> current_user",
        )
        .await;
    let left = "select count(*) from public.silenced join pg_stat_activity using (pid)";
    assert!(stage.number(left).await >= 2);
    switch.silence();

    let beat = timeout(TIMEOUT, store.beat("second")).await;
    beat.expect("in time").expect("a new connection");
    stage.enqueue(messages("t", 1)).await;
    read(&mut *session, 1).await;
    becomes(&stage, left, 0).await;
}

#[tokio::test]
async fn a_long_statement_is_not_taken_for_a_dead_server() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.enqueue(messages("t", 1)).await;
    let mut holder = stage.pool().begin().await.expect("begin");
    let lock = sqlx::raw_sql("lock table outbox.message").execute(&mut *holder);
    lock.await.expect("lock");
    let unlock = async {
        becomes(&stage, BLOCKED, 1).await;
        sleep(LONG_STATEMENT).await;
        holder.rollback().await.expect("unlock");
    };
    let (page, ()) = tokio::join!(session.page(PageLimit::default()), unlock);
    assert_eq!(page.expect("page").messages.len(), 1);
}

#[tokio::test]
async fn a_large_page_on_a_slow_link_is_not_taken_for_a_dead_server() {
    const RATE: u64 = 100_000;
    let stage = Stage::new().await;
    drop(stage.lead_all("d").await);
    let switch = Switch::to(stage.database.url());
    let store = connect(&switch.url(), "outbox").await;
    let mut session = lead(&store, "d", "second").await;
    let bytes = (RATE * LONG_STATEMENT.as_secs()) as usize;
    let large = Message::bytes("t", vec![7; bytes]);
    stage.enqueue(vec![large]).await;
    switch.throttle(RATE);
    let page = session.page(PageLimit::default()).await.expect("page");
    assert_eq!(page.messages[0].payload.len(), bytes);
}

#[tokio::test]
async fn a_listener_whose_connection_is_terminated_listens_again() {
    let stage = Stage::new().await;
    let rung = async || timeout(TIMEOUT, stage.store.rung()).await.expect("in time");
    rung().await.expect("listen");
    stage
        .run(
            "select pg_terminate_backend(pid, 10000) from pg_stat_activity
              where datname = current_database() and query ilike 'listen%'",
        )
        .await;
    rung().await.expect("a notification may have been missed");
    assert_eq!(stage.number(LISTENERS).await, 1);
    stage.store.ring().await.expect("ring");
    rung().await.expect("a notification");
}

#[tokio::test]
async fn a_session_fails_on_a_new_connection_if_its_row_is_gone() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    // What a crash of one backend does: the postmaster keeps its start time.
    stage
        .run(
            "truncate outbox.session;
             select pg_terminate_backend(pid, 10000) from pg_stat_activity
              where datname = current_database() and application_name = 'outbox'",
        )
        .await;
    stage.store.status().await.expect("a new connection");
    let error = session.poll().await.expect_err("no row");
    assert!(matches!(error, StoreError::Outage(_)), "{error}");
    assert!(error.to_string().contains("another"), "{error}");
}

#[tokio::test]
async fn enqueue_keeps_its_statement_prepared_on_a_direct_connection() {
    let stage = Stage::new().await;
    let connection = PgConnection::connect(stage.database.url()).await;
    let mut connection = connection.expect("connect");
    let mut tx = connection.begin().await.expect("begin");
    let message = messages("t", 1).remove(0);
    let enqueued = Outbox::default().enqueue(&mut tx, message).await;
    enqueued.expect("enqueue");
    let kept = "select from pg_prepared_statements where statement like 'insert%outgoing%'";
    let kept = sqlx::raw_sql(kept).fetch_all(&mut *tx).await;
    assert_eq!(kept.expect("read").len(), 1);
}
