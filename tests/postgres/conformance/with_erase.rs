//! Erasure.

use std::sync::Arc;

use async_trait::async_trait;
use outbox_core::{Erase, Erased, InboxAdmin, Message, PreparedStore, Subjects};
use outbox_postgres::{PostgresOptions, PostgresStore};
use outbox_tests::conformance::Fixture;
use outbox_tests::conformance::erasing::{Erasing, Held, INVALID, MARKER, personal, subjects};
use outbox_tests::conformance::stage::{lead_all, read, through};
use serde_json::json;
use sqlx::{AssertSqlSafe, Connection, PgConnection};

use super::{PostgresFixture, fixture};

#[async_trait]
#[outbox_macros::outline]
impl Erasing for PostgresFixture {
    async fn tables_with(&self, text: &str) -> Vec<String> {
        let pool = self.database.pool();
        let tables = "select relname::text from pg_class where relnamespace = 'outbox'::regnamespace \
                      and relkind in ('r', 'p', 'v') and not relispartition order by 1";
        let tables: Vec<String> = sqlx::query_scalar(tables)
            .fetch_all(pool)
            .await
            .expect("list");
        let mut found = Vec::new();
        for table in tables {
            let scan = format!(
                "select exists (select from outbox.{table} r \
                 where r::text ~ ($1 || '|' || encode(convert_to($1, 'UTF8'), 'hex')))"
            );
            let has = sqlx::query_scalar(AssertSqlSafe(scan))
                .bind(text)
                .fetch_one(pool);
            let has: bool = has.await.expect("scan");
            found.extend(has.then_some(table));
        }
        found
    }

    fn inbox(&self) -> Arc<dyn InboxAdmin> {
        Arc::new(self.store.inbox())
    }

    async fn hold(&self, message: &Message, held: Held) {
        let defer = "select outbox.inbox_defer('c', repeat($1, 3), $2, 0, 0, convert_to($3, 'UTF8'), \
             $4, null, $5::jsonb -> 'headers', convert_to($5, 'UTF8'), 0, null, \
             convert_from($4, 'UTF8'), $6, null, 9, 9, true)";
        let envelope = json!({"topic": message.topic, "headers": message.headers});
        let query = sqlx::query(defer)
            .bind(message.id.simple().to_string())
            .bind(&message.topic)
            .bind(&message.key)
            .bind(&message.payload[..])
            .bind(envelope.to_string())
            .bind((held == Held::Deferred).then_some(60_000_i64));
        query.execute(self.database.pool()).await.expect("defer");
    }

    fn prepared(&self) -> Option<&dyn PreparedStore> {
        Some(&self.store)
    }

    async fn erase_rolled_back(&self, subjects: &Subjects) -> [Erased; 2] {
        let mut tx = self.database.pool().begin().await.expect("begin");
        let preview = self.outbox.preview_erase(&mut tx, subjects).await;
        let erased = self.outbox.erase(&mut tx, subjects).await;
        tx.rollback().await.expect("roll back");
        [preview.expect("preview"), erased.expect("erase")]
    }
}

outbox_tests::erasing_conformance!(fixture);

#[tokio::test]
async fn kept_copies_and_records_without_a_message_are_erased() {
    let f = fixture().await;
    let mut session = lead_all(&f, "d").await;
    f.enqueue(vec![personal(), personal()])
        .await
        .expect("enqueue");
    let last = read(&mut *session, 2).await[1].seq;
    session.settle(&through(last)).await.expect("settle");
    let retention = "insert into outbox.kept select * from outbox.message where seq = 1; \
         insert into outbox.delivery (destination, seq, topic, key, state) \
         select 'd', seq, topic, key, case seq when 1 then 'dead' else 'discarded' end from outbox.message; \
         insert into outbox.attempt select 'd', seq, 0, 1, now(), key from outbox.message; \
         truncate outbox.message";
    sqlx::raw_sql(retention)
        .execute(f.database.pool())
        .await
        .expect("empty the partition");
    let places = ["attempt", "delivery", "kept", "message_status"];
    assert_eq!(f.tables_with(MARKER).await, places);
    let erased = f.store.erase(&subjects(json!({"keys": [MARKER]}))).await;
    assert_eq!(erased.expect("erase").unsent, 1);
    assert_eq!(f.tables_with(MARKER).await, [""; 0]);
}

#[tokio::test]
async fn erasure_that_reports_a_deadlock_changes_nothing_and_says_so() {
    let f = fixture().await;
    f.enqueue(vec![personal()]).await.expect("enqueue");
    let trigger = "create function deadlock() returns trigger language plpgsql \
         as $$ begin raise deadlock_detected; end $$; \
         create trigger deadlock after update on outbox.message \
         for each row execute function public.deadlock()";
    let created = sqlx::raw_sql(trigger).execute(f.database.pool()).await;
    created.expect("create the trigger");
    let url = f.database.login("outbox_operator").await.expect("a login");
    let options = PostgresOptions {
        url,
        ..PostgresOptions::default()
    };
    let store = PostgresStore::connect(options).await.expect("connect");
    let erased = store.erase(&subjects(json!({"keys": [MARKER]}))).await;
    let error = erased.expect_err("a deadlock").to_string();
    assert!(
        error.contains("deadlocked") && error.contains("repeat it"),
        "{error}"
    );
    assert_eq!(f.tables_with(MARKER).await, ["message"]);
}

#[tokio::test]
async fn function_needs_an_operator_valid_subjects_and_read_committed() {
    let f = fixture().await;
    f.enqueue(vec![personal()]).await.expect("enqueue");
    let connect = async |role| {
        let url = f.database.login(role).await.expect("a login");
        PgConnection::connect(&url).await.expect("connect")
    };
    let error = async |connection: &mut PgConnection, subjects: &str| {
        let call = sqlx::query("select outbox.erase($1::jsonb)").bind(subjects.to_owned());
        let error = call.execute(connection).await.expect_err(subjects);
        let error = error.into_database_error().expect("from the server");
        format!("{} {}", error.code().expect("a code"), error.message())
    };
    let valid = json!({"keys": [MARKER]}).to_string();
    for role in ["outbox_writer", "outbox_relay", "outbox_reader"] {
        assert!(
            error(&mut connect(role).await, &valid)
                .await
                .starts_with("42501")
        );
    }
    let mut operator = connect("outbox_operator").await;
    for (subjects, problem) in INVALID {
        let error = error(&mut operator, subjects).await;
        assert!(
            error.starts_with("22023") && error.contains(problem),
            "{error}"
        );
    }
    let begin = operator.begin_with("begin isolation level repeatable read");
    let mut tx = begin.await.expect("begin");
    assert!(error(&mut tx, &valid).await.starts_with("25000"));
    tx.rollback().await.expect("roll back");
    let erased = f
        .outbox
        .erase(&mut operator, &subjects(json!({"keys": [MARKER]})))
        .await;
    assert_eq!(erased.expect("erase").messages, 1);
}
