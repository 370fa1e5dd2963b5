//! One `outbox` binary with a directory, a broker address, a PostgreSQL cluster and a MySQL
//! database of its own.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use outbox_tests::mysql::{Flavor, TestDb};
use outbox_tests::postgres::{Binaries, Server, ServerOptions};
use outbox_tests::servers::free_port;
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, Connection, MySqlConnection, PgConnection, Row, SqliteConnection};
use tokio::runtime::Runtime;

use super::kafka::Kafka;
use super::ledger::{Committed, Deliveries};
use crate::harness::{PATIENCE, Place, Ran, Running};

/// Pause between two checks of a condition.
const POLL: Duration = Duration::from_millis(100);
/// The topic settings that a ledger records.
const TOPIC_SETTINGS: [&str; 3] = ["cleanup.policy", "max.message.bytes", "segment.bytes"];

/// One of the stores. Its name prefixes its topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    Postgres,
    Sqlite,
    MySql,
}

impl Store {
    pub const ALL: [Self; 3] = [Self::Postgres, Self::Sqlite, Self::MySql];

    pub fn name(self) -> &'static str {
        match self {
            Self::Postgres => "pg",
            Self::Sqlite => "lite",
            Self::MySql => "my",
        }
    }

    /// Returns the qualified name of one of the outbox's tables.
    pub fn table(self, name: &str) -> String {
        match self {
            Self::Postgres => format!("outbox.{name}"),
            Self::Sqlite | Self::MySql => format!("outbox_{name}"),
        }
    }
}

pub struct Rig {
    pub place: Place,
    pub kafka: Kafka,
    pub programs: Binaries,
    /// A private cluster, because the dumps create roles.
    pub server: Server,
    mysql: TestDb,
    pub runtime: Runtime,
}

impl Rig {
    /// Starts PostgreSQL and writes each store's configuration.
    pub fn new(place: Place) -> Self {
        let programs = Binaries::with_programs(&["psql", "pg_dump", "pg_dumpall"]);
        let programs = programs.expect("a search for PostgreSQL");
        let programs = programs.expect("PostgreSQL is installed with psql and pg_dump");
        let runtime = Runtime::new().expect("a runtime");
        let server = runtime.block_on(Server::start_from(&programs, ServerOptions::default()));
        let rig = Self {
            place,
            kafka: Kafka(free_address()),
            programs,
            server: server.expect("PostgreSQL starts"),
            mysql: runtime.block_on(TestDb::new(Flavor::MYSQL)),
            runtime,
        };
        for store in Store::ALL {
            rig.configure(store, "relay", "");
        }
        rig
    }

    /// Writes a store's configuration. `query` is appended to the broker's address.
    pub fn configure(&self, store: Store, role: &str, query: &str) {
        let (name, url, broker) = (store.name(), self.url(store, role), &self.kafka.0);
        let text = format!(
            r#"
            store = {{ url = "{url}" }}
            maintenance = {{ retention = "3650d" }}

            [[destination]]
            name = "main"
            topics = ["{name}.*"]
            broker = "log://{broker}{query}"
            order = "key"
            on_dead = "block_key"
            retry = {{ initial = "100ms", max = "200ms", max_attempts = 2 }}
            "#
        );
        self.place.write(&format!("{name}.toml"), text);
    }

    /// Returns a store's URL. Only PostgreSQL uses the role.
    pub fn url(&self, store: Store, role: &str) -> String {
        match store {
            Store::Postgres => self.server.url_as(role, "shop"),
            Store::MySql => self.mysql.url(),
            Store::Sqlite => format!("sqlite:{}", self.place.path().join("outbox.db").display()),
        }
    }

    /// Runs SQL and returns the first column of each row as text.
    #[track_caller]
    pub fn sql(&self, store: Store, role: &str, sql: &str) -> Vec<String> {
        let (url, query) = (self.url(store, role), sqlx::raw_sql(AssertSqlSafe(sql)));
        let rows: sqlx::Result<Vec<String>> = self.runtime.block_on(async {
            if store == Store::Postgres {
                let mut connection = PgConnection::connect(&url).await?;
                let rows = query.fetch_all(&mut connection).await?;
                connection.close().await?;
                rows.iter().map(|row| row.try_get_unchecked(0)).collect()
            } else if store == Store::MySql {
                let mut connection = MySqlConnection::connect(&url).await?;
                let rows = query.fetch_all(&mut connection).await?;
                connection.close().await?;
                rows.iter().map(|row| row.try_get_unchecked(0)).collect()
            } else {
                let mut connection = SqliteConnection::connect(&url).await?;
                let rows = query.fetch_all(&mut connection).await?;
                connection.close().await?;
                rows.iter().map(|row| row.try_get_unchecked(0)).collect()
            }
        });
        rows.unwrap_or_else(|error| panic!("{error}: {sql:.300}"))
    }

    /// Runs a script with `psql` as the superuser.
    pub fn psql(&self, script: &[u8]) {
        let file = self.place.write("script.sql", script);
        let mut psql = Command::new(self.programs.program("psql"));
        psql.args(["--no-psqlrc", "--set=ON_ERROR_STOP=1", "--file", &file]);
        self.tool(psql.arg(self.server.url("postgres")));
    }

