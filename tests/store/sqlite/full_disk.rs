//! A full disk: SQLite rolls the transaction back by itself, and sqlx does not notice.

use outbox_core::Store;

use super::{SqliteFixture, fixture};

async fn execute(f: &SqliteFixture, sql: &'static str) {
    sqlx::raw_sql(sql).execute(&f.pool).await.expect("execute");
}

/// Simulates a full disk: writing a heartbeat rolls its transaction back.
async fn fill(f: &SqliteFixture) {
    let full = "CREATE TRIGGER full BEFORE INSERT ON outbox_relay \
                BEGIN SELECT RAISE(ROLLBACK, 'database or disk is full'); END";
    execute(f, full).await;
}

#[tokio::test]
async fn relay_resumes_when_the_disk_has_space() {
    let f = fixture().await;
    fill(&f).await;
    let error = f.store.beat("a").await.expect_err("full");
    assert!(format!("{error:?}").contains("full"), "{error:?}");
    execute(&f, "DROP TRIGGER full").await;
    f.store.beat("a").await.expect("there is room");
}

#[tokio::test]
async fn service_resumes_when_the_disk_has_space() {
    const BEAT: &str = "INSERT INTO outbox_relay (instance, beat, beat_at) VALUES ('a', 1, 0)";
    let f = fixture().await;
    fill(&f).await;
    let mut tx = f.pool.begin_with("BEGIN IMMEDIATE").await.expect("begin");
    let full = sqlx::query(BEAT).execute(&mut *tx).await;
    full.expect_err("full");
    drop(tx);
    execute(&f, "DROP TRIGGER full").await;
    let tx = f.pool.begin_with("BEGIN IMMEDIATE").await;
    tx.expect("there is room")
        .rollback()
        .await
        .expect("roll back");
}
