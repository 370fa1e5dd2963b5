//! Crash, promotion, copy, and everything else after which seqs are used again.

use std::collections::HashSet;

use outbox_core::{Inbox, Message, PageLimit, Pending, Seq, Settlement, Store, StoreError};
use outbox_postgres::{Outbox, PostgresInbox, PostgresOptions, PostgresStore};
use outbox_tests::conformance::stage::{claim, destination, lead, messages, read, through};
use outbox_tests::postgres::{Server, ServerOptions, TestDb};
use sqlx::PgPool;
use uuid::Uuid;

use crate::stage::{Stage, connect};

/// Starts a private server that flushes its WAL only when forced to.
async fn asynchronous_server() -> Server {
    let settings = ["fsync=on", "synchronous_commit=off", "wal_writer_delay=10s"];
    let settings = settings.map(str::to_owned).to_vec();
    Server::start(ServerOptions { settings })
        .await
        .expect("server")
}

pub async fn enqueue(pool: &PgPool, messages: Vec<Message>) {
    let mut tx = pool.begin().await.expect("begin");
    Outbox::default()
        .enqueue_all(&mut tx, messages)
        .await
        .expect("enqueue");
    tx.commit().await.expect("commit");
}

async fn seqs_stored(pool: &PgPool) -> Vec<Seq> {
    let all = "select seq from outbox.message order by seq";
    sqlx::query_scalar(all).fetch_all(pool).await.expect("seqs")
}

fn seqs(messages: &[Pending]) -> Vec<Seq> {
    messages.iter().map(|m| m.seq).collect()
}

pub async fn migrated(url: &str) -> PostgresStore {
    let store = connect(url, "outbox").await;
    outbox_core::Admin::migrate(&store).await.expect("migrate");
    let declared = [destination("d", &["*"])];
    outbox_core::Admin::declare(&store, &declared)
        .await
        .expect("declare");
    store
}

#[tokio::test]
async fn upgraded_store_keeps_its_publisher_name_until_it_is_adopted() {
    let database = TestDb::new().await;
    let store = migrated(database.url()).await;
    // What release 3d6b46d stored with every progress row.
    let old_name = "update outbox.progress_0 set incarnation = 'pg-' \
        || (select system_identifier from pg_control_system()) || '-1-' \
        || (select oid from pg_database where datname = current_database()) returning incarnation";
    let name = sqlx::query_scalar(old_name)
        .fetch_one(database.pool())
        .await;
    let name: String = name.expect("a progress row");
    for _ in 0..2 {
        assert_eq!(lead(&store, "d", "relay").await.opened().incarnation, name);
    }
    outbox_core::Admin::adopt(&store).await.expect("adopt");
    let adopted = lead(&store, "d", "relay").await;
    Uuid::parse_str(&adopted.opened().incarnation).expect("a random history");
}

#[tokio::test]
async fn upgraded_copy_of_a_store_publishes_nothing_until_it_is_adopted() {
    let database = TestDb::new().await;
    let store = migrated(database.url()).await;
    let elsewhere = sqlx::query("update outbox.progress_0 set incarnation = 'pg-7-1-16384'");
    elsewhere.execute(database.pool()).await.expect("update");
    let adoption = outbox_core::Admin::adoption(&store).await;
    let problem = adoption.expect("adoption").problem.expect("a copy");
    assert!(problem.contains("pg-7-1-16384"), "{problem}");
    outbox_core::Admin::adopt(&store).await.expect("adopt");
    lead(&store, "d", "relay").await;
}

#[tokio::test]
async fn what_a_crash_takes_back_was_never_handed_out_and_its_seqs_come_again() {
    let server = asynchronous_server().await;
    let database = TestDb::on(&server).await.expect("database");
    let store = migrated(database.url()).await;
    let pool = database.pool();
    let mut session = lead(&store, "d", "first").await;
    let mut handed_out = Vec::new();
    for _ in 0..10 {
        enqueue(pool, messages("t", 10)).await;
        handed_out.extend(read(&mut *session, 10).await);
    }
    session.settle(&through(50)).await.expect("settle");
    // These are visible, but not on disk.
    enqueue(pool, messages("t", 40)).await;
    server.kill9().await.expect("kill");
    server.restart().await.expect("restart");

    let survived = seqs_stored(pool).await;
    let lost: Vec<Seq> = seqs(&handed_out)
        .into_iter()
        .filter(|s| !survived.contains(s))
        .collect();
    assert_eq!(
        lost,
        Vec::<Seq>::new(),
        "handed out, then taken back by the crash"
    );
    assert!(
        survived.len() < 140,
        "the crash took nothing back: nothing was put to the test"
    );
    let broken = session
        .page(PageLimit::default())
        .await
        .expect_err("the connection is gone");
    assert!(matches!(broken, StoreError::Outage(_)), "{broken}");

    let mut again = lead(&store, "d", "second").await;
    let cursor = again.opened().cursor;
    assert_eq!(
        cursor, 50,
        "what was settled stands, though nobody else waits for the disk"
    );
    enqueue(pool, messages("again", 50)).await;
    let expected: Vec<Seq> = seqs_stored(pool)
        .await
        .into_iter()
        .filter(|&seq| seq > cursor)
        .collect();
    let read = read(&mut *again, expected.len()).await;
    assert_eq!(
        seqs(&read).into_iter().collect::<HashSet<_>>(),
        expected.into_iter().collect()
    );
}

