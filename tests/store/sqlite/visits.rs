//! What a visit and a closed store leave in the directory.

use std::time::Duration;

use outbox_core::{Admin, Store, StoreError, Visitable};
use outbox_sqlite::{SqliteStore, SqliteVisitor};

const HOUR: Duration = Duration::from_secs(3_600);

/// SQLite removes the write-ahead log when the last connection closes.
#[tokio::test]
async fn visit_and_close_leave_no_connection() {
    let directory = tempfile::tempdir().expect("directory");
    let path = directory.path().join("outbox.db");
    let log = directory.path().join("outbox.db-wal");
    let store = SqliteStore::open(&path).await.expect("open");
    store.migrate().await.expect("migrate");
    store.backlogs().await.expect("backlogs");
    assert!(log.exists());
    Store::close(&store).await;
    assert!(!log.exists());
    let visitor = SqliteVisitor::new(&path);
    visitor.visit("relay", HOUR).await.expect("visit");
    assert!(!log.exists());
}

#[tokio::test]
async fn visit_does_not_change_a_file_that_is_no_store() {
    let directory = tempfile::tempdir().expect("directory");
    let path = directory.path().join("outbox.db");
    for (content, problem) in [("", "outbox migrate"), ("some text", "not an SQLite")] {
        std::fs::write(&path, content).expect("write");
        let visit = SqliteVisitor::new(&path).visit("relay", HOUR).await;
        let error = visit.expect_err("no store").to_string();
        assert!(error.contains(problem), "{error}");
        assert_eq!(std::fs::read_to_string(&path).expect("read"), content);
    }
    let visit = SqliteVisitor::new(&directory).visit("relay", HOUR).await;
    assert!(
        matches!(visit, Err(StoreError::Refused { .. })),
        "{visit:?}"
    );
}
