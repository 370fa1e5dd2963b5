//! `outbox capture` against PostgreSQL, and in `mysql` against MySQL and MariaDB.

mod backfill;
mod installing;
#[cfg(feature = "test-brokers")]
mod long_from_debezium;
mod mapping;
mod mysql;
mod presets;
mod tenants;
mod unmappable;
mod watching;

use std::time::{Duration, Instant};

use outbox_tests::postgres::{Server, TestDb};
use serde_json::Value;
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use tokio::sync::OnceCell;

use crate::harness::{PATIENCE, Place, Ran, Running, wait_for};

const FAILED: i32 = 1;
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

/// Returns an object with the state of each table in `--list`, which must exit with `code`.
#[track_caller]
fn states(place: &Place, url: &str, code: i32) -> Value {
    let ran = place.run(&["capture", "--list", "--json", "--store", url]);
    let listed = ran.ended_with(code).json();
    let captures = listed["captures"].as_array().expect("a list").iter();
    let state = |c: &Value| {
        (
            c["table"].as_str().expect("a name").to_owned(),
            c["state"].clone(),
        )
    };
    Value::Object(captures.map(state).collect())
}

/// Returns the texts of the errors that `outbox doctor` reports for the check `capture`.
#[track_caller]
fn errors(place: &Place, url: &str) -> Vec<String> {
    let report = place
        .run(&["doctor", "--json", "--store", url])
        .ended_with(FAILED)
        .json();
    let findings = report["findings"].as_array().expect("a list").iter();
    let errors = findings.filter(|f| f["check"] == "capture" && f["severity"] == "error");
    errors
        .map(|f| f["text"].as_str().expect("a text").to_owned())
        .collect()
}

/// Checks that a relay sends the only message of topic `t` once an edit has repaired it, and that
/// it is dead with `cause` until then.
#[track_caller]
fn repair(place: &Place, url: &str, cause: &str) {
    let start = |line: &str| {
        place
            .start(&[&line.split(' ').collect::<Vec<_>>()[..], &["--store", url]].concat())
            .output()
    };
    let flags = ["--broker", "log:./log", "--topics", "t"];
    let relay = place.start_logging(
        &[&["relay", "--store", url][..], &flags].concat(),
        "relay.log",
    );
    let dead = wait_for("the message is dead", || {
        let listed = start("dead list --json");
        let listed = (listed.code == Some(0)).then(|| listed.json())?;
        listed["exceptions"].get(0).cloned()
    });
    assert_eq!(dead["state"], "dead", "{dead}");
    let error = dead["last_error"].as_str().expect("a cause");
    assert!(
        error.starts_with(&format!("capture failed: {cause}")),
        "{error}"
    );
    let patch = r#"[{"op":"replace","path":"/payload","value":"repaired"},{"op":"remove","path":"/headers/outbox-capture-error"}]"#;
    let destination = dead["destination"].as_str().expect("a name");
    start(&format!(
        "dead edit -d {destination} --all --yes --patch {patch}"
    ))
    .ended_with(0);
    let sent = wait_for("the message is sent", || {
        let tail = place
            .run(&["log", "tail", "--topic=t", "--dir", "log", "--json"])
            .stdout;
        tail.contains("repaired").then_some(tail)
    });
    for absent in ["not JSON", "outbox-capture-error", "1970-"] {
        assert!(!sent.contains(&format!("\"{absent}")), "{sent}");
    }
    relay.terminate().ended_with(0);
}