/// Applies a message with the method that `way` names.
async fn apply(pool: &PgPool, way: &str) {
    let inbox = PostgresInbox::new(pool.clone());
    let mut tx = inbox.begin().await.expect("begin");
    let id = Uuid::now_v7();
    let accepted = match way {
        "accept in SQL" => {
            let accept = sqlx::query_scalar("select outbox.accept('billing', $1)").bind(id);
            accept.fetch_one(&mut *tx).await.expect("accept")
        }
        _ => inbox.accept(&mut tx, "billing", id).await.expect("accept"),
    };
    assert!(accepted, "{way}");
    let effect = sqlx::query("insert into effect values ($1)").bind(way);
    effect.execute(&mut *tx).await.expect("apply");
    match way {
        "commit" => inbox.commit(tx).await.expect("commit"),
        "commit and begin" => {
            let next = inbox.commit_and_begin(tx).await.expect("commit");
            drop(next);
        }
        _ => tx.commit().await.expect("commit"),
    }
}

/// The consumer has acknowledged the message, so the broker never redelivers it.
#[tokio::test]
async fn applied_message_survives_a_crash() {
    let server = asynchronous_server().await;
    let database = TestDb::on(&server).await.expect("database");
    let pool = database.pool();
    migrated(database.url()).await;
    let table = "create table effect (way text); checkpoint";
    sqlx::raw_sql(table).execute(pool).await.expect("a table");
    let ways = ["commit", "commit and begin", "accept in SQL"];
    for (done, way) in ways.into_iter().enumerate() {
        apply(pool, way).await;
        server.kill9().await.expect("kill");
        server.restart().await.expect("restart");
        let effects: Vec<String> = sqlx::query_scalar("select way from effect")
            .fetch_all(pool)
            .await
            .expect("effects");
        assert_eq!(effects, ways[..=done]);
    }
}

#[tokio::test]
async fn after_a_promotion_seqs_that_are_used_again_are_not_skipped() {
    let primary = asynchronous_server().await;
    let database = TestDb::on(&primary).await.expect("database");
    let store = migrated(database.url()).await;
    let mut session = lead(&store, "d", "first").await;
    enqueue(database.pool(), messages("t", 50)).await;
    read(&mut *session, 50).await;
    session.settle(&through(40)).await.expect("settle");
    sqlx::query("checkpoint")
        .execute(database.pool())
        .await
        .expect("checkpoint");
    let standby = primary.standby().await.expect("standby");
    let there = sqlx::PgPool::connect(&standby.url(database.name()))
        .await
        .expect("connect");
    while seqs_stored(&there).await.len() < 50 {
        tokio::task::yield_now().await;
    }
    let refused = connect(&standby.url(database.name()), "outbox")
        .await
        .check()
        .await;
    let refused = refused.expect_err("a standby").to_string();
    assert!(refused.contains("recovery"), "{refused}");
    there.close().await;
    standby.stop().await.expect("stop");
    // Only the old primary ever sees these.
    enqueue(database.pool(), messages("t", 60)).await;
    read(&mut *session, 60).await;
    session.settle(&through(110)).await.expect("settle");
    let before = session.opened().incarnation.clone();
    primary.kill9().await.expect("kill");

    standby.restart().await.expect("restart");
    standby.promote().await.expect("promote");
    let url = standby.url(database.name());
    let promoted = connect(&url, "outbox").await;
    // At a new address it cannot be distinguished from a copy.
    let lease = claim(&promoted, "d", "second").await;
    let refused = promoted.open(&lease).await.map(drop);
    let refused = refused.expect_err("never reached there before");
    assert!(matches!(refused, StoreError::Foreign { .. }), "{refused}");
    outbox_core::Admin::adopt(&promoted).await.expect("adopt");
    let mut again = lead(&promoted, "d", "second").await;
    assert_ne!(again.opened().incarnation, before);
    assert_eq!(again.opened().cursor, 40);
    let pool = PgPool::connect(&url).await.expect("connect");
    enqueue(&pool, messages("again", 60)).await;
    let stored = seqs_stored(&pool).await;
    assert!(
        stored
            .iter()
            .filter(|&&seq| (51..=110).contains(&seq))
            .count()
            > 0,
        "{stored:?}"
    );
    let read = read(&mut *again, 70).await;
    let settled = Settlement {
        through: *stored.last().expect("some"),
        ..Settlement::default()
    };
    again.settle(&settled).await.expect("settle");
    let expected: HashSet<Seq> = stored.into_iter().filter(|&seq| seq > 40).collect();
    assert_eq!(seqs(&read).into_iter().collect::<HashSet<_>>(), expected);
    pool.close().await;
}

