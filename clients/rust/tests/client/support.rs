//! A database for one test, and messages that use every field.

use chrono::DateTime;
use commitsend::{Headers, Message, Uuid};
use diesel::connection::SimpleConnection;
use diesel::sql_types::BigInt;
use diesel::{Connection, PgConnection, RunQueryDsl};

pub type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub const EFFECT: &str = "insert into effect default values";
pub const AS_WRITER: &str = "set role outbox_writer";
pub const AS_READER: &str = "set role outbox_reader";
pub const ODD_SCHEMA: &str = "no\"such";
pub const NO_SCHEMA: &str = "schema \"no\"such\" does not exist. Hint: run `outbox init`";
pub const NO_WRITER: &str = "Hint: run `grant outbox_writer to ROLE`";
pub const NO_TRANSACTION: &str = "not in a transaction";
/// Statements that end a transaction without the driver's knowledge, and the error of `once`.
pub const ENDINGS: [(&str, &str); 2] = [
    ("rollback", "can only be used in transaction blocks"),
    ("rollback; begin", "does not exist"),
];
pub const ABORTED: &str = "current transaction is aborted";

/// Has the outbox schema and a table `effect`.
pub struct Database {
    pub url: String,
    name: String,
    server: PgConnection,
}

impl Database {
    /// Without either.
    pub fn empty() -> Outcome<Self> {
        let url = std::env::var("OUTBOX_TEST_POSTGRES_URL").map_err(
            |_| "OUTBOX_TEST_POSTGRES_URL is not set. Hint: run `cargo xtask test commitsend`",
        )?;
        let name = format!("commitsend_{}", Uuid::now_v7().simple());
        let mut server = PgConnection::establish(&url)?;
        server.batch_execute(&format!("create database {name} template template0"))?;
        let separator = if url.contains('?') { '&' } else { '?' };
        let url = format!("{url}{separator}dbname={name}");
        Ok(Self { url, name, server })
    }

    pub fn create() -> Outcome<Self> {
        let database = Self::empty()?;
        crate::migrate(&database.url)?;
        let mut conn = database.connect()?;
        conn.batch_execute("create table effect (); grant insert on effect to public")?;
        Ok(database)
    }

    pub fn connect(&self) -> Outcome<PgConnection> {
        Ok(PgConnection::establish(&self.url)?)
    }

    /// Counts the committed rows of a table.
    pub fn count(&self, table: &str) -> Outcome<i64> {
        let query = diesel::dsl::sql::<BigInt>(&format!("select count(*) from {table}"));
        Ok(query.get_result(&mut self.connect()?)?)
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        let statement = format!("drop database {} with (force)", self.name);
        if let Err(error) = self.server.batch_execute(&statement) {
            eprintln!("{statement}: {error}");
        }
    }
}

pub fn plain() -> Message {
    Message::bytes("t", "x")
}

/// Only the store can tell that this is too large.
pub fn invalid() -> Message {
    Message::bytes("t", vec![0; (1 << 20) + 1])
}

pub fn samples() -> Outcome<Vec<Message>> {
    let time = DateTime::from_timestamp_micros(4_000_000_000_123_456).ok_or("out of range")?;
    Ok(vec![
        Message::json("orders", &serde_json::json!({"id": 42}))?.key(42),
        Message::bytes("raw", vec![0, 255, b'\\'])
            .key("NULL")
            .content_type("image/png")
            .header("h", "{\"ü\", 'x'}\\")
            .deliver_after(time)
            .expires_at(time + chrono::TimeDelta::seconds(1)),
        Message::tombstone("users", Uuid::nil()),
        Message::bytes("raw", "").binary_key([0, 255]),
        plain(),
    ])
}

pub fn trace() -> Headers {
    Headers::from([("traceparent".to_owned(), "current".to_owned())])
}

#[track_caller]
pub fn assert_fails<T: std::fmt::Debug>(result: Result<T, impl Into<Failure>>, expected: &str) {
    let error = result.map_err(Into::into).expect_err(expected);
    let chain = std::iter::successors(Some(&*error as &dyn std::error::Error), |e| e.source());
    let text = chain
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(": ");
    assert!(text.contains(expected), "{text}");
}

type Failure = Box<dyn std::error::Error + Send + Sync>;
