//! Databases as applications have them: published, in other encodings, loaded from a dump.

use outbox_core::{
    Admin, DeadLetterFilter, DeliveryState, ExceptionFilter, Finding, Inbox, Record, Severity,
    Store, TopicPartition,
};
use outbox_migrations::{POSTGRES_VERSION, postgres_repeatable_script, postgres_script};
use outbox_postgres::PostgresStore;
use outbox_tests::conformance::stage::{
    destination, keep_nothing, lead, messages, read, row, settle_rows,
};
use outbox_tests::postgres::{Server, ServerOptions, TestDb};
use sqlx::{AssertSqlSafe, PgPool};

use crate::catalogue::{assert_same, catalogue};
use crate::incarnation::enqueue;
use crate::stage::{Stage, connect, migrated};

async fn run(pool: &PgPool, sql: &str) {
    let done = sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(pool);
    done.await.unwrap_or_else(|error| panic!("{sql}: {error}"));
}

async fn finding(store: &PostgresStore, check: &str) -> Finding {
    let findings = store.doctor().await.expect("doctor");
    let found = findings.into_iter().find(|f| f.check == check);
    found.expect("a finding for each check")
}

/// Delivers a message, dead-letters one with `error`, runs maintenance, and returns the stored
/// text.
async fn exercise(store: &PostgresStore, pool: &PgPool, error: &str) -> String {
    let declared = [destination("d", &["a_b.*"])];
    store.declare(&declared).await.expect("declare");
    enqueue(pool, messages("aXb.unrouted", 1)).await;
    enqueue(pool, messages("a_b.c", 2)).await;
    let mut session = lead(store, "d", "relay").await;
    let all = read(&mut *session, 2).await;
    let mut dead = row(&all[0], DeliveryState::Dead);
    dead.last_error = Some(error.to_owned());
    settle_rows(&mut *session, &all, vec![dead]).await;
    let done = store.maintain(&keep_nothing()).await.expect("maintain");
    assert_eq!(done.partitions_attached, 1);
    let listed = store.exceptions(&ExceptionFilter::default()).await;
    let stored = listed.expect("list").rows.remove(0).last_error;
    stored.expect("an error text")
}

#[tokio::test]
async fn published_outbox_works_and_doctor_warns_about_partitions() {
    let stage = Stage::new().await;
    stage.run("create publication cdc for all tables").await;
    exercise(&stage.store, stage.pool(), "no").await;
    let identity = async || finding(&stage.store, "replica_identity").await;
    assert_eq!(identity().await.severity, Severity::Ok);

    let found = finding(&stage.store, "publications").await;
    assert_eq!(found.severity, Severity::Warning);
    run(stage.pool(), found.cure.split('`').nth(1).expect("SQL")).await;
    let found = finding(&stage.store, "publications").await;
    assert_eq!(found.severity, Severity::Ok);

    let broken = "alter table outbox.sent_late replica identity default";
    stage.run(broken).await;
    let failed = stage.store.maintain(&keep_nothing()).await;
    failed.expect_err("the relay gets the failure");
    assert_eq!(identity().await.severity, Severity::Error);
    run(stage.pool(), &identity().await.cure).await;
    let repaired = stage.store.maintain(&keep_nothing()).await;
    repaired.expect("maintain");
}

fn record(text: &str) -> Record {
    Record {
        partition: TopicPartition {
            topic: text.into(),
            partition: 0,
        },
        offset: 0,
        id: None,
        key: None,
        payload: Default::default(),
        content_type: Some(text.to_owned()),
        headers: [(text.to_owned(), text.to_owned())].into(),
        timestamp: Default::default(),
    }
}

async fn foreign_text_is_stored(encoding: &str, expected: &str) {
    let text = "é € 日 \0";
    let home = TestDb::new().await;
    let name = format!("{}_encoded", home.name());
    let create = format!("create database {name} template template0 locale 'C'");
    run(home.pool(), &format!("{create} encoding '{encoding}'")).await;
    let url = home.url().replace(home.name(), &name);
    let store = connect(&url, "outbox").await;
    let pool = PgPool::connect(&url).await.expect("connect");
    store.migrate().await.expect("migrate");
    assert_eq!(exercise(&store, &pool, text).await, expected);
    let found = finding(&store, "encoding").await;
    assert!(found.severity == Severity::Warning && found.text.contains(encoding));

    let mut report = outbox_core::RelayReport::default();
    let lead = report.destinations.entry("d".to_owned()).or_default();
    lead.state = outbox_core::LeadState::Outage { text: text.into() };
    store.report("relay", &report).await.expect("report");
    store.import(text, 0, 1, &[]).await.expect("import");
    assert_eq!(store.import_position(text).await.expect("position"), 1);

    let inbox = store.inbox();
    let mut tx = inbox.begin().await.expect("begin");
    let record = record(text);
    let dead = inbox.dead_letter(&mut tx, "c", &record, 1, text).await;
    dead.expect("dead letter");
    inbox.commit(tx).await.expect("commit");
    let first = DeadLetterFilter {
        limit: 1,
        ..DeadLetterFilter::default()
    };
    let letters = inbox.dead_letters(&first).await;
    assert_eq!(letters.expect("list")[0].error, expected);
    run(home.pool(), &format!("drop database {name} with (force)")).await;
}

