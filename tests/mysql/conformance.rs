//! The store and inbox conformance suites, on each server.

mod with_erase;
mod with_payloads;
mod with_timers;

use std::sync::Arc;

use async_trait::async_trait;
use outbox_core::{Admin, Message, Store, StoreError, Visitable};
use outbox_mysql::{ConnectionSettings, MySqlInbox, MySqlStore, MySqlVisitor, Outbox};
use outbox_tests::conformance::inbox_admin::InboxFixture;
use outbox_tests::conformance::tampering::Tamper;
use outbox_tests::conformance::visiting::{Schema, Visits};
use outbox_tests::conformance::{Fixture, Open};
use outbox_tests::mysql::{Flavor, TestDb};
use sqlx::{AssertSqlSafe, Executor, MySql, Row, Transaction};
use uuid::Uuid;

/// A migrated store in a database of its own.
pub struct MySqlFixture {
    pub db: TestDb,
    pub store: MySqlStore,
}

impl MySqlFixture {
    pub async fn new(flavor: Flavor) -> Self {
        Self::of(TestDb::new(flavor).await).await
    }

    pub async fn of(db: TestDb) -> Self {
        let store = db.migrated().await;
        store.create_status_view().await.expect("the view");
        Self { db, store }
    }

    async fn begin(&self, messages: Vec<Message>) -> Result<(Vec<Uuid>, Tx), StoreError> {
        let mut tx = self.db.pool().begin().await.expect("begin");
        let ids = Outbox::default().enqueue_all(&mut tx, messages).await?;
        Ok((ids, Tx(tx)))
    }
}

struct Tx(Transaction<'static, MySql>);

#[async_trait]
#[outbox_macros::outline]
impl Open for Tx {
    async fn commit(self: Box<Self>) {
        self.0.commit().await.expect("commit");
    }

    async fn roll_back(self: Box<Self>) {
        self.0.rollback().await.expect("roll back");
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Fixture for MySqlFixture {
    fn store(&self) -> Arc<dyn Store> {
        Arc::new(self.store.clone())
    }

    fn admin(&self) -> Arc<dyn Admin> {
        Arc::new(self.store.clone())
    }

    async fn another_process(&self) -> (Arc<dyn Store>, Arc<dyn Admin>) {
        let store = MySqlStore::connect(&self.db.url()).await.expect("connect");
        (Arc::new(store.clone()), Arc::new(store))
    }

    async fn enqueue(&self, messages: Vec<Message>) -> Result<Vec<Uuid>, StoreError> {
        let (ids, tx) = self.begin(messages).await?;
        Box::new(tx).commit().await;
        Ok(ids)
    }

    async fn enqueue_rolled_back(&self, messages: Vec<Message>) -> Result<(), StoreError> {
        Box::new(self.begin(messages).await?.1).roll_back().await;
        Ok(())
    }

    async fn enqueue_open(&self, messages: Vec<Message>) -> Result<Box<dyn Open>, StoreError> {
        Ok(Box::new(self.begin(messages).await?.1))
    }

    /// A message gets its seq after its commit.
    fn commits_late(&self) -> bool {
        false
    }

    async fn copied(&self) -> Box<dyn Fixture> {
        let copy = Self::new(self.db.flavor()).await;
        let mut load = "set foreign_key_checks = 0;".to_owned();
        for table in outbox_migrations::mysql()
            .iter()
            .flat_map(|m| m.creates("table"))
        {
            load += &format!(
                "replace into {table} select * from {}.{table};",
                self.db.name()
            );
        }
        copy.db.run(&(load + "set foreign_key_checks = 1")).await;
        Box::new(copy)
    }

    async fn restart_sequence(&self) {
        let reset = "truncate outbox_message; delete from outbox_run; delete from outbox_head; \
             insert into outbox_head (one) values (1)";
        self.db.run(reset).await;
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Tamper for MySqlFixture {
    async fn writes(&self) -> String {
        let tables = outbox_migrations::mysql().iter();
        let tables: Vec<_> = tables.flat_map(|m| m.creates("table")).collect();
        let checksum = AssertSqlSafe(format!("checksum table {}", tables.join(", ")));
        let rows = self.db.pool().fetch_all(checksum).await.expect("checksum");
        let sums = rows.iter().map(|row| row.get_unchecked::<String, _>(1));
        sums.collect::<Vec<_>>().join(" ")
    }

    async fn clear(&self, table: &str) {
        self.db.run(&format!("delete from outbox_{table}")).await;
    }

    async fn execute(&self, sql: &str) -> Result<(), String> {
        let done = self.db.pool().execute(AssertSqlSafe(sql.to_owned())).await;
        done.map(drop).map_err(|error| error.to_string())
    }

    async fn reset_cursors(&self) {
        let reset = self.execute("update outbox_progress set cursor_seq = 0");
        reset.await.expect("update");
    }

    async fn texts(&self, sql: &str) -> Vec<String> {
        let rows = self.db.pool().fetch_all(AssertSqlSafe(sql.to_owned()));
        let rows = rows.await.expect(sql);
        rows.iter().map(|row| row.get_unchecked(0)).collect()
    }
}

/// Returns a visitor with the default settings.
pub fn visitor(url: &str) -> Arc<dyn Visitable> {
    Arc::new(MySqlVisitor::new(url, ConnectionSettings::default()).expect("a valid URL"))
}

#[async_trait]
#[outbox_macros::outline]
impl Visits for MySqlFixture {
    fn visitor(&self) -> Arc<dyn Visitable> {
        visitor(&self.db.url())
    }

    fn visitor_of_missing_store(&self) -> Arc<dyn Visitable> {
        visitor(&format!("{}_missing", self.db.url()))
    }

    async fn visit_records(&self) -> i64 {
        self.db.number("select count(*) from outbox_visit").await
    }

    async fn set_schema(&self, schema: Schema) {
        let change = match schema {
            Schema::Older => "delete from outbox_migrations order by version desc limit 1",
            Schema::Newer => "insert into outbox_migrations values (99, '', false, '', now())",
            Schema::Missing => "drop table outbox_migrations, outbox_visit",
        };
        self.db.run(change).await;
    }
}

struct Inboxes {
    db: TestDb,
    inbox: MySqlInbox,
}

#[async_trait]
#[outbox_macros::outline]
impl InboxFixture for Inboxes {
    type Inbox = MySqlInbox;

    fn inbox(&self) -> &MySqlInbox {
        &self.inbox
    }

    async fn migrate(&self) {
        self.inbox.migrate().await.expect("migrate");
    }

    async fn age_by_a_day(&self) {
        self.db
            .run("update outbox_inbox set accepted_at = accepted_at - interval 1 day")
            .await;
    }

    async fn disconnect(&self) {
        self.db.pool().close().await;
    }
}

macro_rules! suites {
    ($($server:ident: $flavor:expr,)*) => {$(
        mod $server {
            use super::*;

            async fn store() -> MySqlFixture {
                MySqlFixture::new($flavor).await
            }

            async fn inbox() -> Inboxes {
                let db = TestDb::new($flavor).await;
                let inbox = MySqlInbox::new(db.pool().clone());
                Inboxes { db, inbox }
            }

            outbox_tests::store_conformance!(store);
            outbox_tests::tampering_conformance!(store);
            outbox_tests::visiting_conformance!(store);
            outbox_tests::inbox_admin_conformance!(inbox);
        }
    )*};
}

suites! {
    mysql: Flavor::MYSQL,
    mariadb: Flavor::MariaDb,
    long_oldest: Flavor::OLDEST,
    long_newest: Flavor::NEWEST,
}
