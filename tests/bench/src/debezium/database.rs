//! PostgreSQL, one side's database in it, and the SQL that writes messages.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use outbox_tests::postgres::{Binaries, Server, ServerOptions};
use outbox_tests::servers::{self, debezium, downloads, kafka};
use sqlx::{AssertSqlSafe, Connection, PgConnection};

use super::Side;
use crate::probe::{cpu_seconds, parent, with_children};

/// `fsync` and `synchronous_commit` stay on.
const SETTINGS: [&str; 6] = [
    "wal_level=logical",
    "shared_buffers=1GB",
    // No checkpoint starts during a run, and WAL files are reused as on a long-running server.
    "checkpoint_timeout=30min",
    "max_wal_size=8GB",
    "min_wal_size=2GB",
    // Debezium is suspended while its backlog is written.
    "wal_sender_timeout=0",
];

const KEYS: u32 = 4_000;

/// Messages in each transaction of a backlog.
const MESSAGES_PER_TRANSACTION: u32 = 500;

/// 300 bytes of JSON. `ts` is the time of enqueueing, in Unix seconds.
const PAYLOAD: &str = "jsonb_build_object('id', 123456, \
    'ts', extract(epoch from clock_timestamp()), 'pad', repeat('x', 250))";

const ORDERS: &str = "create table orders (id bigserial primary key, customer int, note text)";

/// The server that both sides use.
pub struct Postgres {
    server: Server,
    postmaster: u32,
}

impl Postgres {
    /// Starts a server on disk.
    pub async fn start() -> Result<Self> {
        let settings = SETTINGS.map(str::to_owned).into();
        let server = Server::start(ServerOptions { settings }).await?;
        let mut connection = server.connect("postgres").await?;
        let backend = number(&mut connection, "select pg_backend_pid()::bigint").await?;
        let postmaster = parent(backend.try_into()?).context("PostgreSQL must run locally")?;
        Ok(Self { server, postmaster })
    }

    /// Returns the CPU time of all its processes so far.
    pub fn cpu_seconds(&self) -> f64 {
        cpu_seconds(&with_children(self.postmaster))
    }
}

/// A database with a business table and one side's outbox table.
pub struct Database {
    /// The superuser's URL.
    pub url: String,
    pub name: String,
    side: Side,
    /// The SQL expression for the topic of message `{i}`.
    topic: String,
    connection: PgConnection,
}

impl Database {
    /// Creates a database whose messages take turns among `topics`. `binary` installs the outbox's schema.
    pub async fn create(
        postgres: &Postgres,
        side: Side,
        binary: &Path,
        topics: &[String],
    ) -> Result<Self> {
        let name = postgres.server.create_database().await?;
        let url = postgres.server.url(&name);
        let mut connection = postgres.server.connect(&name).await?;
        execute(&mut connection, ORDERS).await?;
        if side == Side::Debezium {
            execute(&mut connection, debezium::TABLE).await?;
        } else {
            let mut migrate = Command::new(binary);
            migrate.args(["migrate", "--store", &url]);
            downloads::run(&mut migrate, "install the schema", "check --binary")?;
        }
        Ok(Self {
            url,
            name,
            side,
            topic: match topics {
                [only] => format!("'{only}'"),
                _ => format!(
                    "('{{{}}}'::text[])[1 + {{i}} % {}]",
                    topics.join(","),
                    topics.len()
                ),
            },
            connection,
        })
    }

    /// Writes a backlog, then a checkpoint so that the run does not pay for flushing it.
    pub async fn fill(&mut self, count: u64) -> Result<()> {
        let (topic, key) = (self.topic.replace("{i}", "i"), format!("'k' || i % {KEYS}"));
        let insert = match self.side {
            Side::Debezium => format!(
                "insert into outboxevent select gen_random_uuid(), {topic}, {key}, 'placed', body"
            ),
            // The rows that `enqueue` writes, several times faster.
            _ => format!(
                "insert into outbox.message (id, topic, key, payload)
                 select gen_random_uuid(), {topic}, {key}, (select convert_to(body::text, 'UTF8'))"
            ),
        };
        let fill = format!(
            "do $$ declare body jsonb := {PAYLOAD}; begin
                 for lo in 1..{count} by {MESSAGES_PER_TRANSACTION} loop
                     set local synchronous_commit = off;
                     {insert} from generate_series(lo, least(lo + {MESSAGES_PER_TRANSACTION} - 1, {count})) i;
                     commit;
                 end loop;
             end $$"
        );
        execute(&mut self.connection, &fill).await?;
        execute(&mut self.connection, "checkpoint").await
    }

