//! Files that are missing, foreign, older, newer, or a service's own.

use outbox_core::{Admin, Message, Store, StoreError};
use outbox_sqlite::{Outbox, SqliteInbox, SqliteStore};
use outbox_tests::conformance::Fixture;
use outbox_tests::conformance::stage::*;
use sqlx::sqlite::SqlitePool;

use super::{SqliteFixture, fixture};

async fn execute(f: &SqliteFixture, sql: &'static str) {
    sqlx::raw_sql(sql).execute(&f.pool).await.expect("execute");
}

async fn empty_file() -> (tempfile::TempDir, SqliteStore, SqlitePool) {
    let folder = tempfile::tempdir().expect("folder");
    let path = folder.path().join("new.db");
    let store = SqliteStore::open(&path).await.expect("open");
    let pool = outbox_sqlite::pool(&path).await.expect("pool");
    (folder, store, pool)
}

fn assert_schema(error: &StoreError, cure: &str) {
    assert!(matches!(error, StoreError::Schema { .. }), "{error}");
    assert!(error.to_string().contains(cure), "{error}");
}

#[tokio::test]
async fn file_without_a_schema_gets_the_hint_from_every_call() {
    let (_folder, store, pool) = empty_file().await;
    let mut tx = pool.begin_with("BEGIN IMMEDIATE").await.expect("begin");
    let enqueued = Outbox::default()
        .enqueue(&mut tx, Message::bytes("t", ""))
        .await;
    assert_schema(&enqueued.expect_err("no schema"), "`outbox migrate`");
    tx.rollback().await.expect("roll back");
    assert_schema(
        &store.check().await.expect_err("no schema"),
        "`outbox migrate`",
    );
    assert_schema(
        &store.beat("a").await.expect_err("no schema"),
        "`outbox migrate`",
    );
    assert_schema(
        &store.status().await.expect_err("no schema"),
        "`outbox migrate`",
    );
    let declared = store.declare(&[destination("d", &["*"])]).await;
    assert_schema(&declared.expect_err("no schema"), "`outbox migrate`");
    let found = store.doctor().await.expect("doctor");
    assert_eq!(
        (found.len(), found[0].cure.as_str()),
        (1, "run `outbox migrate`")
    );
    store.migrate().await.expect("migrate");
    store.check().await.expect("check");
}

#[tokio::test]
async fn schema_of_another_version_is_rejected_with_a_hint() {
    let f = fixture().await;
    let lease = {
        f.admin()
            .declare(&[destination("d", &["*"])])
            .await
            .expect("declare");
        claim(&*f.store(), "d", "first").await
    };
    execute(
        &f,
        "INSERT INTO outbox_migrations VALUES (999, 'future', 0)",
    )
    .await;
    let newer = "upgrade to a newer outbox release";
    assert_schema(&f.store.check().await.expect_err("newer"), newer);
    assert_schema(&f.store.migrate().await.expect_err("newer"), newer);
    assert_schema(
        &f.store.open(&lease).await.map(drop).expect_err("newer"),
        newer,
    );
}

