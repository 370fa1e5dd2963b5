//! Files of earlier releases, newer files and corrupt files.

use std::path::{Path, PathBuf};

use outbox_core::{Admin, Inbox, Message, RESERVED_HEADERS, Store};
use outbox_migrations::{SQLITE_VERSION, sqlite};
use outbox_sqlite::{Outbox, SqliteInbox, SqliteStore};
use sqlx::AssertSqlSafe;
use tempfile::TempDir;
use uuid::Uuid;

/// Returns a new file in `directory` on which `sql` was run.
async fn file(directory: &TempDir, sql: &str) -> PathBuf {
    let path = directory.path().join(format!("{}.db", Uuid::now_v7()));
    run(&path, sql).await;
    path
}

async fn run(path: &Path, sql: &str) {
    let pool = outbox_sqlite::pool(path).await.expect("open");
    let sql = sqlx::raw_sql(AssertSqlSafe(sql.to_owned()));
    sql.execute(&pool).await.expect("run");
    pool.close().await;
}

/// Returns the SQL with which a release created its schema of `version`.
fn release(version: usize) -> String {
    let mut sql = "CREATE TABLE outbox_migrations (version integer PRIMARY KEY, description text \
                   NOT NULL, run_at integer NOT NULL) STRICT;"
        .to_owned();
    for script in &sqlite()[..version] {
        sql += script.sql;
        sql += &format!(
            "insert into outbox_migrations values ({}, '', 0);",
            script.version
        );
    }
    sql
}

async fn migrate(path: &Path) {
    let store = SqliteStore::open(path).await.expect("open");
    store.migrate().await.expect("migrate");
    store.close().await;
}

/// Returns every object's SQL without comments, quotes, case and white space.
async fn catalogue(path: &Path) -> Vec<String> {
    let pool = outbox_sqlite::pool(path).await.expect("open");
    let objects = "select sql from sqlite_schema where sql is not null order by name";
    let objects: Vec<String> = sqlx::query_scalar(objects)
        .fetch_all(&pool)
        .await
        .expect("read");
    pool.close().await;
    let plain = |sql: &String| {
        let code = sql.lines().flat_map(|line| line.split("--").next());
        let code = code.collect::<String>().to_lowercase();
        code.replace(|c: char| c.is_whitespace() || c == '"', "")
    };
    objects.iter().map(plain).collect()
}

#[tokio::test]
async fn upgraded_files_and_the_schema_files_equal_a_new_file() {
    let directory = tempfile::tempdir().expect("directory");
    let fresh = file(&directory, "").await;
    migrate(&fresh).await;
    let expected = catalogue(&fresh).await;
    assert!(expected.len() > 25, "{expected:?}");
    for version in [2, 10] {
        let path = file(&directory, &release(version)).await;
        migrate(&path).await;
        assert_eq!(catalogue(&path).await, expected, "from version {version}");
    }
    let schema = Path::new(env!("CARGO_MANIFEST_DIR")).join("../migrations/schema/sqlite");
    let files = std::fs::read_dir(schema).expect("the directory");
    let mut files: Vec<_> = files.map(|file| file.expect("a file").path()).collect();
    files.sort();
    let sql = files
        .iter()
        .map(|f| std::fs::read_to_string(f).expect("read"));
    let installed = file(&directory, &sql.collect::<String>()).await;
    assert_eq!(
        catalogue(&installed).await,
        expected,
        "migrations/schema/sqlite"
    );
}

/// Asserts that `migrate` fails with each of `parts` in its error, and changes no byte.
async fn assert_rejected(path: &Path, parts: &[&str]) {
    let before = std::fs::read(path).expect("read");
    let store = SqliteStore::open(path).await.expect("open");
    let error = store.migrate().await.expect_err("rejected").to_string();
    store.check().await.expect_err("rejected");
    store.close().await;
    for part in parts {
        assert!(error.contains(part), "{part}: {error}");
    }
    assert!(
        std::fs::read(path).expect("read") == before,
        "the file changed"
    );
}

