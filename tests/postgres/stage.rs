//! A migrated store in a database of its own, and direct access to its tables.

use outbox_core::{Admin, Message, Seq, Session};
use outbox_postgres::{Outbox, PostgresOptions, PostgresStore};
use outbox_tests::conformance::stage::{destination, lead};
use outbox_tests::postgres::{Server, TestDb};
use sqlx::postgres::PgPool;
use sqlx::{Postgres, Transaction};
use tokio::sync::OnceCell;

/// How many gaps the store holds, of all destinations.
pub const GAPS_STORED: &str = "select count(*) from outbox.progress p, unnest(p.gaps)";

/// The template for migrated stores. A copy takes a tenth of the time of a migration.
static MIGRATED: OnceCell<String> = OnceCell::const_new();

/// A database of its own, with a migrated store in it.
pub async fn migrated() -> TestDb {
    let migrate = async || {
        let server = Server::shared().await.expect("a server");
        let name = server.create_database().await.expect("a database");
        let store = connect(&server.url(&name), "outbox").await;
        store.migrate().await.expect("migrate");
        name
    };
    TestDb::copy_of(MIGRATED.get_or_init(migrate).await).await
}

/// A store with its database.
pub struct Stage {
    pub store: PostgresStore,
    pub database: TestDb,
}

impl Stage {
    /// A new store, migrated.
    pub async fn new() -> Self {
        let database = migrated().await;
        let store = connect(database.url(), "outbox").await;
        Self { store, database }
    }

    /// Declares a destination for everything and leads it.
    pub async fn lead_all(&self, name: &str) -> Box<dyn Session> {
        let declared = [destination(name, &["*"])];
        self.store.declare(&declared).await.expect("declare");
        lead(&self.store, name, "first").await
    }

    /// A superuser's connections.
    pub fn pool(&self) -> &PgPool {
        self.database.pool()
    }

    /// Enqueues `messages` in one transaction.
    pub async fn enqueue(&self, messages: Vec<Message>) {
        let tx = self.enqueue_open(messages).await;
        tx.commit().await.expect("commit");
    }

    /// Enqueues `messages` in a transaction that stays open.
    pub async fn enqueue_open(&self, messages: Vec<Message>) -> Transaction<'static, Postgres> {
        let mut tx = self.pool().begin().await.expect("begin");
        Outbox::default()
            .enqueue_all(&mut tx, messages)
            .await
            .expect("enqueue");
        tx
    }

    /// Runs one statement as a superuser.
    pub async fn run(&self, sql: &'static str) {
        sqlx::raw_sql(sql)
            .execute(self.pool())
            .await
            .unwrap_or_else(|e| panic!("{sql}: {e}"));
    }

    /// Runs a query that returns one number.
    pub async fn number(&self, sql: &'static str) -> i64 {
        let number = sqlx::query_scalar(sql).fetch_one(self.pool()).await;
        number.unwrap_or_else(|e| panic!("{sql}: {e}"))
    }

    /// Lets the next message get the seq after `seq`, as if that many had been enqueued.
    pub async fn skip_to(&self, seq: Seq) {
        sqlx::query("select setval('outbox.message_seq', $1)")
            .bind(seq)
            .execute(self.pool())
            .await
            .expect("setval");
    }
}

/// Opens a store with its own connections, as another process would.
pub async fn connect(url: &str, schema: &str) -> PostgresStore {
    let options = PostgresOptions {
        url: url.to_owned(),
        schema: schema.to_owned(),
        ..PostgresOptions::default()
    };
    PostgresStore::connect(options).await.expect("connect")
}