#[tokio::test]
async fn every_earlier_version_is_reported_and_upgraded() {
    const NOTE: &str = "INSERT INTO outbox_migrations VALUES (?, 'by hand', 0)";
    const TABLE: &str = "CREATE TABLE outbox_migrations \
         (version integer PRIMARY KEY, description text NOT NULL, run_at integer NOT NULL) STRICT";
    // Two letters with the same topic, partition and offset, which the current schema allows.
    const LETTERS: &str = "INSERT INTO outbox_inbox_dead \
         (consumer, message_id, topic, partition, offset, payload, attempts, error, dead_at) \
         VALUES ('c', x'01', 't', 0, 0, x'', 1, 'no', 0), ('c', x'02', 't', 0, 0, x'', 1, 'no', 0)";
    let scripts = outbox_migrations::sqlite();
    let cases = (0..scripts.len()).flat_map(|run| [(run, false), (run, true)]);
    for (run, inbox_first) in cases.skip(1) {
        let (_folder, store, pool) = empty_file().await;
        sqlx::raw_sql(TABLE).execute(&pool).await.expect("created");
        for script in &scripts[..run] {
            let made = sqlx::raw_sql(script.sql).execute(&pool).await;
            made.expect(script.description);
            let noted = sqlx::query(NOTE).bind(script.version).execute(&pool).await;
            noted.expect("noted");
        }
        assert_schema(&store.check().await.expect_err("older"), "`outbox migrate`");
        if inbox_first {
            let migrated = SqliteInbox::new(pool.clone()).migrate().await;
            migrated.expect("the inbox alone");
            sqlx::raw_sql(LETTERS)
                .execute(&pool)
                .await
                .expect("letters");
        }
        store.migrate().await.expect("migrate");
        let letters = "SELECT count(*) FROM outbox_inbox_dead";
        let letters: i64 = sqlx::query_scalar(letters)
            .fetch_one(&pool)
            .await
            .expect("letters");
        assert_eq!(letters, if inbox_first { 2 } else { 0 }, "from {run}");
        store.check().await.expect("check");
        store.status().await.expect("status");
    }
}

#[tokio::test]
async fn an_older_store_is_upgraded_with_its_rows() {
    let folder = tempfile::tempdir().expect("folder");
    let path = folder.path().join("outbox.db");
    let pool = outbox_sqlite::pool(&path).await.expect("open");
    let first = outbox_migrations::sqlite()[..2]
        .iter()
        .map(|script| script.sql);
    let older =
        "create table outbox_migrations (version integer primary key, description text not \
                 null, run_at integer not null) strict;
         insert into outbox_migrations values (1, 'tables', 0), (2, 'inbox', 0);
         insert into outbox_destination (name, config) values ('d', '{}');
         insert into outbox_lease (destination) values ('d');
         insert into outbox_delivery values ('d', 7, 't', 'k', 'dead', 3, null, 'no', 1, 1)";
    for sql in first.chain([older]) {
        sqlx::raw_sql(sql).execute(&pool).await.expect("older");
    }
    let store = SqliteStore::open(&path).await.expect("open");
    store.migrate().await.expect("migrate");
    store.check().await.expect("check");
    let row = "select state || attempts || last_error || publisher from outbox_delivery, outbox_destination \
               where seq = 7";
    let kept: String = sqlx::query_scalar(row)
        .fetch_one(&pool)
        .await
        .expect("kept");
    assert_eq!(kept, "dead3nod", "brokers know it as before");
}