/// A pooler may hide a crash: the session's row is gone then, because its table is unlogged.
#[tokio::test]
async fn a_session_that_lost_its_row_reads_nothing_more() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.enqueue(messages("t", 1)).await;
    stage.run("truncate outbox.session").await;
    let error = session
        .page(PageLimit::default())
        .await
        .expect_err("no row");
    assert!(matches!(error, StoreError::Outage(_)), "{error}");
}

/// A pooler queues statements until the server is back. If the store was restored meanwhile, the
/// old progress would skip new messages.
#[tokio::test]
async fn a_settle_behind_a_pooler_that_hid_another_server_changes_nothing() {
    let stage = Stage::new().await;
    drop(stage.lead_all("d").await);
    let pooled = PostgresOptions {
        url: stage.database.url().to_owned(),
        pooled: true,
        ..PostgresOptions::default()
    };
    let store = PostgresStore::connect(pooled).await.expect("connect");
    let mut session = lead(&store, "d", "second").await;
    stage.enqueue(messages("t", 5)).await;
    read(&mut *session, 5).await;
    // As in a cold backup: the row is there, from a server that was started earlier.
    stage
        .run("update outbox.session set started_at = started_at - interval '1 s'")
        .await;
    let refused = session
        .settle(&through(5))
        .await
        .expect_err("another server");
    assert!(matches!(refused, StoreError::Outage(_)), "{refused}");
    let cursor = "select max(cursor) from outbox.progress";
    assert_eq!(stage.number(cursor).await, 0);
}

#[tokio::test]
async fn sequence_that_went_back_ends_the_session_and_the_next_one_advances_it() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.enqueue(messages("t", 20)).await;
    read(&mut *session, 20).await;
    session.settle(&through(20)).await.expect("settle");
    stage.skip_to(5).await;
    let behind = session.poll().await.expect_err("behind");
    assert!(matches!(behind, StoreError::Outage(_)), "{behind}");
    let mut session = lead(&stage.store, "d", "second").await;
    stage.enqueue(messages("t", 1)).await;
    assert_eq!(read(&mut *session, 1).await[0].seq, 21);
}

#[tokio::test]
async fn row_level_security_is_an_error_and_not_a_loss() {
    let stage = Stage::new().await;
    drop(stage.lead_all("d").await);
    let url = stage.database.login("outbox_relay").await.expect("login");
    let store = connect(&url, "outbox").await;
    let mut session = lead(&store, "d", "second").await;
    stage
        .run(
            "alter table outbox.message enable row level security; \
        create policy even on outbox.message for select using (seq % 2 = 0); create policy writers on outbox.message for insert with check (true)",
        )
        .await;
    stage.enqueue(messages("t", 10)).await;
    let refused = session
        .page(PageLimit::default())
        .await
        .expect_err("hidden rows");
    assert!(matches!(refused, StoreError::Refused { .. }), "{refused}");
    let refused = store.check().await.expect_err("hidden rows").to_string();
    assert!(
        refused.contains("row-level security") && refused.contains("bypassrls"),
        "{refused}"
    );
}

#[tokio::test]
async fn half_detached_partition_is_rejected_with_a_hint() {
    let stage = Stage::new().await;
    drop(stage.lead_all("d").await);
    stage.store.check().await.expect("whole");
    stage
        .run(
            "update pg_inherits set inhdetachpending = true \
        where inhrelid = 'outbox.message_p1'::regclass",
        )
        .await;
    let refused = stage
        .store
        .check()
        .await
        .expect_err("half detached")
        .to_string();
    assert!(refused.contains("finalize"), "{refused}");
}
