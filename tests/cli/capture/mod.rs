//! `outbox capture` against PostgreSQL.

mod backfill;
mod installing;
mod long_from_debezium;
mod mapping;
mod presets;

use std::time::{Duration, Instant};

use outbox_tests::postgres::{Server, TestDb};
use serde_json::Value;
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use tokio::sync::OnceCell;

use crate::harness::{PATIENCE, Place, Ran, Running};

const USAGE: i32 = 2;
const CONFIG: i32 = 3;
const SCHEMA: i32 = 6;
const REFUSED: i32 = 7;
const NOT_FOUND: i32 = 8;

const EVENTS: &str = "create table events (
    id bigint generated always as identity primary key,
    type text default 'placed', k text, body jsonb, sent boolean not null default false)";

/// The arguments that capture [`EVENTS`].
const MAP: &str = "events --topic orders.{type} --payload body --key k --id id";

/// A database with an outbox.
struct Shop {
    place: Place,
    database: TestDb,
}

impl Shop {
    async fn new(tables: &str) -> Self {
        static TEMPLATE: OnceCell<String> = OnceCell::const_new();
        let place = Place::new();
        let migrate = async || {
            let server = Server::shared().await.expect("PostgreSQL");
            let name = server.create_database().await.expect("a database");
            place
                .run(&["migrate", "--store", &server.url(&name)])
                .ended_with(0);
            name
        };
        let database = TestDb::copy_of(TEMPLATE.get_or_init(migrate).await).await;
        let shop = Self { place, database };
        shop.sql(tables).await;
        shop
    }

    /// Starts `outbox capture` with the words of `line`, followed by `more`.
    fn start(&self, url: &str, line: &str, more: &[&str]) -> Running {
        let mut arguments = vec!["capture", "--store", url];
        arguments.extend(line.split_whitespace().chain(more.iter().copied()));
        self.place.start(&arguments)
    }

    fn capture(&self, line: &str, more: &[&str]) -> Ran {
        self.start(self.database.url(), line, more).output()
    }

    /// Returns the JSON report of a command that must succeed.
    #[track_caller]
    fn report(&self, line: &str, more: &[&str]) -> Value {
        self.capture(&format!("--json {line}"), more)
            .ended_with(0)
            .json()
    }

    async fn connect(&self) -> PgConnection {
        PgConnection::connect(self.database.url())
            .await
            .expect("a connection")
    }

    async fn sql(&self, sql: &str) {
        let mut connection = self.database.pool().acquire().await.expect("a connection");
        execute(&mut connection, sql).await.expect(sql);
    }

    async fn value(&self, expression: &str) -> Value {
        let query = AssertSqlSafe(format!("select coalesce(to_jsonb(({expression})), 'null')"));
        let value = sqlx::query_scalar(query).fetch_one(self.database.pool());
        value.await.expect(expression)
    }

    /// Returns an array with `expression` for each message, in order. `body` is the payload's text.
    async fn messages(&self, expression: &str) -> Value {
        let expression = expression.replace("body", "convert_from(payload, 'UTF8')");
        let all = format!("coalesce(jsonb_agg({expression} order by seq), '[]')");
        self.value(&format!("select {all} from outbox.message"))
            .await
    }

    /// Returns the number of capture functions and triggers.
    async fn objects(&self) -> Value {
        self.value(
            "(select count(*) from pg_proc where proname like 'outbox_capture%')
             + (select count(*) from pg_trigger where tgname = 'outbox_capture')",
        )
        .await
    }

    async fn wait_until(&self, condition: &str) {
        let deadline = Instant::now() + PATIENCE;
        while self.value(condition).await != true {
            assert!(Instant::now() < deadline, "timed out: {condition}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until a command asks for the lock that blocks the writers of [`EVENTS`].
    async fn wait_for_lock_request(&self) {
        self.wait_until(
            "exists (select from pg_locks l join pg_database d on d.oid = l.database
                      where d.datname = current_database() and relation = 'events'::regclass
                        and mode = 'ShareRowExclusiveLock' and not granted)",
        )
        .await;
    }
}

async fn execute(connection: &mut PgConnection, sql: &str) -> sqlx::Result<()> {
    let sql = sqlx::raw_sql(AssertSqlSafe(sql.to_owned()));
    sql.execute(connection).await.map(drop)
}
