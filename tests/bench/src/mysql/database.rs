//! A database with the tables of every side, and the SQL that writes backlogs.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use outbox_core::Admin;
use outbox_mysql::MySqlStore;
use outbox_tests::servers::{Server, debezium};
use sqlx::{AssertSqlSafe, Connection, Executor, MySqlConnection};

use super::skip_locked;

/// The topic of every message.
pub const TOPIC: &str = "orders";

pub const KEYS: u64 = 4_000;

/// The size of a payload, except in the row `backlog`.
pub const PAYLOAD_BYTES: usize = 300;

/// Messages in each transaction of a backlog.
const MESSAGES_PER_TRANSACTION: u64 = 1_000;

/// A server that changes fewer pages in 250 ms is not purging.
const IDLE_PAGE_WRITES: i64 = 100;

const PURGED_WITHIN: Duration = Duration::from_secs(120);

const READS_BINLOG_WITHIN: Duration = Duration::from_secs(60);

/// Removes the destinations and every seq, so that the messages are a new backlog.
const RESET: &str = "
    delete from outbox_destination; delete from outbox_relay; truncate outbox_run;
    update outbox_head set last_seq = 0, high_n = 0, high_id = null, gaps = null,
                           sequenced_at = null, version = version + 1";

/// Where a backlog is written.
#[derive(Clone, Copy)]
pub enum Table {
    /// `outbox_message`, with the rows that the procedures would write.
    Outbox,
    Debezium,
    /// The table of the `SKIP LOCKED` relay, for this destination.
    Queue(u64),
}

pub struct Database {
    /// The URL for `root`. No side uses TLS.
    pub url: String,
    pub connection: MySqlConnection,
    /// The last auto-increment number that was used.
    pub last_n: u64,
    pub payload_bytes: usize,
    name: String,
}

impl Database {
    pub async fn create(server: &Server, name: &str) -> Result<Self> {
        let mut database = Self {
            url: format!("{}/{name}?ssl-mode=DISABLED", server.url()),
            connection: MySqlConnection::connect(server.url()).await?,
            last_n: 0,
            payload_bytes: PAYLOAD_BYTES,
            name: name.to_owned(),
        };
        let numbers = (1..=MESSAGES_PER_TRANSACTION).map(|i| format!("({i})"));
        let tables = format!(
            "create database {name}; use {name}; {}; {}; \
             create table numbers (i bigint primary key); insert into numbers values {}",
            debezium::MYSQL_TABLE,
            skip_locked::TABLE,
            numbers.collect::<Vec<_>>().join(",")
        );
        database.run(&tables).await?;
        let store = MySqlStore::connect(&database.url).await?;
        store.migrate().await?;
        store.close().await;
        Ok(database)
    }

    /// Writes `count` messages. Their numbers are explicit, because `INSERT … SELECT` would leave
    /// gaps that single inserts do not.
    pub async fn fill(&mut self, table: Table, count: u64) -> Result<()> {
        let body = payload(self.payload_bytes);
        for done in (0..count).step_by(MESSAGES_PER_TRANSACTION as usize) {
            let n = format!("({} + i)", self.last_n + done);
            let key = format!("concat('k', {n} % {KEYS})");
            let id = format!("unhex(lpad(hex({n}), 32, '0'))");
            let rows = match table {
                Table::Outbox => format!(
                    "outbox_message (n, id, topic, message_key, created_at, payload) \
                     select {n}, {id}, '{TOPIC}', {key}, utc_timestamp(6), '{body}'"
                ),
                Table::Debezium => format!(
                    "outboxevent select bin_to_uuid({id}), '{TOPIC}', {key}, 'placed', '{body}'"
                ),
                Table::Queue(destination) => {
                    format!("queue select {destination}, {n}, {id}, '{TOPIC}', {key}, '{body}'")
                }
            };
            let limit = count - done;
            self.run(&format!(
                "insert into {rows} from numbers where i <= {limit}"
            ))
            .await?;
        }
        self.last_n += count;
        Ok(())
    }

    /// Makes the messages of the outbox a backlog again. No relay may run.
    pub async fn reset(&mut self) -> Result<()> {
        self.run(RESET).await
    }

    /// Waits until the server has purged deleted rows, so that no run pays for an earlier one.
    pub async fn wait_for_purge(&mut self) -> Result<()> {
        let (began, mut before) = (Instant::now(), self.page_writes().await?);
        loop {
            tokio::time::sleep(Duration::from_millis(250)).await;
            let now = self.page_writes().await?;
            if now - before < IDLE_PAGE_WRITES {
                return Ok(());
            }
            ensure!(
                began.elapsed() < PURGED_WITHIN,
                "the server does not become idle"
            );
            before = now;
        }
    }

    async fn page_writes(&mut self) -> Result<i64> {
        let writes = "select count from information_schema.innodb_metrics \
                       where name = 'buffer_pool_write_requests'";
        Ok(sqlx::query_scalar(writes)
            .fetch_one(&mut self.connection)
            .await?)
    }

    /// Returns the highest id of a connection that reads the binary log, or 0.
    pub async fn newest_binlog_reader(&mut self) -> Result<i64> {
        let newest = "select cast(coalesce(max(id), 0) as signed) \
                        from information_schema.processlist where command like 'Binlog Dump%'";
        Ok(sqlx::query_scalar(newest)
            .fetch_one(&mut self.connection)
            .await?)
    }

    /// Waits until a connection with an id above `earlier` reads the binary log.
    pub async fn wait_for_binlog_reader(&mut self, earlier: i64) -> Result<()> {
        let began = Instant::now();
        while self.newest_binlog_reader().await? <= earlier {
            ensure!(
                began.elapsed() < READS_BINLOG_WITHIN,
                "the connector does not read the binary log"
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    pub async fn run(&mut self, sql: &str) -> Result<()> {
        self.connection
            .execute(AssertSqlSafe(sql.to_owned()))
            .await?;
        Ok(())
    }

    pub async fn remove(mut self) -> Result<()> {
        self.run(&format!("drop database {}", self.name)).await
    }
}

/// Returns a JSON object of `bytes` bytes.
pub fn payload(bytes: usize) -> String {
    format!(r#"{{"pad":"{}"}}"#, "x".repeat(bytes - 10))
}
