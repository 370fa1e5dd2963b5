//! A database of its own for each test, on MySQL or MariaDB.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};

use outbox_core::Admin;
use outbox_migrations::{MYSQL_SETUP, mysql};
use outbox_mysql::{MySqlStore, Role};
pub use outbox_test_servers::mysql::Flavor;
use outbox_test_servers::{PASSWORD, Server};
use sqlx::mysql::{MySqlPool, MySqlPoolOptions};
use sqlx::{AssertSqlSafe, Connection, Executor, MySqlConnection, Row};

/// Options of servers that no test kills. They save the time of a file and a sync for each table.
const SHARED: [&str; 4] = [
    "--innodb-flush-method=nosync",
    "--innodb-file-per-table=OFF",
    "--innodb-doublewrite=OFF",
    "--innodb-stats-persistent=OFF",
];

/// A row of the server's process list.
#[derive(Debug)]
pub struct Session {
    /// Whether it uses this test's database.
    pub is_here: bool,
    /// Its login.
    pub user: String,
    /// The time in its state.
    pub seconds: u64,
    /// What it does or waits for.
    pub state: String,
    /// The statement that it runs, or an empty text.
    pub statement: String,
}

/// An empty database. Its server ends with the test process.
#[derive(Debug)]
pub struct TestDb {
    server_url: String,
    name: String,
    flavor: Flavor,
    pool: MySqlPool,
}

impl TestDb {
    /// Creates a database on this process's shared server of `flavor`.
    pub async fn new(flavor: Flavor) -> Self {
        let url = tokio::task::spawn_blocking(move || shared(flavor)).await;
        Self::on(flavor, &url.expect("a server")).await
    }

    /// Creates a database on the server at `server_url`.
    pub async fn on(flavor: Flavor, server_url: &str) -> Self {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        let name = format!("t{}", CREATED.fetch_add(1, Ordering::Relaxed));
        let mut root = MySqlConnection::connect(server_url).await.expect("connect");
        let create = AssertSqlSafe(format!("create database {name}"));
        root.execute(create).await.expect("create a database");
        root.close().await.expect("close");
        let pool = MySqlPoolOptions::new().connect_lazy(&format!("{server_url}/{name}"));
        Self {
            server_url: server_url.to_owned(),
            name,
            flavor,
            pool: pool.expect("a valid URL"),
        }
    }

    /// Returns the database's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the kind of server.
    pub fn flavor(&self) -> Flavor {
        self.flavor
    }

    /// Returns the URL for `root`.
    pub fn url(&self) -> String {
        format!("{}/{}", self.server_url, self.name)
    }

    /// Returns connections of `root`, with the server's default settings.
    pub fn pool(&self) -> &MySqlPool {
        &self.pool
    }

    /// Runs statements as `root`.
    pub async fn run(&self, sql: &str) {
        let done = self.pool.execute(AssertSqlSafe(sql.to_owned())).await;
        done.unwrap_or_else(|error| panic!("{sql}: {error}"));
    }

    /// Returns the one signed number that `sql` selects.
    pub async fn number(&self, sql: &str) -> i64 {
        let number = sqlx::query_scalar(AssertSqlSafe(sql.to_owned())).fetch_one(&self.pool);
        number
            .await
            .unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Counts the server's sessions that `is_wanted`.
    pub async fn sessions(&self, is_wanted: impl Fn(&Session) -> bool) -> i64 {
        // On MySQL 9, other tests' binary values make `information_schema.processlist` fail.
        let rows = self.pool.fetch_all("show full processlist").await;
        let mut count = 0;
        for row in rows.expect("the process list") {
            let text = |column| {
                let bytes: Option<&[u8]> = row.try_get_unchecked(column).expect(column);
                String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned()
            };
            count += i64::from(is_wanted(&Session {
                is_here: text("db") == self.name,
                user: text("User"),
                seconds: text("Time").parse().unwrap_or_default(),
                state: text("State"),
                statement: text("Info"),
            }));
        }
        count
    }

    /// Installs the outbox, and returns the store as `root`.
    pub async fn migrated(&self) -> MySqlStore {
        let store = MySqlStore::connect(&self.url()).await.expect("connect");
        store.migrate().await.expect("migrate");
        store
    }

    /// Installs the schema as the release with this `version` of it did.
    pub async fn install_released(&self, version: usize) {
        let mut statements = MYSQL_SETUP.map(str::to_owned).to_vec();
        for migration in &mysql()[..version] {
            statements.extend(migration.statements());
            statements.push(migration.record());
        }
        self.run(&statements.join(";\n")).await;
    }

    /// Creates a login with `role`, and returns its URL. [`MySqlStore::create_roles`] comes first.
    pub async fn login(&self, role: Role) -> String {
        let user = format!("{}_{role:?}", self.name).to_lowercase();
        self.run(&format!(
            "create user {user}@'%' identified by '{PASSWORD}'"
        ))
        .await;
        for grant in role.grant(&self.name, &user, "%", self.flavor == Flavor::MariaDb) {
            self.run(&grant).await;
        }
        self.url()
            .replacen("root@", &format!("{user}:{PASSWORD}@"), 1)
    }
}

fn shared(flavor: Flavor) -> String {
    static SERVERS: Mutex<BTreeMap<Flavor, Server>> = Mutex::new(BTreeMap::new());
    let mut servers = SERVERS.lock().unwrap_or_else(PoisonError::into_inner);
    let start = || outbox_test_servers::mysql::start(flavor, &SHARED).expect("start a server");
    servers.entry(flavor).or_insert_with(start).url().to_owned()
}
