//! Debezium's PostgreSQL or MySQL connector and its outbox event router, in a standalone Kafka
//! Connect worker.
//!
//! PostgreSQL needs `wal_level = logical` and the outbox table, such as [`TABLE`]. MySQL needs its
//! binary log and [`MYSQL_TABLE`].
//!
//! ```no_run
//! use outbox_test_servers::{debezium, kafka};
//!
//! let kafka = kafka::start_with(&[])?;
//! let mut connect = debezium::start(&kafka.address())?;
//! connect.add("orders", "postgres://postgres@127.0.0.1:5432/shop", &[])?;
//! connect.remove("orders")?;
//! # anyhow::Ok(())
//! ```

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::net::{Greeting, LOOK_EVERY};
use crate::{Jars, Server, versions};

/// Creates the table that the event router expects by default.
pub const TABLE: &str = "create table outboxevent (
    id uuid primary key,
    aggregatetype varchar(255) not null,
    aggregateid varchar(255) not null,
    type varchar(255) not null,
    payload jsonb
)";

/// The same table on MySQL. The payload is text, which the connector passes on without parsing.
pub const MYSQL_TABLE: &str = "create table outboxevent (
    id char(36) character set ascii primary key,
    aggregatetype varchar(255) not null,
    aggregateid varchar(255) not null,
    type varchar(255) not null,
    payload mediumtext
)";

/// Writes keys and values as they are. Connectors use it unless they override `key.converter` or
/// `value.converter`.
pub const STRING_CONVERTER: &str = "org.apache.kafka.connect.storage.StringConverter";
/// Writes keys and values as JSON.
pub const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";

const GREETING: Greeting = Greeting {
    say: b"GET /health HTTP/1.0\r\n\r\n",
    hear: b"\"healthy\"",
};

/// This class logs [`STREAMING`] once a connector has its replication slot and its snapshot.
const COORDINATOR: &str = "io.debezium.pipeline.ChangeEventSourceCoordinator";
const STREAMING: &str = "Starting streaming";

const WORKER: &str = "org.apache.kafka.connect.cli.ConnectStandalone";

/// The optimizing compiler, and the collector with the highest throughput.
const BENCHMARK_JVM: [&str; 3] = [
    "-Xmx1g",
    "-XX:+UseParallelGC",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
];

/// The longest wait for a response or for a connector, on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A Kafka Connect worker. It is killed when this is dropped.
#[derive(Debug)]
pub struct Connect {
    server: Server,
}

/// Starts a worker without connectors. `kafka` is the broker's `host:port`.
///
/// # Errors
/// When the jars cannot be fetched, or the worker does not start.
pub fn start(kafka: &str) -> Result<Connect> {
    spawn(jars()?.java(WORKER), kafka, &[])
}

/// As [`start`], with a JVM that is set up for throughput. `settings` are worker properties.
///
/// # Errors
/// As [`start`].
pub fn start_for_benchmark(kafka: &str, settings: &[(&str, &str)]) -> Result<Connect> {
    spawn(benchmark_java(&jars()?), kafka, settings)
}

/// As [`start_for_benchmark`], with the MySQL connector.
///
/// # Errors
/// As [`start`].
pub fn start_for_mysql_benchmark(kafka: &str, settings: &[(&str, &str)]) -> Result<Connect> {
    let jars = Jars::fetch("debezium-mysql", versions::DEBEZIUM_MYSQL)?;
    spawn(benchmark_java(&jars), kafka, settings)
}

fn benchmark_java(jars: &Jars) -> Command {
    let mut java = Command::new("java");
    java.args(BENCHMARK_JVM).args(jars.arguments(WORKER));
    java
}

fn jars() -> Result<Jars> {
    Jars::fetch("debezium", versions::DEBEZIUM)
}

fn spawn(mut java: Command, kafka: &str, settings: &[(&str, &str)]) -> Result<Connect> {
    let mut server = Server::empty("connect", GREETING)?;
    let mut lines = format!(
        "bootstrap.servers={kafka}\n\
         listeners=http://{}\n\
         rest.advertised.host.name=127.0.0.1\n\
         key.converter={STRING_CONVERTER}\n\
         value.converter={STRING_CONVERTER}\n\
         offset.storage.file.filename=offsets\n\
         offset.flush.interval.ms=500\n\
         plugin.discovery=service_load\n",
        server.address()
    );
    // Java uses the last of two lines with the same name.
    for (name, value) in settings {
        lines += &format!("{name}={value}\n");
    }
    std::fs::write(server.folder().join("worker.properties"), lines)?;
    let logging = format!("-Dorg.slf4j.simpleLogger.log.{COORDINATOR}=info");
    java.arg("worker.properties")
        .env("JDK_JAVA_OPTIONS", logging);
    server.spawn(java)?;
    Ok(Connect { server })
}