#[tokio::test]
async fn latin1_database_stores_foreign_text() {
    foreign_text_is_stored("LATIN1", r"é \u{20ac} \u{65e5} \u{fffd}").await;
}

#[tokio::test]
async fn win1252_database_stores_foreign_text() {
    foreign_text_is_stored("WIN1252", r"é € \u{65e5} \u{fffd}").await;
}

#[tokio::test]
async fn euc_jp_database_stores_foreign_text() {
    foreign_text_is_stored("EUC_JP", r"é \u{20ac} 日 \u{fffd}").await;
}

#[tokio::test]
async fn sql_ascii_database_stores_foreign_text() {
    foreign_text_is_stored("SQL_ASCII", "é € 日 \u{fffd}").await;
}

/// A script changes roles, and does not retry when another test does so at the same time.
async fn own_server() -> Server {
    let server = Server::start(ServerOptions::default()).await;
    server.expect("a server")
}

#[tokio::test]
async fn outbox_works_without_standard_conforming_strings() {
    let server = own_server().await;
    // A script that is sent as one message is parsed before it can change the setting.
    for by_script in [false, true] {
        let database = TestDb::on(&server).await.expect("database");
        let off = "set standard_conforming_strings = off";
        let alter = format!("alter database {} {off}", database.name());
        run(database.pool(), &alter).await;
        let pool = PgPool::connect(database.url()).await.expect("connect");
        let store = connect(database.url(), "outbox").await;
        if by_script {
            run(&pool, &postgres_script("outbox", 0, POSTGRES_VERSION, None)).await;
        } else {
            store.migrate().await.expect("migrate");
        }
        exercise(&store, &pool, "no").await;
    }
}

#[tokio::test]
async fn repeatable_script_upgrades_any_version_and_then_does_nothing() {
    let expected = catalogue(&migrated().await, "outbox").await;
    let (server, script) = (
        own_server().await,
        postgres_repeatable_script("outbox", None),
    );
    let mut databases = Vec::new();
    for version in [0, 0, 6, 23] {
        let database = TestDb::on(&server).await.expect("database");
        if version > 0 {
            let older = postgres_script("outbox", 0, version, None);
            run(database.pool(), &older).await;
        }
        databases.push((version, database));
    }
    // At the same time, because new schemas all alter the cluster's roles.
    let upgrades = databases.iter().map(|(_, one)| run(one.pool(), &script));
    futures_util::future::join_all(upgrades).await;
    for (version, database) in databases {
        let writer = database.login("outbox_writer").await.expect("login");
        run(&PgPool::connect(&writer).await.expect("connect"), &script).await;
        let case = format!("from version {version}");
        assert_same(&catalogue(&database, "outbox").await, &expected, &case);
    }
}

/// Leaves the tables as empty as a schema-only dump does.
const EMPTY: &str = "do $$ begin
    execute (select 'truncate ' || string_agg(oid::regclass::text, ', ') || ' restart identity'
               from pg_class where relnamespace = 'outbox'::regnamespace and relkind = 'r');
end $$";

#[tokio::test]
async fn migrate_completes_a_schema_without_rows() {
    let expected = catalogue(&migrated().await, "outbox").await;
    let server = own_server().await;
    for version in [21, 22, POSTGRES_VERSION] {
        let database = TestDb::on(&server).await.expect("database");
        let script = postgres_script("outbox", 0, version, None);
        run(database.pool(), &script).await;
        run(database.pool(), EMPTY).await;
        let store = connect(database.url(), "outbox").await;
        let found = finding(&store, "schema").await;
        assert!(found.text.contains("schema-only dump"), "{found:?}");
        assert_eq!(found.cure, "run `outbox migrate`");
        store.migrate().await.expect("migrate");
        let case = format!("dumped at version {version}");
        assert_same(&catalogue(&database, "outbox").await, &expected, &case);
        exercise(&store, database.pool(), "no").await;
    }
}

#[tokio::test]
async fn older_schema_without_rows_gets_a_hint_that_works() {
    let server = own_server().await;
    let database = TestDb::on(&server).await.expect("database");
    run(database.pool(), &postgres_script("outbox", 0, 6, None)).await;
    run(database.pool(), EMPTY).await;
    let store = connect(database.url(), "outbox").await;
    let error = store.migrate().await.expect_err("too old").to_string();
    run(database.pool(), error.split('`').nth(1).expect("SQL")).await;
    store.migrate().await.expect("migrate");
}
