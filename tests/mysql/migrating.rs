//! Migrations: repeated, printed, and beside an application's own tables.

use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use outbox_core::{Admin, Store, StoreError};
use outbox_migrations::{
    MYSQL_SETUP, MYSQL_VERSION, Tool, mysql, mysql_script, mysql_script_with_status_view,
};
use outbox_mysql::MySqlStore;
use outbox_tests::mysql::{Flavor, TestDb};

on_each_server! {
    interrupted_migration_and_incomplete_dump_are_completed,
    calls_succeed_while_their_procedures_are_replaced,
    consumers_calls_succeed_while_a_script_runs,
    objects_of_a_missing_account_are_created_again,
    printed_script_can_be_run_twice,
    foreign_table_and_newer_schema_are_rejected,
    status_view_is_optional_and_migrations_refresh_it,
}

const VIEWS: &str = "select count(*) from information_schema.views where table_schema = database()";

async fn count(db: &TestDb, query: &'static str) -> i64 {
    let count = sqlx::query_scalar(query).fetch_one(db.pool()).await;
    count.expect(query)
}

async fn status_view_is_optional_and_migrations_refresh_it(flavor: Flavor) {
    let db = TestDb::new(flavor).await;
    let store = db.migrated().await;
    store.create_roles().await.expect("roles without the view");
    assert_eq!(count(&db, VIEWS).await, 0);
    db.run(
        "create view outbox_message_status as select 1 as outdated; \
         delete from outbox_migrations where version > 4",
    )
    .await;
    store.migrate().await.expect("migrate");
    let waiting = "select count(*) from outbox_message_status where waiting";
    assert_eq!(count(&db, waiting).await, 0);
}

async fn interrupted_migration_and_incomplete_dump_are_completed(flavor: Flavor) {
    let db = TestDb::new(flavor).await;
    let store = MySqlStore::connect(&db.url()).await.expect("connect");
    let mut half = MYSQL_SETUP.map(str::to_owned).to_vec();
    half.extend(mysql()[0].statements());
    half.push(mysql()[0].record());
    half.extend(mysql()[1].statements().into_iter().take(5));
    db.run(&half.join(";\n")).await;
    let older = store.check().await;
    assert!(matches!(older, Err(StoreError::Schema { .. })), "{older:?}");
    let other = MySqlStore::connect(&db.url()).await.expect("connect");
    let (first, second) = tokio::join!(store.migrate(), other.migrate());
    assert_eq!(
        [first.expect("migrate"), second.expect("migrate")],
        [MYSQL_VERSION as u32; 2]
    );
    store.check().await.expect("complete");

    for damage in ["drop procedure outbox_sequence", "delete from outbox_head"] {
        db.run(damage).await;
        let findings = store.doctor().await.expect("doctor");
        assert!(
            findings.iter().any(|f| f.cure.contains("outbox migrate")),
            "{damage}"
        );
        store.migrate().await.expect("migrate");
        store.status().await.expect("status");
        store.check().await.expect("complete");
    }
}

/// Consumers stop at a missing procedure, and those of the last release run during an upgrade.
async fn calls_succeed_while_their_procedures_are_replaced(flavor: Flavor) {
    let db = TestDb::new(flavor).await;
    db.install_released(4).await;
    let store = MySqlStore::connect(&db.url()).await.expect("connect");
    let is_done = AtomicBool::new(false);
    let repeat = async |call: &str| {
        while !is_done.load(Ordering::SeqCst) {
            db.run(&format!("begin; call {call}; commit")).await;
        }
    };
    tokio::join!(
        repeat("outbox_inbox_check('c')"),
        repeat("outbox_check_cron('* * * * *')"),
        async {
            store.migrate().await.expect("migrate");
            is_done.store(true, Ordering::SeqCst);
        }
    );
    // Only the new procedure accepts this.
    db.run("call outbox_check_cron('0 0 L * *')").await;
    store.check().await.expect("complete");
}

