//! The procedures of migration 6: their upgrade, their locks and their cost.
//! `clients/conformance/test_run_functions.py` tests what they have in common with PostgreSQL's.

use std::ops::Range;

use outbox_core::{Admin, InboxAppender};
use outbox_migrations::Tool;
use outbox_mysql::{MySqlStore, Role};
use outbox_tests::mysql::{Flavor, TestDb};

use crate::queue::{Login, inbox_alone, reference};

on_each_server! {
    older_roles_keep_working_until_they_get_the_new_procedures,
    open_claim_holds_up_neither_an_upgrade_nor_another_key,
    batch_costs_few_statements_and_no_call_reads_a_whole_lane,
}

const RUN: &str = "repeat('a', 32)";

fn own_key(id: u32) -> String {
    reference(id, 0, &id.to_string())
}

/// Returns an expression for the references of messages that each have their own key.
fn references(ids: Range<u32>) -> String {
    format!("concat({})", Vec::from_iter(ids.map(own_key)).join(", "))
}

fn append(references: impl Iterator<Item = String>) -> String {
    let rows = references.map(|one| format!("json_array({one}, 0, 0, null, 0, 0, 0, 0)"));
    let rows = Vec::from_iter(rows).join(", ");
    format!("call outbox_inbox_append_lanes('c', 'i', 'd', 1, json_array({rows}), '')")
}

/// Records and claims the messages, and leaves the transaction open.
async fn begin(login: &mut Login, ids: Range<u32>, attempts: &str) {
    let (applied, batch) = ("a".repeat(ids.len()), references(ids));
    let calls = format!(
        "call outbox_inbox_record('c', {batch}, {RUN}, 0, false); start transaction; \
         call outbox_inbox_claim_recorded('c', {batch}, {attempts}, 0)"
    );
    let results = login.column(&calls, 0).await.concat();
    assert!(results.starts_with(&applied), "{results}");
}

async fn older_roles_keep_working_until_they_get_the_new_procedures(flavor: Flavor) {
    let db = TestDb::new(flavor).await;
    db.install_released(5).await;
    let mut root = Login::new(&db.url()).await;
    for grant in Role::statements(db.name()) {
        // Those for newer objects fail.
        root.try_run(&grant).await.ok();
    }
    let (relay, writer) = (db.login(Role::Relay).await, db.login(Role::Writer).await);
    for url in [&db.url(), &relay] {
        let store = MySqlStore::connect(url).await.expect("connect");
        store.check_queue("c").await.expect("the older procedure");
    }

    db.run(&Tool::Sqlx.mysql_script()).await;
    let store = MySqlStore::connect(&db.url()).await.expect("connect");
    for lacks_grants in [true, false] {
        let findings = store.doctor().await.expect("doctor");
        let is_reported = findings.iter().any(|f| f.text.contains("may not call"));
        assert_eq!(is_reported, lacks_grants, "{findings:?}");
        store.create_roles().await.expect("roles");
    }
    let (mut relay, mut writer) = (Login::new(&relay).await, Login::new(&writer).await);
    relay.run(&append((0..4).map(own_key))).await;
    begin(&mut writer, 0..4, "0").await;
}

async fn open_claim_holds_up_neither_an_upgrade_nor_another_key(flavor: Flavor) {
    let db = TestDb::new(flavor).await;
    db.install_released(5).await;
    let (mut slow, mut other) = (Login::new(&db.url()).await, Login::new(&db.url()).await);
    let first = own_key(99);
    let claim = format!("start transaction; call outbox_inbox_claim('c', {first}, null, true, 0)");
    slow.run(&claim).await;
    db.migrated().await;

    // At REPEATABLE READ, the default, a claim could lock the gaps and rows next to its own.
    for (start, end) in [(10, 11), (30, 34)] {
        other.run(&append((start..end + 4).map(own_key))).await;
        begin(&mut slow, start..end, "0").await;
        other.run(&append((start - 4..start).map(own_key))).await;
        begin(&mut other, start - 4..start, "0").await;
        begin(&mut other, end..end + 4, "0").await;
    }
    let taken = references(50..54);
    other.run(&append((50..54).map(own_key))).await;
    let claim = format!("start transaction; call outbox_inbox_claim_recorded('c', {taken}, 0, 0)");
    assert!(slow.column(&claim, 0).await[0].starts_with("aaaa "));
    assert!(other.column(&claim, 0).await[0].starts_with("wwww "));
}

async fn batch_costs_few_statements_and_no_call_reads_a_whole_lane(flavor: Flavor) {
    const ROWS: u32 = 5_000;
    const STATEMENTS: &str = "^Com_(select|insert|update|delete)";
    let (_db, mut root) = inbox_alone(flavor).await;
    let busy = |id| reference(1_000 + id, 0, "busy");
    root.run(&append((0..ROWS).map(busy))).await;
    root.defer(999, "dead", "'invalid'").await;
    root.run(&append((0..64).map(own_key))).await;
    for (ids, attempts) in [(0..64, "0"), (100..164, "null")] {
        let before = root.counted(STATEMENTS).await;
        begin(&mut root, ids, attempts).await;
        let statements = root.counted(STATEMENTS).await - before;
        assert!(statements < 16, "a batch took {statements} statements");
    }

    let (next, others) = (busy(ROWS), references(200..204));
    let firsts = Vec::from_iter((0..4).map(busy)).join(", ");
    for call in [
        format!("call outbox_inbox_draining('c', {next})"),
        format!("call outbox_inbox_peek('c', concat({next}, {others}), null, true)"),
        append([next].into_iter()),
        format!("call outbox_inbox_fetch_lanes('c', {RUN}, '', 4, 4)"),
        format!("call outbox_inbox_claim_recorded('c', concat({firsts}), 0, 0)"),
        format!("call outbox_inbox_run_heartbeat('c', 'i', {RUN}, 'start', 0, 1000)"),
    ] {
        let before = root.counted("Handler_read").await;
        root.run(&call).await;
        let reads = root.counted("Handler_read").await - before;
        assert!(reads < u64::from(ROWS) / 2, "{call} read {reads} rows");
    }
}
