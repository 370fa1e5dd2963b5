//! Upgrades while writers and consumers are running.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use outbox_migrations::{postgres, postgres_step};
use outbox_tests::postgres::{Server, ServerOptions, TestDb};
use sqlx::{Connection, PgConnection};

use super::{By, install_3d6b46d, run, script_of_974c535, upgrade};

/// Each way to enqueue one message. The inserts and `enqueue_many_bytes` are what the Rust library
/// of both releases sends.
const WRITES: [&str; 5] = [
    "select outbox.enqueue('t', '{}', key => 'k', headers => '{\"ce_id\": \"1\", \"ce_time\": \"2\"}')",
    "insert into outbox.outgoing (id, topic, key, payload, content_type, headers, deliver_after, expires_at)
     values (gen_random_uuid(), 't', 'k', '', 'a/b', '{\"content-type\": \"c/d\"}', null, null)",
    "insert into outbox.outgoing (id, topic, key, payload) values (gen_random_uuid(), 'strict', 'k', '')",
    "select outbox.enqueue_many_bytes('{t}', '{x}', null, '{k}', array['{\"ce_specversion\": \"1\"}'::jsonb])",
    "select outbox.enqueue_bytes('t', '', 'a/b') where outbox.accept('c', gen_random_uuid())",
];

/// Returns a store that a superuser created with 3d6b46d, and the URL of a writer.
async fn store(server: &Server) -> (TestDb, String) {
    let database = TestDb::on(server).await.expect("database");
    install_3d6b46d(database.url(), "outbox").await;
    let strict = "insert into outbox.topic values ('strict', true)";
    run(database.url(), strict).await.expect("strict");
    let writer = database.login("outbox_writer").await.expect("login");
    (database, writer)
}

async fn own_server() -> Server {
    let server = Server::start(ServerOptions::default()).await;
    server.expect("a server")
}

async fn number(database: &TestDb, sql: &'static str) -> i64 {
    let number = sqlx::query_scalar(sql).fetch_one(database.pool()).await;
    number.expect(sql)
}

/// The statement stays prepared on its connection, across migrations.
async fn write(connection: &mut PgConnection, sql: &'static str) {
    sqlx::query(sql).execute(connection).await.expect(sql);
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let reached = tokio::time::timeout(Duration::from_secs(50), poll).await;
    reached.expect(what);
}

#[tokio::test]
async fn writers_work_at_every_intermediate_version() {
    let server = own_server().await;
    let (database, writer) = store(&server).await;
    let mut writer = PgConnection::connect(&writer).await.expect("connect");
    let migrations = &postgres("outbox")[6..];
    for migration in migrations {
        let step = postgres_step(migration, "outbox");
        run(database.url(), &step).await.expect("migration");
        for sql in WRITES {
            write(&mut writer, sql).await;
        }
    }
    let stored = number(&database, "select count(*) from outbox.message").await;
    assert_eq!(stored as usize, migrations.len() * WRITES.len());
}

/// A transaction that has enqueued stays open until the upgrade has waited for it and the other
/// writers have continued. Then it uses the other tables, which used to deadlock.
async fn upgrade_beside_an_open_transaction(from: i64, by: By) {
    const WAITING: &str =
        "select count(*) from pg_locks where not granted and mode = 'AccessExclusiveLock'
                              and locktype = 'relation'";
    let server = own_server().await;
    let (database, writer) = store(&server).await;
    if from == 21 {
        script_of_974c535(database.url(), "outbox", 6).await;
    }
    // Schema 21 rejects the headers of the other statements.
    let writes = if from == 21 {
        vec![WRITES[2], WRITES[4]]
    } else {
        WRITES.to_vec()
    };
    let (written, done) = (AtomicI64::new(0), AtomicBool::new(false));
    let writers = writes.iter().map(async |sql| {
        let mut connection = PgConnection::connect(&writer).await.expect("connect");
        while !done.load(Ordering::Relaxed) {
            write(&mut connection, sql).await;
            written.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    let mut connection = PgConnection::connect(&writer).await.expect("connect");
    let mut open = connection.begin().await.expect("begin");
    let first =
        "insert into outbox.outgoing (id, topic, payload) values (gen_random_uuid(), 't', '')";
    write(&mut open, first).await;
    let business = async {
        until("a lock request", async || {
            number(&database, WAITING).await > 0
        })
        .await;
        let target = written.load(Ordering::Relaxed) + 50;
        until("writers to continue", async || {
            written.load(Ordering::Relaxed) > target
        })
        .await;
        until("another request", async || {
            number(&database, WAITING).await > 0
        })
        .await;
        write(&mut open, WRITES[4]).await;
        write(&mut open, "select outbox.enqueue('t', '{}', key => 'k')").await;
        open.commit().await.expect("commit");
    };
    let upgrading = async {
        upgrade(database.url(), "outbox", from, by).await;
        done.store(true, Ordering::Relaxed);
    };
    tokio::join!(join_all(writers), business, upgrading);
    let stored = number(&database, "select count(*) from outbox.message").await;
    assert_eq!(stored, written.into_inner() + 3);
}

#[tokio::test]
async fn migrate_fails_no_business_transaction() {
    upgrade_beside_an_open_transaction(6, By::Migrate).await;
}

#[tokio::test]
async fn printed_script_fails_no_business_transaction() {
    upgrade_beside_an_open_transaction(6, By::Script).await;
}

#[tokio::test]
async fn replacing_the_old_rule_fails_no_business_transaction() {
    upgrade_beside_an_open_transaction(21, By::Migrate).await;
    upgrade_beside_an_open_transaction(21, By::Script).await;
}

/// A store of 974c535 is upgraded without a lock that a writer, consumer or relay could notice.
#[tokio::test]
async fn upgrade_from_974c535_waits_for_no_open_transaction() {
    let server = own_server().await;
    for by in [By::Migrate, By::Script] {
        let database = TestDb::on(&server).await.expect("database");
        script_of_974c535(database.url(), "outbox", 0).await;
        let mut open = database.pool().begin().await.expect("begin");
        let read = "select from outbox._migrations, outbox.progress, outbox.lease, outbox.delivery";
        for sql in [WRITES[2], WRITES[4], read] {
            write(&mut open, sql).await;
        }
        upgrade(database.url(), "outbox", 21, by).await;
        open.commit().await.expect("commit");
        for sql in WRITES {
            run(database.url(), sql).await.expect(sql);
        }
    }
}
