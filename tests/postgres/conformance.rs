//! The store contract on PostgreSQL.

mod with_erase;
mod with_payloads;
mod with_timers;

use std::sync::Arc;

use async_trait::async_trait;
use outbox_core::{Admin, Message, Store, StoreError, Visitable};
use outbox_postgres::{Outbox, PostgresStore};
use outbox_tests::conformance::tampering::Tamper;
use outbox_tests::conformance::visiting::{Schema, Visits};
use outbox_tests::conformance::{Fixture, Open};
use outbox_tests::postgres::TestDb;
use sqlx::{AssertSqlSafe, ConnectOptions, Postgres, Transaction};
use uuid::Uuid;

use crate::stage::{connect, migrated};
use crate::visits::visitor;

/// A store in a database of its own.
struct PostgresFixture {
    database: TestDb,
    store: PostgresStore,
    outbox: Outbox,
    /// One for all visits, because it reuses what it has found.
    visitor: Arc<dyn Visitable>,
}

async fn fixture() -> PostgresFixture {
    PostgresFixture::on(migrated().await).await
}

impl PostgresFixture {
    async fn on(database: TestDb) -> Self {
        Self {
            store: connect(database.url(), "outbox").await,
            visitor: visitor(database.url(), "outbox"),
            database,
            outbox: Outbox::default(),
        }
    }

    async fn begin(&self, messages: Vec<Message>) -> Result<(Vec<Uuid>, Tx), StoreError> {
        let mut tx = self.database.pool().begin().await.expect("begin");
        let ids = self.outbox.enqueue_all(&mut tx, messages).await?;
        Ok((ids, tx))
    }
}

type Tx = Transaction<'static, Postgres>;

/// An open transaction.
struct OpenTransaction(Tx);

#[async_trait]
#[outbox_macros::outline]
impl Open for OpenTransaction {
    async fn commit(self: Box<Self>) {
        self.0.commit().await.expect("commit");
    }