/// Flyway and Liquibase also run the script on a current schema.
async fn consumers_calls_succeed_while_a_script_runs(flavor: Flavor) {
    let db = TestDb::new(flavor).await;
    db.install_released(4).await;
    let is_done = AtomicBool::new(false);
    let repeat = async |call: &str| {
        while !is_done.load(Ordering::SeqCst) {
            db.run(call).await;
        }
    };
    tokio::join!(
        repeat("call outbox_inbox_check('c')"),
        repeat("call outbox_inbox_claim('c', repeat('a', 96), 1, true, 0)"),
        async {
            db.run(&Tool::Sqlx.mysql_script().repeat(2)).await;
            is_done.store(true, Ordering::SeqCst);
        }
    );
}

/// As after a dump with routines and triggers was restored on another server.
async fn objects_of_a_missing_account_are_created_again(flavor: Flavor) {
    let db = TestDb::new(flavor).await;
    let user = format!("{}_dba", db.name());
    db.run(&format!("create user {user}; grant all on *.* to {user}"))
        .await;
    let url = db.url().replacen("root", &user, 1);
    let former = MySqlStore::connect(&url).await.expect("connect");
    former.migrate().await.expect("migrate");
    former.create_status_view().await.expect("the view");
    former.set_protected(true).await.expect("protect");
    former.close().await;
    let theirs = format!(
        "select count(*) from (select definer from information_schema.triggers \
             union all select definer from information_schema.views where table_schema = database() \
             union all select definer from information_schema.routines) d where definer = '{user}@%'"
    );
    let before = db.number(&theirs).await;
    let store = db.migrated().await;
    assert_eq!(db.number(&theirs).await, before);

    db.run(&format!("drop user {user}")).await;
    store.migrate().await.expect("migrate");
    assert_eq!(db.number(&theirs).await, 0);
    assert!(!store.set_protected(true).await.expect("still protected"));
    assert_eq!(db.number("select count(*) from outbox_message").await, 0);
    db.run("call outbox_enqueue('abc', '1', 'k'); delete from outbox_message")
        .await;
}

#[test]
fn each_drop_of_a_procedure_is_followed_by_its_creation() {
    let statements: Vec<_> = mysql().iter().flat_map(|m| m.statements()).collect();
    for (index, statement) in statements.iter().enumerate() {
        if let Some(name) = statement.strip_prefix("drop procedure if exists ") {
            let create = format!("create procedure if not exists {name}(");
            assert!(statements[index + 1].starts_with(&create), "{name}");
        }
    }
}

async fn printed_script_can_be_run_twice(flavor: Flavor) {
    let db = TestDb::new(flavor).await;
    let url = db.url();
    let port = url.rsplit([':', '/']).nth(1).expect("a port");
    for (script, views) in [(mysql_script(), 0), (mysql_script_with_status_view(), 1)] {
        let mut client = Command::new(flavor.client().expect("a client"));
        client.args([
            "--no-defaults",
            "-h127.0.0.1",
            "-uroot",
            "-P",
            port,
            db.name(),
        ]);
        let mut client = client.stdin(Stdio::piped()).spawn().expect("start");
        let input = client.stdin.take();
        input
            .expect("a pipe")
            .write_all(script.as_bytes())
            .expect("write");
        assert!(client.wait().expect("wait").success());
        assert_eq!(count(&db, VIEWS).await, views);
    }
    let store = MySqlStore::connect(&url).await.expect("connect");
    store.check().await.expect("complete");
    db.run("call outbox_enqueue('abc', '1', 'k')").await;
    assert_eq!(store.status().await.expect("status").last_seq, 1);
}

async fn foreign_table_and_newer_schema_are_rejected(flavor: Flavor) {
    let db = TestDb::new(flavor).await;
    let store = MySqlStore::connect(&db.url()).await.expect("connect");
    db.run("create table outbox_message (id int primary key)")
        .await;
    let error = store.migrate().await.expect_err("not ours").to_string();
    assert!(
        error.contains("outbox_message that outbox did not create"),
        "{error}"
    );
    db.run("drop table outbox_message").await;
    store.migrate().await.expect("migrate");
    let next = MYSQL_VERSION + 1;
    db.run(&format!(
        "insert into outbox_migrations values ({next}, 'x', true, '', now())"
    ))
    .await;
    store.check().await.expect("an additive migration");
    db.run("update outbox_migrations set additive = false")
        .await;
    let error = store
        .check()
        .await
        .expect_err("a breaking migration")
        .to_string();
    assert!(error.contains("upgrade to a newer"), "{error}");
}