#[tokio::test]
async fn a_missing_folder_and_a_foreign_file_are_named() {
    let folder = tempfile::tempdir().expect("folder");
    let missing = folder.path().join("no/such/outbox.db");
    for error in [
        SqliteStore::open(&missing)
            .await
            .map(drop)
            .expect_err("no folder"),
        outbox_sqlite::pool(&missing)
            .await
            .map(drop)
            .expect_err("no folder"),
    ] {
        let text = error.to_string();
        assert!(
            text.contains("no/such") && text.contains("mkdir -p"),
            "{text}"
        );
    }
    let text_file = folder.path().join("notes.txt");
    std::fs::write(
        &text_file,
        "not a database, but long enough to look like one\n".repeat(50),
    )
    .expect("write");
    let error = SqliteStore::open(&text_file)
        .await
        .map(drop)
        .expect_err("not a database");
    assert!(matches!(error, StoreError::Refused { .. }), "{error}");
    assert!(
        error.to_string().contains("not an SQLite database"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn processes_that_open_and_migrate_a_new_file_at_once_all_succeed() {
    for _ in 0..5 {
        let folder = tempfile::tempdir().expect("folder");
        let mut opening = tokio::task::JoinSet::new();
        for _ in 0..6 {
            let path = folder.path().join("new.db");
            opening.spawn(async move {
                let store = SqliteStore::open(path).await?;
                store.migrate().await?;
                store.check().await
            });
        }
        while let Some(opened) = opening.join_next().await {
            opened.expect("no panic").expect("open and migrate");
        }
    }
}

#[tokio::test]
async fn a_service_keeps_its_own_tables_in_the_same_file() {
    let f = fixture().await;
    execute(
        &f,
        "CREATE TABLE orders (id integer primary key autoincrement)",
    )
    .await;
    let mut session = lead_all(&f, "d").await;
    for commits in [true, false] {
        let mut tx = f.pool.begin_with("BEGIN IMMEDIATE").await.expect("begin");
        sqlx::query("INSERT INTO orders DEFAULT VALUES")
            .execute(&mut *tx)
            .await
            .expect("insert");
        f.outbox
            .enqueue(&mut tx, Message::bytes("t", "x"))
            .await
            .expect("enqueue");
        match commits {
            true => tx.commit().await.expect("commit"),
            false => tx.rollback().await.expect("roll back"),
        }
    }
    read(&mut *session, 1).await;
    nothing_more(&mut *session).await;
    let row = sqlx::query("SELECT count(*) FROM orders")
        .fetch_one(&f.pool)
        .await
        .expect("count");
    assert_eq!(sqlx::Row::get::<i64, _>(&row, 0), 1);
}

#[tokio::test]
async fn sequence_that_was_set_back_is_advanced_when_a_session_opens() {
    let f = fixture().await;
    let mut session = lead_all(&f, "d").await;
    f.enqueue(messages("t", 10)).await.expect("enqueue");
    let all = read(&mut *session, 10).await;
    session.settle(&through(all[9].seq)).await.expect("settle");
    execute(
        &f,
        "DELETE FROM outbox_message; DELETE FROM sqlite_sequence WHERE name = 'outbox_message'",
    )
    .await;
    let lease = claim(&*f.store(), "d", "second").await;
    let broken = f.store.doctor().await.expect("doctor");
    let sequence = broken.iter().find(|x| x.check == "sequence");
    assert!(sequence.expect("a finding").cure.contains("run a relay"));
    let mut session = f.store.open(&lease).await.expect("repaired");
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    assert_eq!(read(&mut *session, 1).await[0].seq, 11);
}

#[tokio::test]
async fn doctor_reports_each_problem() {
    let f = fixture().await;
    let mut session = lead_all(&f, "d").await;
    f.enqueue(keyed("t", "k", 3)).await.expect("enqueue");
    let all = read(&mut *session, 3).await;
    let rows = vec![
        row(&all[0], outbox_core::DeliveryState::Dead),
        row(&all[1], outbox_core::DeliveryState::Retrying),
    ];
    settle_rows(&mut *session, &all, rows).await;
    execute(&f, "DELETE FROM outbox_message WHERE seq = 2").await;
    let found = f.store.doctor().await.expect("doctor");
    let bad: Vec<_> = found
        .iter()
        .filter(|x| x.severity > outbox_core::Severity::Ok)
        .map(|x| (x.check.as_str(), x.severity))
        .collect();
    let expected = [
        ("orphans", outbox_core::Severity::Error),
        ("dead", outbox_core::Severity::Warning),
        ("waiting", outbox_core::Severity::Warning),
    ];
    assert_eq!(bad, expected);
}

#[tokio::test]
async fn a_destination_out_of_bounds_is_refused_and_changes_nothing() {
    let f = fixture().await;
    let many = vec!["a"; outbox_core::limits::PATTERNS_MAX + 1];
    let long = "d".repeat(outbox_core::limits::NAME_BYTES_MAX + 1);
    let bad = [
        (destination("", &["*"]), "\"\""),
        (destination("Orders", &["*"]), "\"Orders\""),
        (destination("a b", &["*"]), "\"a b\""),
        (destination(&long, &["*"]), "64 bytes"),
        (
            destination("d", &many),
            "65 topic patterns, the limit is 64",
        ),
    ];
    for (bad, words) in bad {
        let declared = [destination("good", &["*"]), bad];
        let error = f
            .store
            .declare(&declared)
            .await
            .expect_err("refused")
            .to_string();
        assert!(error.contains(words), "{words:?} in {error:?}");
    }
    assert!(status(&f).await.destinations.is_empty());
}