    async fn roll_back(self: Box<Self>) {
        self.0.rollback().await.expect("roll back");
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Fixture for PostgresFixture {
    fn store(&self) -> Arc<dyn Store> {
        Arc::new(self.store.clone())
    }

    fn admin(&self) -> Arc<dyn Admin> {
        Arc::new(self.store.clone())
    }

    async fn another_process(&self) -> (Arc<dyn Store>, Arc<dyn Admin>) {
        let store = connect(self.database.url(), "outbox").await;
        (Arc::new(store.clone()), Arc::new(store))
    }

    async fn enqueue(&self, messages: Vec<Message>) -> Result<Vec<Uuid>, StoreError> {
        let (ids, tx) = self.begin(messages).await?;
        tx.commit().await.expect("commit");
        Ok(ids)
    }

    async fn enqueue_rolled_back(&self, messages: Vec<Message>) -> Result<(), StoreError> {
        let (_, tx) = self.begin(messages).await?;
        tx.rollback().await.expect("roll back");
        Ok(())
    }

    async fn enqueue_open(&self, messages: Vec<Message>) -> Result<Box<dyn Open>, StoreError> {
        let (_, tx) = self.begin(messages).await?;
        Ok(Box::new(OpenTransaction(tx)))
    }

    fn commits_late(&self) -> bool {
        true
    }

    async fn restart_sequence(&self) {
        let truncate = sqlx::query("truncate outbox.message restart identity");
        truncate
            .execute(self.database.pool())
            .await
            .expect("truncate");
    }

    /// Uses `CREATE DATABASE … TEMPLATE`, which allows no connections, so all are terminated.
    async fn copied(&self) -> Box<dyn Fixture> {
        let copy = TestDb::new().await;
        copy_database(&self.database, &copy).await;
        Box::new(Self::on(copy).await)
    }
}

/// Every row and sequence. A row's `xmax` shows that it was locked.
const CONTENTS: &str = "select string_agg(query_to_xml(format('select xmin::text as a, xmax::text as b, \
     t::text as c from %s t order by 3', oid::regclass), false, false, '')::text, '' order by relname) \
     || (select string_agg(concat(sequencename, last_value), ' ' order by sequencename) from pg_sequences) \
     from pg_class where relnamespace = 'outbox'::regnamespace and relkind = 'r'";

#[async_trait]
#[outbox_macros::outline]
impl Tamper for PostgresFixture {
    async fn writes(&self) -> String {
        let contents = sqlx::query_scalar(CONTENTS).fetch_one(self.database.pool());
        contents.await.expect("read every table")
    }

    async fn clear(&self, table: &str) {
        let truncate = match table {
            "progress" => "truncate outbox.progress_0, outbox.progress_1".to_owned(),
            _ => format!("truncate outbox.{table}"),
        };
        let cleared = sqlx::query(AssertSqlSafe(truncate)).execute(self.database.pool());
        cleared.await.expect("truncate");
    }

    async fn execute(&self, sql: &str) -> Result<(), String> {
        let query = sqlx::query(AssertSqlSafe(sql.replace("outbox_", "outbox.")));
        let done = query.execute(self.database.pool()).await;
        done.map(drop).map_err(|error| error.to_string())
    }

    async fn reset_cursors(&self) {
        for table in ["outbox_progress_0", "outbox_progress_1"] {
            let sql = format!("delete from {table} where cursor > 0");
            self.execute(&sql).await.expect("delete");
        }
    }

    async fn texts(&self, sql: &str) -> Vec<String> {
        let query = sqlx::query_scalar(AssertSqlSafe(sql.replace("outbox_", "outbox.")));
        query.fetch_all(self.database.pool()).await.expect(sql)
    }

    async fn end_partition(&self) {
        let advanced = self.execute("select setval('outbox_message_seq', 1000000)");
        advanced.await.expect("setval");
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Visits for PostgresFixture {
    fn visitor(&self) -> Arc<dyn Visitable> {
        self.visitor.clone()
    }

    fn visitor_of_missing_store(&self) -> Arc<dyn Visitable> {
        let (url, name) = (self.database.url(), self.database.name());
        visitor(&url.replace(name, "missing"), "outbox")
    }

    async fn visit_records(&self) -> i64 {
        let count = sqlx::query_scalar("select count(*) from outbox.visitor");
        count.fetch_one(self.database.pool()).await.expect("count")
    }

    async fn set_schema(&self, schema: Schema) {
        let change = match schema {
            Schema::Older => {
                "delete from outbox._additive_migrations where version = outbox.schema_version()"
            }
            Schema::Newer => "insert into outbox._migrations values (99, '', now(), true, '', 0)",
            Schema::Missing => "drop table outbox._migrations, outbox.visitor",
        };
        let changed = sqlx::query(change).execute(self.database.pool());
        changed.await.expect("change the schema");
    }
}

/// Fills `to` with a copy of `from`.
pub async fn copy_database(from: &TestDb, to: &TestDb) {
    let options = from
        .pool()
        .connect_options()
        .as_ref()
        .clone()
        .database("postgres");
    let mut admin = options.connect().await.expect("connect");
    let (from, to) = (from.name(), to.name());
    let cut = "select pg_terminate_backend(pid, 10000) from pg_stat_activity \
         where datname = any ($1)";
    // Retry, because a pool may reconnect in between.
    for attempt in 0.. {
        sqlx::query(cut)
            .bind([from, to])
            .execute(&mut admin)
            .await
            .expect("cut connections");
        let drop = format!("drop database if exists {to} with (force)");
        sqlx::query(AssertSqlSafe(drop))
            .execute(&mut admin)
            .await
            .expect("drop");
        let create = format!("create database {to} template {from}");
        match sqlx::query(AssertSqlSafe(create)).execute(&mut admin).await {
            Ok(_) => return,
            Err(error) => assert!(attempt < 20, "copy {from}: {error}"),
        }
    }
}

outbox_tests::store_conformance!(fixture);
outbox_tests::tampering_conformance!(fixture);
outbox_tests::visiting_conformance!(fixture);
outbox_tests::late_commit_conformance!(fixture);