    /// Starts pgbench, which runs until the result is dropped. Each transaction inserts an order
    /// and a message. With a `rate` per second, the transactions start as a Poisson process.
    pub fn start_clients(&self, clients: u32, rate: Option<u32>) -> Result<servers::Server> {
        let binaries = Binaries::with_programs(&["pgbench"])?;
        let binaries = binaries.context("pgbench is missing. Hint: install postgresql")?;
        // It is no server, so the greeting is unused.
        let mut process = servers::Server::empty("pgbench", kafka::GREETING)?;
        std::fs::write(process.folder().join("script.sql"), self.script())?;
        let mut pgbench = Command::new(binaries.program("pgbench"));
        pgbench
            .args(["--no-vacuum", "--protocol=prepared", "--file=script.sql"])
            .args(["--time=3600", "--jobs=2", &format!("--client={clients}")])
            .args(rate.map(|rate| format!("--rate={rate}")))
            .arg(&self.url);
        process.launch(pgbench)?;
        Ok(process)
    }

    fn script(&self) -> String {
        let (topic, key) = (
            self.topic.replace("{i}", ":i::int"),
            format!("'k' || :i::int % {KEYS}"),
        );
        let enqueue = match self.side {
            Side::Debezium => format!(
                "insert into outboxevent values (gen_random_uuid(), {topic}, {key}, 'placed', {PAYLOAD})"
            ),
            _ => {
                format!("select outbox.enqueue({topic}, {PAYLOAD}, key => {key})")
            }
        };
        format!(
            "\\set i random(1, 1000000)\n\
             begin;\n\
             insert into orders (customer, note) values (:i, 'an order');\n\
             {enqueue};\n\
             commit;\n"
        )
    }

    pub async fn execute(&mut self, statement: &str) -> Result<()> {
        execute(&mut self.connection, statement).await
    }

    /// Runs one transaction of the clients.
    pub async fn write_one(&mut self) -> Result<()> {
        let script = self.script().replace(":i::", "1::").replace(":i,", "1,");
        let begin = script.find("begin;").context("no transaction")?;
        execute(&mut self.connection, &script[begin..]).await
    }

    /// Returns how many transactions the clients have started. It reads one row.
    pub async fn started(&mut self) -> Result<u64> {
        number(&mut self.connection, "select last_value from orders_id_seq").await
    }

    /// Returns how many transactions the clients have committed.
    pub async fn committed(&mut self) -> Result<u64> {
        number(&mut self.connection, "select count(*) from orders").await
    }

    /// Drops the database with its replication slot, once the connector has released that.
    pub async fn remove(self, postgres: &Postgres) -> Result<()> {
        self.connection.close().await?;
        let mut connection = postgres.server.connect("postgres").await?;
        let disconnect =
            "select count(pg_terminate_backend(active_pid)) from pg_replication_slots where active";
        while number(&mut connection, disconnect).await? > 0 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let statement = format!("drop database {} with (force)", self.name);
        execute(&mut connection, &statement).await
    }
}

async fn execute(connection: &mut PgConnection, sql: &str) -> Result<()> {
    let statement = sqlx::raw_sql(AssertSqlSafe(sql.to_owned()));
    statement.execute(connection).await?;
    Ok(())
}

async fn number(connection: &mut PgConnection, sql: &'static str) -> Result<u64> {
    let number: i64 = sqlx::query_scalar(sql).fetch_one(connection).await?;
    Ok(number.try_into()?)
}
