//! One store of each kind, and clients that write to it through the Rust API.

use std::sync::Arc;

use anyhow::{Context, Result};
use outbox_core::{Admin, Dedup, Message, Store, Timer};
use outbox_mysql::MySqlStore;
use outbox_sqlite::SqliteStore;
use outbox_tests::servers::Server;
use outbox_tests::servers::mysql::{self, Flavor};
use sqlx::{AssertSqlSafe, Connection, Executor, MySqlConnection, PgConnection, SqliteConnection};
use tempfile::TempDir;

use super::{PAYLOAD_BYTES, TOPIC};
use crate::probe::with_children;
use crate::rig::Rig;

pub struct Database {
    pub store: Arc<dyn Store>,
    pub admin: Arc<dyn Admin>,
    pub url: String,
    host: Host,
}

enum Host {
    Postgres(Box<Rig>),
    MySql(Box<Server>),
    Sqlite { _folder: TempDir },
}

pub enum Client {
    Postgres(PgConnection),
    MySql(MySqlConnection),
    Sqlite(SqliteConnection),
}

/// What a transaction does.
pub enum Write {
    Plain(Message),
    Once(Message, Dedup),
    Timer(Timer),
}

impl Database {
    pub async fn start(kind: &str) -> Result<Self> {
        let database = match kind {
            "postgres" => {
                let rig = Box::new(Rig::start().await?);
                Self::new(rig.store().await?, rig.url.clone(), Host::Postgres(rig))
            }
            "mysql" => {
                let server = mysql::start(Flavor::MYSQL, &["--innodb-buffer-pool-size=1G"])?;
                let mut root = MySqlConnection::connect(server.url()).await?;
                root.execute("create database shop").await?;
                let url = format!("{}/shop?ssl-mode=DISABLED", server.url());
                let store = MySqlStore::connect(&url).await?;
                Self::new(store, url, Host::MySql(Box::new(server)))
            }
            _ => {
                let folder = tempfile::tempdir()?;
                let path = folder.path().join("outbox.db");
                let url = format!("sqlite:{}", path.display());
                let store = SqliteStore::open(path).await?;
                Self::new(store, url, Host::Sqlite { _folder: folder })
            }
        };
        database.admin.migrate().await?;
        Ok(database)
    }

    fn new(store: impl Store + Admin + 'static, url: String, host: Host) -> Self {
        let store = Arc::new(store);
        Self {
            admin: store.clone(),
            store,
            url,
            host,
        }
    }

    pub async fn client(&self) -> Result<Client> {
        Ok(match self.host {
            Host::Postgres(_) => Client::Postgres(PgConnection::connect(&self.url).await?),
            Host::MySql(_) => Client::MySql(MySqlConnection::connect(&self.url).await?),
            Host::Sqlite { .. } => Client::Sqlite(SqliteConnection::connect(&self.url).await?),
        })
    }

    /// Returns how many clients write at a time. SQLite has one writer.
    pub fn writers(&self) -> usize {
        match self.host {
            Host::Sqlite { .. } => 1,
            _ => 8,
        }
    }

    /// Inserts `count` timers that are due from tomorrow on, one each second.
    pub async fn fill(&self, count: u64) -> Result<()> {
        let payload = "x".repeat(PAYLOAD_BYTES);
        let columns = "(name, id, topic, payload, fire_at, since)";
        let numbers = format!(
            "with recursive numbers (n) as \
             (select 1 union all select n + 1 from numbers where n < {count})"
        );
        match self.client().await? {
            Client::Postgres(mut client) => {
                let insert = format!(
                    "insert into outbox.timer {columns} {numbers} select 'waiting-' || n, \
                     gen_random_uuid(), '{TOPIC}', '{payload}', \
                     now() + (86400 + n) * interval '1 second', now() from numbers"
                );
                client.execute(AssertSqlSafe(insert)).await?;
                client.execute("vacuum analyze outbox.timer").await?;
                client.execute("checkpoint").await?;
            }
            Client::MySql(mut client) => {
                let insert = format!(
                    "set cte_max_recursion_depth = {count}; \
                     insert into outbox_timer {columns} {numbers} \
                     select concat('waiting-', lpad(n, 9, '0')), uuid_to_bin(uuid()), '{TOPIC}', \
                     '{payload}', utc_timestamp(6) + interval (86400 + n) second, utc_timestamp(6) \
                     from numbers; analyze table outbox_timer; \
                     flush tables outbox_timer for export; unlock tables"
                );
                // The export writes the dirty pages now, and not while the relay is watched.
                client.execute(AssertSqlSafe(insert)).await?;
            }
            Client::Sqlite(mut client) => {
                let insert = format!(
                    "insert into outbox_timer {columns} {numbers} select 'waiting-' || n, \
                     randomblob(16), '{TOPIC}', cast('{payload}' as blob), \
                     (unixepoch() + 86400 + n) * 1000000, unixepoch() * 1000000 from numbers"
                );
                client.execute(AssertSqlSafe(insert)).await?;
            }
        }
        Ok(())
    }

    /// Returns the server's processes.
    pub async fn pids(&self) -> Result<Vec<u32>> {
        Ok(match &self.host {
            Host::Postgres(rig) => with_children(rig.postmaster().await?),
            Host::MySql(server) => vec![server.pid().context("MySQL is not running")?],
            Host::Sqlite { .. } => Vec::new(),
        })
    }

    /// Returns the statements so far: on PostgreSQL, the transactions. SQLite does not count them.
    pub async fn statements(&self) -> Result<Option<i64>> {
        const POSTGRES: &str =
            "select xact_commit from pg_stat_database where datname = current_database()";
        const MYSQL: &str = "show global status like 'Questions'";
        Ok(match self.client().await? {
            Client::Postgres(mut client) => {
                Some(sqlx::query_scalar(POSTGRES).fetch_one(&mut client).await?)
            }
            Client::MySql(mut client) => {
                let (_, count): (String, String) =
                    sqlx::query_as(MYSQL).fetch_one(&mut client).await?;
                Some(count.parse()?)
            }
            Client::Sqlite(_) => None,
        })
    }
}

impl Client {
    /// Commits `write` in a transaction of its own.
    pub async fn write(&mut self, write: Write) -> Result<()> {
        macro_rules! commit {
            ($begin:expr, $outbox:ty) => {{
                let (mut tx, outbox) = ($begin.await?, <$outbox>::default());
                match write {
                    Write::Plain(message) => outbox.enqueue(&mut tx, message).await?,
                    Write::Once(message, dedup) => {
                        outbox.enqueue_once(&mut tx, message, &dedup).await?
                    }
                    Write::Timer(timer) => outbox.set_timer(&mut tx, timer).await?,
                };
                Ok(tx.commit().await?)
            }};
        }
        match self {
            Self::Postgres(client) => commit!(client.begin(), outbox_postgres::Outbox),
            Self::MySql(client) => commit!(client.begin(), outbox_mysql::Outbox),
            Self::Sqlite(client) => {
                commit!(client.begin_with("begin immediate"), outbox_sqlite::Outbox)
            }
        }
    }
}