    /// Returns a command for `mysql` or `mysqldump` on the store's database.
    pub fn mysql_tool(&self, name: &str) -> Command {
        let client = self.mysql.flavor().client().expect("MySQL's client");
        let port = self.mysql.pool().connect_options().get_port();
        let mut command = Command::new(client.with_file_name(name));
        command.args(["--no-defaults", "--host=127.0.0.1", "--user=root"]);
        command.args([&format!("--port={port}"), self.mysql.name()]);
        command
    }

    /// Runs another program in the directory and returns its output.
    #[track_caller]
    pub fn tool(&self, command: &mut Command) -> Vec<u8> {
        let output = command.current_dir(self.place.path()).output();
        let output = output.unwrap_or_else(|error| panic!("failed to run {command:?}: {error}"));
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{command:?}: {errors}");
        output.stdout
    }

    /// Runs `outbox LINE --json` with a store's configuration. Spaces separate the arguments.
    pub fn run(&self, store: Store, line: &str) -> Ran {
        let line = format!("{line} --json --config {}.toml", store.name());
        self.place.run(&words(&line))
    }

    /// Like [`Self::run`], for a command that must succeed.
    #[track_caller]
    pub fn json(&self, store: Store, line: &str) -> Value {
        self.run(store, line).ended_with(0).json()
    }

    /// Runs a command against the broker. It must succeed.
    #[track_caller]
    pub fn admin(&self, line: &str) -> Value {
        let line = format!("{line} --json --broker {}", self.kafka.0);
        self.place.run(&words(&line)).ended_with(0).json()
    }

    /// Serves the directory `log`.
    pub fn start_broker(&self, flags: &str) -> Daemon {
        let line = format!("broker --data-dir log --listen {} {flags}", self.kafka.0);
        let mut broker = self.start(&line, "broker.log");
        broker.wait_until("it listens", || TcpStream::connect(&self.kafka.0).is_ok());
        broker
    }

    pub fn start_relay(&self, store: Store, flags: &str) -> Daemon {
        let line = format!("relay --config {}.toml {flags}", store.name());
        self.start(&line, &format!("{}.log", store.name()))
    }

    fn start(&self, line: &str, log: &str) -> Daemon {
        Daemon {
            process: self.place.start_logging(&words(line), log),
            log: self.place.path().join(log),
        }
    }

    /// Returns whether the destination's stored cursor is at the last message, with this many gaps.
    pub fn is_caught_up(&self, store: Store, gaps: u32) -> bool {
        let status = self.json(store, "status");
        let main = &status["destinations"][0];
        main["cursor"] == status["last_seq"] && main["gaps"] == gaps
    }

    pub fn deliveries(&self, store: Store) -> Deliveries {
        let list = self.json(store, "dead list --state all");
        let rows = rows(&list["exceptions"]).iter().map(|row| {
            let fields = ["state", "attempts", "blocks_key", "last_error"].map(|name| &row[name]);
            serde_json::from_value(json!([row["id"], fields])).expect("a delivery record")
        });
        rows.collect()
    }

    pub fn offsets(&self, group: &str) -> Vec<Committed> {
        let group = self.admin(&format!("group describe {group}"));
        let committed = rows(&group["offsets"]).iter();
        let committed = committed.filter(|row| !row["committed"].is_null());
        let fields = committed
            .map(|row| ["topic", "partition", "committed", "metadata"].map(|name| &row[name]));
        let fields = fields.map(|row| serde_json::from_value(json!(row)).expect("an offset"));
        let mut offsets: Vec<Committed> = fields.collect();
        offsets.sort();
        offsets
    }

    pub fn topic_settings(&self, topic: &str) -> BTreeMap<String, Value> {
        let topic = self.admin(&format!("topic describe {topic}"));
        let value = |name: &str| {
            let found = rows(&topic["configs"]).iter().find(|r| r["name"] == name);
            (name.to_owned(), found.expect(name)["value"].clone())
        };
        TOPIC_SETTINGS.map(value).into()
    }
}

/// A relay or broker.
pub struct Daemon {
    process: Running,
    log: PathBuf,
}

impl Daemon {
    /// Waits for a condition. Fails with the daemon's log output if it exits or time runs out.
    #[track_caller]
    pub fn wait_until(&mut self, what: &str, mut holds: impl FnMut() -> bool) {
        let deadline = Instant::now() + PATIENCE;
        while !holds() {
            if !self.process.is_running() || Instant::now() > deadline {
                let log = std::fs::read_to_string(&self.log).unwrap_or_default();
                panic!("exited or timed out before {what}:\n{log}");
            }
            std::thread::sleep(POLL);
        }
    }

    #[track_caller]
    pub fn stop(self) {
        self.process.terminate().ended_with(0);
    }

    pub fn kill(self) {
        self.process.kill();
    }
}

pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port().expect("a free port"))
}

pub fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Returns the elements of a JSON array; nothing for any other value.
pub fn rows(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