impl Connect {
    /// Starts a connector for `outboxevent` in the database at `url`, and waits until it
    /// streams. Rows that exist already are not sent.
    ///
    /// On PostgreSQL, `name` also names its replication slot and its publication. `overrides` are
    /// connector properties; those of the event router start with `transforms.outbox.`.
    ///
    /// # Errors
    /// When the configuration is rejected, or the connector fails.
    pub fn add(&mut self, name: &str, url: &str, overrides: &[(&str, &str)]) -> Result<()> {
        let database = database(url).context("expected SCHEME://USER@HOST:PORT/DATABASE")?;
        let [.., (_, database_name)] = database;
        let mysql_table = format!("{database_name}.outboxevent");
        let own: &[(&str, &str)] = match is_mysql(url) {
            true => &[
                (
                    "connector.class",
                    "io.debezium.connector.mysql.MySqlConnector",
                ),
                // Test servers use their port as their id, so this one is free.
                ("database.server.id", "100000"),
                ("database.ssl.mode", "disabled"),
                ("database.include.list", database_name),
                ("table.include.list", &mysql_table),
                ("include.schema.changes", "false"),
                (
                    "schema.history.internal",
                    "io.debezium.relational.history.MemorySchemaHistory",
                ),
                (
                    "schema.history.internal.store.only.captured.tables.ddl",
                    "true",
                ),
            ],
            false => &[
                (
                    "connector.class",
                    "io.debezium.connector.postgresql.PostgresConnector",
                ),
                ("plugin.name", "pgoutput"),
                ("slot.name", name),
                ("publication.name", name),
                ("publication.autocreate.mode", "filtered"),
                ("table.include.list", "public.outboxevent"),
            ],
        };
        let defaults = [
            ("topic.prefix", name),
            ("snapshot.mode", "no_data"),
            ("poll.interval.ms", "20"),
            ("transforms", "outbox"),
            (
                "transforms.outbox.type",
                "io.debezium.transforms.outbox.EventRouter",
            ),
        ];
        let config = Value::from_iter(
            defaults
                .iter()
                .chain(own)
                .chain(&database)
                .chain(overrides)
                .copied(),
        );
        let before = self.streams_started()?;
        self.request("PUT", &format!("{name}/config"), &config.to_string())?;
        let started = Instant::now();
        while self.streams_started()? == before {
            let status = self.request("GET", &format!("{name}/status"), "");
            let has_failed = status.as_ref().is_ok_and(|text| text.contains("FAILED"));
            if has_failed || started.elapsed() > TIMEOUT {
                let log = self.server.log_tail();
                bail!("connector {name} is not streaming: {status:?}\n{log}");
            }
            std::thread::sleep(LOOK_EVERY * 10);
        }
        Ok(())
    }

    /// Stops and deletes a connector. Its replication slot and its publication stay.
    ///
    /// # Errors
    /// When there is no such connector.
    pub fn remove(&mut self, name: &str) -> Result<()> {
        self.request("DELETE", name, "").map(drop)
    }

    /// Returns the worker's process, for its REST address and its log.
    pub fn server(&mut self) -> &mut Server {
        &mut self.server
    }

    fn streams_started(&self) -> Result<usize> {
        let log = std::fs::read(self.server.folder().join("server.log"))?;
        Ok(String::from_utf8_lossy(&log).matches(STREAMING).count())
    }

    /// Sends a request for `/connectors/PATH`, and returns the response's body.
    fn request(&self, method: &str, path: &str, body: &str) -> Result<String> {
        let address = self.server.address();
        let mut stream = TcpStream::connect(&address)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let request = format!(
            "{method} /connectors/{path} HTTP/1.0\r\nHost: {address}\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        let status = head.split(' ').nth(1).unwrap_or_default();
        ensure!(status.starts_with('2'), "{method} {path}: {response}");
        Ok(body.to_owned())
    }
}

fn is_mysql(url: &str) -> bool {
    url.starts_with("mysql:")
}

/// Returns the connector properties for a URL without percent-encoding.
fn database(url: &str) -> Option<[(&str, &str); 5]> {
    let (login, rest) = url.split_once("://")?.1.split_once('@')?;
    let none = if is_mysql(url) { "" } else { "unused" };
    let (user, password) = login.split_once(':').unwrap_or((login, none));
    let (address, name) = rest.split('?').next()?.split_once('/')?;
    let (host, port) = address.split_once(':')?;
    Some([
        ("database.hostname", host),
        ("database.port", port),
        ("database.user", user),
        ("database.password", password),
        ("database.dbname", name),
    ])
}
