//! A primary and its binary log replica, behind an address that moves.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use outbox_mysql::{MySqlStore, Role};
use outbox_tests::mysql::Flavor;
use outbox_tests::postgres::switch::Switch;
use outbox_tests::servers::{Server, mysql};
use sqlx::{AssertSqlSafe, Connection, Executor, MySqlConnection, Row};
use tokio::sync::Mutex;
use tokio::task::block_in_place;
use tokio::time::sleep;
use tracing::info;

use crate::faults::Crash;
use crate::limits::{POLL_INTERVAL, STARTS_WITHIN};

/// The database of the outbox, the inbox and the ledger.
pub const DATABASE: &str = "shop";

/// Each commit is flushed, as by default. The small redo log keeps crash recovery short.
const OPTIONS: [&str; 6] = [
    "--log-bin=binlog",
    "--relay-log=relay",
    "--binlog-format=ROW",
    "--innodb-buffer-pool-size=1G",
    "--loose-innodb-redo-log-capacity=128M",
    "--loose-innodb-log-file-size=128M",
];

/// `ledger` has a row for each committed call. `applied` has one for each batch that a consumer
/// applied, with the ids of its messages. Writers of a hot key lock its row in `hot`.
const TABLES: &str = "
    create table ledger (call_id bigint primary key);
    create table hot (name varbinary(64) primary key, turn bigint not null);
    create table applied (
        n bigint auto_increment primary key, messages int not null, ids mediumblob not null);
    create user shop@'%', courier@'%';
    grant insert on ledger to shop@'%';
    grant insert on applied to shop@'%';
    grant select, insert, update on hot to shop@'%';
    grant insert on outbox_message to shop@'%'";

/// The servers of one run.
#[derive(Debug)]
pub struct Servers {
    is_mariadb: bool,
    /// The first primary, then its replica.
    processes: Mutex<Vec<Server>>,
    ports: Vec<u16>,
    /// The index of the server that clients are sent to.
    primary: AtomicUsize,
    switch: Switch,
}

impl Servers {
    /// Starts a primary with an empty database, and a read-only replica if `replicated`.
    pub async fn start(flavor: Flavor, replicated: bool) -> Result<Self> {
        let started = (0..=u8::from(replicated)).map(|_| mysql::start(flavor, &OPTIONS));
        let processes = block_in_place(|| started.collect::<Result<Vec<_>>>())?;
        let ports: Vec<u16> = processes.iter().map(Server::port).collect();
        let is_mariadb = flavor == Flavor::MariaDb;
        if let [primary, replica] = ports[..] {
            let source = match is_mariadb {
                true => {
                    "master to master_host = '127.0.0.1', master_user = 'root', \
                         master_connect_retry = 1, master_port"
                }
                false => {
                    "replication source to source_host = '127.0.0.1', source_user = 'root', \
                          source_connect_retry = 1, source_retry_count = 1000, source_port"
                }
            };
            let follow = format!("set global read_only = 1; change {source} = {primary}");
            run(&mut root(replica).await?, follow + "; start replica").await?;
        }
        let create = format!("create database {DATABASE}");
        run(&mut root(ports[0]).await?, create).await?;
        Ok(Self {
            is_mariadb,
            switch: Switch::to(&url("root", ports[0])),
            processes: Mutex::new(processes),
            ports,
            primary: AtomicUsize::new(0),
        })
    }

    /// Creates `shop` for services and consumers, and `courier` for relays, after the migration.
    pub async fn create_logins_and_tables(&self) -> Result<()> {
        let store = MySqlStore::connect(&self.primary_url("root")).await?;
        store.create_roles().await?;
        store.close().await;
        let mut root = self.connect().await?;
        run(&mut root, TABLES).await?;
        for (user, role) in [("shop", Role::Writer), ("courier", Role::Operator)] {
            let grants = role.grant(DATABASE, user, "%", self.is_mariadb);
            run(&mut root, grants.join("; ")).await?;
        }
        Ok(())
    }

    /// Returns the URL of the server that is the primary now.
    pub fn primary_url(&self, user: &str) -> String {
        url(user, self.ports[self.primary.load(Ordering::SeqCst)])
    }

    /// Returns a URL that follows a failover.
    pub fn moving_url(&self, user: &str) -> String {
        self.switch.url().replacen("root", user, 1)
    }

    /// Connects to the primary as `root`.
    pub async fn connect(&self) -> sqlx::Result<MySqlConnection> {
        MySqlConnection::connect(&self.primary_url("root")).await
    }

    /// Kills the primary and sends clients to the replica, which stays read-only. The old primary
    /// then runs without clients until the replica has its whole binary log, so no commit is lost.
    pub async fn fail_over(&self) -> Result<()> {
        info!("kill the primary, and fail over");
        let mut processes = self.processes.lock().await;
        processes[0].kill()?;
        self.primary.store(1, Ordering::SeqCst);
        self.switch.turn(&self.primary_url("root"));
        block_in_place(|| processes[0].restart())?;
        run(&mut root(self.ports[0]).await?, "create database caught_up").await?;
        let (mut replica, began) = (root(self.ports[1]).await?, Instant::now());
        let marker = "show databases like 'caught_up'";
        while replica.fetch_optional(marker).await?.is_none() {
            if began.elapsed() > STARTS_WITHIN {
                let log = processes[1].log_tail();
                bail!("the replica did not catch up within {STARTS_WITHIN:?}:\n{log}");
            }
            sleep(POLL_INTERVAL).await;
        }
        run(&mut replica, "stop replica; reset replica all").await?;
        processes[0].kill()
    }

    /// Makes the replica writable, after [`Self::fail_over`].
    pub async fn promote(&self) -> Result<()> {
        run(&mut self.connect().await?, "set global read_only = 0").await?;
        info!(prepared = self.prepared().await?.len(), "promoted");
        Ok(())
    }

    /// Returns the names of the prepared XA transactions, which are numbers.
    pub async fn prepared(&self) -> Result<Vec<usize>> {
        let rows = self.connect().await?.fetch_all("xa recover").await?;
        let name = |row: &sqlx::mysql::MySqlRow| {
            Ok(str::from_utf8(row.try_get_unchecked("data")?)?.parse()?)
        };
        rows.iter().map(name).collect()
    }
}

impl Crash for Servers {
    async fn crash(&self, away: Duration) -> Result<()> {
        info!(?away, "kill the database server");
        let mut processes = self.processes.lock().await;
        let primary = &mut processes[self.primary.load(Ordering::SeqCst)];
        primary.kill()?;
        sleep(away).await;
        block_in_place(|| primary.restart())
    }
}

/// Runs statements that have no parameters.
pub async fn run(connection: &mut MySqlConnection, sql: impl Into<String>) -> sqlx::Result<()> {
    let statements = AssertSqlSafe(sql.into());
    connection.execute(statements).await.map(drop)
}

fn url(user: &str, port: u16) -> String {
    format!("mysql://{user}@127.0.0.1:{port}/{DATABASE}?ssl-mode=DISABLED")
}

async fn root(port: u16) -> sqlx::Result<MySqlConnection> {
    MySqlConnection::connect(&format!("mysql://root@127.0.0.1:{port}")).await
}