#[tokio::test]
async fn newer_or_corrupt_file_is_rejected_and_left_unchanged() {
    let directory = tempfile::tempdir().expect("directory");
    let newer = release(10) + "insert into outbox_migrations values (99, '', 0)";
    let versions =
        format!("version 99, but this binary supports only up to version {SQLITE_VERSION}");
    assert_rejected(
        &file(&directory, &newer).await,
        &[&versions, "upgrade to a newer outbox"],
    )
    .await;

    let hole = release(6) + "delete from outbox_migrations where version = 4";
    let versions = format!("version 6, this binary at {SQLITE_VERSION}");
    let parts = ["migration 4 is missing", &versions, "backup"];
    assert_rejected(&file(&directory, &hole).await, &parts).await;

    // The last pages hold messages, which no migration reads.
    let messages = "with recursive n(i) as (select 1 union all select i + 1 from n where i < 100)
        insert into outbox_message (id, topic, created_at, payload) select x'01', 't', 0, zeroblob(500) from n";
    let path = file(&directory, &(release(2) + messages)).await;
    let mut bytes = std::fs::read(&path).expect("read");
    let last_page = bytes.len() - 4096;
    bytes[last_page..].fill(0xff);
    std::fs::write(&path, bytes).expect("write");
    let versions = format!("from version 2 to {SQLITE_VERSION}");
    assert_rejected(&path, &["corrupt", &versions, "backup"]).await;
}

#[tokio::test]
async fn inbox_only_file_of_each_release_keeps_its_rows() {
    let directory = tempfile::tempdir().expect("directory");
    let scripts = sqlite();
    for versions in [&[2][..], &[2, 7, 10]] {
        let id = Uuid::now_v7();
        let mut older: String = versions.iter().map(|v| scripts[v - 1].sql).collect();
        older += &format!(
            "insert into outbox_inbox values ('c', x'{}', 0);
             insert into outbox_inbox_dead (consumer, topic, partition, offset, payload, attempts, error, dead_at)
             values ('c', 't', 0, 7, x'', 1, 'no', 0)",
            id.simple()
        );
        let pool = outbox_sqlite::pool(file(&directory, &older).await).await;
        let pool = pool.expect("open");
        let inbox = SqliteInbox::new(pool.clone());
        inbox.migrate().await.expect("migrate");
        let mut tx = inbox.begin().await.expect("begin");
        let accepted = inbox.accept_many(&mut tx, "c", &[id, Uuid::now_v7()]).await;
        assert_eq!(accepted.expect("accept"), [false, true]);
        inbox.commit(tx).await.expect("commit");
        let rows = "select (select count(*) from outbox_inbox_dead), (select count(*) from outbox_inbox_pruned)";
        let rows: (i64, i64) = sqlx::query_as(rows).fetch_one(&pool).await.expect("read");
        assert_eq!(rows, (1, 0));
    }
}

#[tokio::test]
async fn writer_with_reserved_headers_works_before_and_after_the_upgrade() {
    let directory = tempfile::tempdir().expect("directory");
    let path = file(&directory, &release(2)).await;
    let pool = outbox_sqlite::pool(&path).await.expect("open");
    for _ in 0..2 {
        let mut tx = pool.begin_with("BEGIN IMMEDIATE").await.expect("begin");
        for name in RESERVED_HEADERS {
            let message = Message::bytes("t", "").header(name, "x");
            let enqueued = Outbox::default().enqueue(&mut tx, message).await;
            enqueued.expect(name);
        }
        tx.commit().await.expect("commit");
        migrate(&path).await;
    }
    let count = sqlx::query_scalar("select count(*) from outbox_message");
    let count: i64 = count.fetch_one(&pool).await.expect("read");
    assert_eq!(count, 10);
}
