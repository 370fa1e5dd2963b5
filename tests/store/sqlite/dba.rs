//! Rebuilt tables, replaced files, and files that tools may only read.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use outbox_core::{Admin, PageLimit, Severity, Store, StoreError};
use outbox_sqlite::SqliteStore;
use outbox_tests::conformance::Fixture;
use outbox_tests::conformance::stage::*;

use super::{SqliteFixture, copy_file, fixture};

async fn run(f: &SqliteFixture, sql: &'static str) {
    sqlx::raw_sql(sql).execute(&f.pool).await.expect(sql);
}

async fn severity(f: &SqliteFixture, check: &str) -> Severity {
    let findings = f.store.doctor().await.expect("doctor");
    let found = findings.into_iter().find(|f| f.check == check);
    found.expect("a finding").severity
}

fn files(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).expect("list");
    let name = |entry: std::io::Result<std::fs::DirEntry>| entry.expect("entry").file_name();
    entries.map(|e| name(e).to_string_lossy().into()).collect()
}

#[tokio::test]
async fn table_without_its_key_stops_delivery_until_it_is_adopted() {
    let f = fixture().await;
    let mut session = lead_all(&f, "d").await;
    f.enqueue(messages("old", 2)).await.expect("enqueue");
    let all = read(&mut *session, 2).await;
    settle_rows(&mut *session, &all, Vec::new()).await;
    run(
        &f,
        "CREATE TABLE copy AS SELECT * FROM outbox_message WHERE seq = 1; DROP TABLE outbox_message;
         DROP VIEW outbox_message_status; ALTER TABLE copy RENAME TO outbox_message",
    )
    .await;
    f.enqueue(messages("new", 3)).await.expect("enqueue");
    session.poll().await.expect_err("the session ends");
    let lease = claim(&f.store, "d", "second").await;
    let error = f.store.open(&lease).await.map(drop).expect_err("stopped");
    assert!(error.to_string().contains("AUTOINCREMENT"), "{error}");
    assert_eq!(severity(&f, "structure").await, Severity::Error);
    f.store.adopt().await.expect("adopt");
    assert_eq!(severity(&f, "structure").await, Severity::Ok);
    let all = read(&mut *lead(&f.store, "d", "second").await, 3).await;
    assert_eq!(payloads(&all), ["0", "1", "2"]);
    run(&f, "SELECT * FROM outbox_message_status").await;
}

#[tokio::test]
async fn file_whose_tables_were_all_dropped_is_migrated_again() {
    let f = fixture().await;
    let drops = "SELECT 'PRAGMA foreign_keys = off;' || group_concat('DROP TABLE ' || name, ';')
          FROM sqlite_schema WHERE type = 'table' AND name LIKE 'outbox%'";
    let drops: String = sqlx::query_scalar(drops)
        .fetch_one(&f.pool)
        .await
        .expect("list");
    let dropped = sqlx::raw_sql(sqlx::AssertSqlSafe(drops)).execute(&f.pool);
    dropped.await.expect("drop");
    f.store.migrate().await.expect("migrate");
    run(&f, "SELECT * FROM outbox_message_status").await;
}

#[tokio::test]
async fn trigger_that_can_drop_messages_is_an_error() {
    let f = fixture().await;
    run(
        &f,
        "CREATE TRIGGER a AFTER INSERT ON outbox_message BEGIN SELECT 1; END",
    )
    .await;
    assert_eq!(severity(&f, "structure").await, Severity::Warning);
    run(
        &f,
        "CREATE TRIGGER b BEFORE INSERT ON outbox_message BEGIN SELECT raise(ignore); END",
    )
    .await;
    assert_eq!(severity(&f, "structure").await, Severity::Error);
}

#[tokio::test]
async fn destination_that_was_deleted_by_hand_resumes_at_its_cursor() {
    let f = fixture().await;
    let mut declared = [destination("d", &["*"])];
    declared[0].start = outbox_core::Start::End;
    f.store.declare(&declared).await.expect("declare");
    run(
        &f,
        "PRAGMA foreign_keys = off; DELETE FROM outbox_destination; DELETE FROM outbox_route;
         DELETE FROM outbox_store; PRAGMA foreign_keys = on",
    )
    .await;
    f.enqueue(messages("t", 3)).await.expect("enqueue");
    assert_eq!(severity(&f, "records").await, Severity::Error);
    assert_eq!(severity(&f, "file").await, Severity::Error);
    f.store.declare(&declared).await.expect("declare");
    f.store.adopt().await.expect("adopt");
    read(&mut *lead(&f.store, "d", "first").await, 3).await;
}

#[tokio::test]
async fn leader_of_a_destination_that_was_deleted_with_its_routes_passes_no_message() {
    let f = fixture().await;
    let mut session = lead_all(&f, "d").await;
    run(
        &f,
        "PRAGMA foreign_keys = off; DELETE FROM outbox_destination; DELETE FROM outbox_route;
         PRAGMA foreign_keys = on",
    )
    .await;
    f.enqueue(messages("t", 3)).await.expect("enqueue");
    let error = session.page(PageLimit::default()).await.expect_err("ends");
    assert!(matches!(error, StoreError::LeaseLost { .. }), "{error}");
    read(&mut *lead_all(&f, "d").await, 3).await;
}

#[tokio::test]
async fn relay_and_writers_follow_a_replaced_file() {
    let f = fixture().await;
    let mut session = lead_all(&f, "d").await;
    let backup = f.folder.path().join("backup.db");
    copy_file(&f.path(), &backup).await;
    for extension in ["db-wal", "db-shm"] {
        std::fs::remove_file(f.path().with_extension(extension)).expect("remove");
    }
    std::fs::rename(&backup, f.path()).expect("replace");
    let error = session.page(PageLimit::default()).await.expect_err("ends");
    assert!(error.to_string().contains("was replaced"), "{error}");
    f.enqueue(messages("t", 3)).await.expect("enqueue");
    let lease = claim(&f.store, "d", "second").await;
    let error = f.store.open(&lease).await.map(drop).expect_err("a copy");
    assert!(matches!(error, StoreError::Foreign { .. }), "{error}");
    f.another_process().await.1.adopt().await.expect("adopt");
    read(&mut *lead(&f.store, "d", "second").await, 3).await;
}

#[tokio::test]
async fn showing_a_backup_changes_and_creates_no_file() {
    let f = fixture().await;
    let mut session = lead_all(&f, "d").await;
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    let all = read(&mut *session, 1).await;
    // Bytes 18 and 19 of the file are 1 with a rollback journal, and 2 with a write-ahead log.
    for (journal, mode) in [(1, 0o644), (1, 0o444), (2, 0o444)] {
        let directory = tempfile::tempdir().expect("directory");
        let path = directory.path().join("backup.db");
        copy_file(&f.path(), &path).await;
        let mut bytes = std::fs::read(&path).expect("read");
        bytes[18..20].fill(journal);
        std::fs::write(&path, &bytes).expect("write");
        std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).expect("chmod");
        let store = SqliteStore::open_existing(&path).await.expect("open");
        show_everything(&store, &all[0]).await;
        let created = files(directory.path());
        store.close().await;
        // A superuser can write the file, so SQLite opens its write-ahead log.
        let expected = if journal == 2 && rustix::process::getuid().is_root() {
            3
        } else {
            1
        };
        assert_eq!(created.len(), expected, "{created:?}");
        assert!(std::fs::read(&path).expect("read") == bytes);
    }
}
