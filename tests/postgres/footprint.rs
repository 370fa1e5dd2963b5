//! The outbox's footprint in the application's database: it writes little while idle, and nothing
//! where it must not.

use std::time::Duration;

use outbox_core::{
    Admin, AuditFilter, Maintenance, Operate, RelayReport, Severity, Store, StoreError,
};
use outbox_tests::condition::until;
use outbox_tests::conformance::stage::{
    destination, keep_nothing, lead, maintain, messages, read, show_everything, through,
};
use outbox_tests::postgres::{Server, ServerOptions, TestDb};

use crate::failover::finding;
use crate::incarnation::{enqueue, migrated};
use crate::stage::{Stage, connect};

const TIMEOUT: Duration = Duration::from_secs(60);

async fn server(settings: &[&str]) -> Server {
    let settings = settings.iter().map(|s| (*s).to_owned()).collect();
    let server = Server::start(ServerOptions { settings }).await;
    server.expect("a server")
}

async fn run(database: &TestDb, sql: &str) {
    let done = sqlx::raw_sql(sqlx::AssertSqlSafe(sql.to_owned())).execute(database.pool());
    done.await.expect(sql);
}

/// The next xid. Reading it takes none.
async fn next_xid(database: &TestDb) -> i64 {
    let sql = "select pg_snapshot_xmax(pg_current_snapshot())::text::int8";
    let xid = sqlx::query_scalar(sql).fetch_one(database.pool()).await;
    xid.expect("a snapshot")
}

/// A heartbeat changes only an unlogged row, so it costs its commit record: 40 bytes, or 3.5 MB a
/// day.
#[tokio::test]
async fn only_the_heartbeat_of_an_idle_relay_takes_an_xid() {
    let server = server(&["autovacuum=off"]).await;
    let database = TestDb::on(&server).await.expect("database");
    let store = migrated(database.url()).await;
    let mut session = lead(&store, "d", "first").await;
    enqueue(database.pool(), messages("t", 1)).await;
    let all = read(&mut *session, 1).await;
    session.settle(&through(1)).await.expect("settle");
    let policy = Maintenance {
        retention: Duration::from_secs(86_400),
        removes: true,
    };
    maintain(&store, &policy).await;

    let before = next_xid(&database).await;
    store.maintain(&policy).await.expect("maintain");
    store
        .maintain_within(&policy, 1 << 30)
        .await
        .expect("maintain");
    store.backlogs().await.expect("backlogs");
    session.poll().await.expect("poll");
    show_everything(&store, &all[0]).await;
    assert_eq!(next_xid(&database).await, before);
    store.beat("first").await.expect("beat");
    assert_eq!(next_xid(&database).await, before + 1);
    let unlogged = "select relpersistence = 'u' from pg_class where oid = 'outbox.relay'::regclass";
    let unlogged = sqlx::query_scalar(unlogged).fetch_one(database.pool());
    assert!(unlogged.await.is_ok_and(|unlogged: bool| unlogged));
}

#[tokio::test]
async fn size_limit_that_deletes_nothing_writes_no_audit_row() {
    let stage = Stage::new().await;
    drop(stage.lead_all("d").await);
    stage.enqueue(messages("t", 1)).await;
    let policy = Maintenance {
        retention: Duration::from_secs(7 * 86_400),
        removes: true,
    };
    stage
        .store
        .maintain_within(&policy, 1)
        .await
        .expect("maintain");
    let changed = "select count(*) from outbox.audit where action = 'retention'";
    assert_eq!(stage.number(changed).await, 0);
}

#[tokio::test]
async fn published_heartbeats_stay_logged_and_fail_no_migration() {
    let server = server(&[]).await;
    let database = TestDb::on(&server).await.expect("database");
    run(
        &database,
        &outbox_migrations::postgres_script("outbox", 0, 27, None),
    )
    .await;
    run(&database, "create publication p for table outbox.relay").await;
    let store = migrated(database.url()).await;
    store.beat("first").await.expect("beat");
}

/// The subscription never connects. Its rows in the catalog are those of one that has copied.
#[tokio::test]
async fn nothing_writes_on_a_logical_subscriber() {
    let server = server(&["autovacuum=off", "max_logical_replication_workers=0"]).await;
    let database = TestDb::on(&server).await.expect("database");
    let store = migrated(database.url()).await;
    enqueue(database.pool(), messages("t", 1)).await;
    let all = read(&mut *lead(&store, "d", "first").await, 1).await;
    run(
        &database,
        "create subscription s connection 'host=127.0.0.1' publication p with (connect = false);
         insert into pg_subscription_rel
         select oid, 'outbox.progress_0'::regclass, 'r' from pg_subscription;
         alter subscription s enable",
    )
    .await;

    let (store, before) = (
        connect(database.url(), "outbox").await,
        next_xid(&database).await,
    );
    show_everything(&store, &all[0]).await;
    for rejected in [
        store.beat("second").await.map(drop),
        store.report("first", &RelayReport::default()).await,
        store.maintain(&keep_nothing()).await.map(drop),
        store.declare(&[destination("e", &["*"])]).await,
        store.pause("d", true).await,
        store.import("a file", 0, 1, &messages("t", 1)).await,
        store.adopt().await.map(drop),
    ] {
        let error = rejected.expect_err("a subscriber").to_string();
        assert!(error.contains("logical subscriber"), "{error}");
    }
    assert_eq!(next_xid(&database).await, before);
    run(&database, "alter subscription s disable").await;
    let store = connect(database.url(), "outbox").await;
    store.adopt().await.expect("adopt");
}

#[tokio::test]
async fn standby_shows_the_status_and_its_promotion_is_audited_once() {
    let primary = server(&[]).await;
    let database = TestDb::on(&primary).await.expect("database");
    drop(lead(&migrated(database.url()).await, "d", "first").await);
    let relay = database.login("outbox_relay").await.expect("login");
    enqueue(database.pool(), messages("t", 2)).await;
    let standby = primary.standby().await.expect("a standby");
    let url = standby.url(database.name());
    let store = connect(&url, "outbox").await;
    let pending = async || Ok(store.status().await?.destinations[0].pending == 2);
    until("the standby has replayed", TIMEOUT, pending)
        .await
        .expect("status");
    assert_eq!(store.destinations().await.expect("list").len(), 1);
    assert_eq!(finding(&store, "recovery").await.severity, Severity::Error);
    assert!(matches!(
        store.beat("second").await,
        Err(StoreError::Outage(_))
    ));

    standby.promote().await.expect("promote");
    // As if a name had moved to the standby.
    let (old, new) = (port_of(database.url()), port_of(&url));
    let pool = sqlx::PgPool::connect(&url).await.expect("connect");
    let moved =
        sqlx::query("update outbox.identity set places = replace(places::text, $1, $2)::text[]");
    moved
        .bind(&old)
        .bind(&new)
        .execute(&pool)
        .await
        .expect("update");
    let relay = connect(&relay.replace(&old, &new), "outbox").await;
    drop(lead(&relay, "d", "second").await);
    drop(lead(&relay, "d", "third").await);
    let filter = AuditFilter {
        since: None,
        before: None,
        limit: 10,
    };
    let audit = connect(&url, "outbox")
        .await
        .audit(&filter)
        .await
        .expect("audit");
    let failovers = audit.iter().filter(|row| row.action == "failover");
    let subjects: Vec<_> = failovers.map(|row| &*row.subject).collect();
    assert_eq!(subjects, ["the store, from timeline 1 to 2"]);
}

fn port_of(url: &str) -> String {
    let options: sqlx::postgres::PgConnectOptions = url.parse().expect("a URL");
    format!(":{}/", options.get_port())
}

#[tokio::test]
async fn reload_does_not_make_leases_asynchronous() {
    let server = server(&[]).await;
    let database = TestDb::on(&server).await.expect("database");
    let store = migrated(database.url()).await;
    drop(lead(&store, "d", "first").await);
    run(
        &database,
        "alter table outbox.relay add durable text;
         create function outbox.note() returns trigger language plpgsql
             as $$ begin new.durable := current_setting('synchronous_commit'); return new; end $$;
         create trigger note before insert on outbox.relay for each row execute function outbox.note()",
    )
    .await;
    run(&database, "alter system set synchronous_commit = off").await;
    run(&database, "select pg_reload_conf()").await;
    let is_off = async || {
        let setting = sqlx::query_scalar("select current_setting('synchronous_commit') = 'off'");
        Ok(setting
            .fetch_one(&mut server.connect("postgres").await?)
            .await?)
    };
    until("the reload", TIMEOUT, is_off)
        .await
        .expect("reloaded");
    store.beat("second").await.expect("beat");
    let setting = sqlx::query_scalar("select durable from outbox.relay where instance = 'second'");
    let setting: String = setting
        .fetch_one(database.pool())
        .await
        .expect("a heartbeat");
    assert_ne!(setting, "off");
}

#[tokio::test]
async fn forced_flush_is_durable_and_absent_from_change_streams() {
    let server = server(&[
        "wal_level=logical",
        "synchronous_commit=off",
        "wal_writer_delay=10s",
    ])
    .await;
    let database = TestDb::on(&server).await.expect("database");
    migrated(database.url()).await;
    let url = database.login("outbox_relay").await.expect("login");
    let mut session = lead(&connect(&url, "outbox").await, "d", "relay").await;
    run(&database, "create publication theirs").await;
    run(
        &database,
        "select from pg_create_logical_replication_slot('theirs', 'pgoutput')",
    )
    .await;
    let number = async |sql: &'static str| -> i64 {
        sqlx::query_scalar(sql)
            .fetch_one(database.pool())
            .await
            .expect(sql)
    };
    // Short pages, and one that COPY reads.
    for count in [1, 300, 1] {
        enqueue(database.pool(), messages("t", count)).await;
        // The insert position can lie just past a page's header, which is not flushed by itself.
        let committed = number("select (pg_current_wal_insert_lsn() - '0/28')::int8").await;
        read(&mut *session, count).await;
        assert!(number("select (pg_current_wal_flush_lsn() - '0/0')::int8").await >= committed);
    }
    let records = "select count(*) from pg_logical_slot_peek_binary_changes('theirs', null, null,
        'proto_version', '1', 'publication_names', 'theirs', 'messages', 'true')";
    assert_eq!(number(records).await, 0);
}
