//! The server, its template database, and the tenants' databases that are copied from it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use outbox_core::{Admin, Store};
use outbox_postgres::{PostgresOptions, PostgresStore};
use outbox_tests::condition::until;
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection, PgPool};
use tokio_util::task::AbortOnDropHandle;

use super::relay::{Relay, TIMEOUT};
use crate::link::delayed;
use crate::probe::{cpu_seconds, with_children};
use crate::rig::Rig;

/// The number of busy stores. They are the first tenants.
pub const BUSY: usize = 10;

const TEMPLATE: &str = "outbox_template";
const ROLE: &str = "relay";

/// How often the relay's connections are counted.
const COUNT_INTERVAL: Duration = Duration::from_millis(50);

/// A server on which the relays log in with SCRAM, and not as a superuser.
pub struct Tenants {
    rig: Rig,
    password: String,
    count: usize,
}

impl Tenants {
    pub async fn start() -> Result<Self> {
        let tenants = Self {
            rig: Rig::start().await?,
            password: format!("{:x}", rand::random::<u128>()),
            count: 0,
        };
        let (pool, password) = (&tenants.rig.pool, &tenants.password);
        let create = format!(
            "create role {ROLE} login password '{password}' in role outbox_relay, outbox_operator"
        );
        pool.execute(AssertSqlSafe(create)).await?;
        let rules: String = sqlx::query_scalar("show hba_file").fetch_one(pool).await?;
        let others = std::fs::read_to_string(&rules)?;
        let rule = format!("host all {ROLE} all scram-sha-256");
        std::fs::write(rules, format!("{rule}\n{others}"))?;
        pool.execute("select pg_reload_conf()").await?;
        let anonymous = tenants.rig.server.url_as(ROLE, "postgres");
        let is_rejected = async || Ok(PgConnection::connect(&anonymous).await.is_err());
        until("a password is required", TIMEOUT, is_rejected).await?;
        Ok(tenants)
    }

    /// Creates a migrated template with the destinations of `relay`. No relay opens it.
    pub async fn prepare_template(&self, relay: &mut Relay) -> Result<()> {
        relay.serve_one(&self.rig.url).await?;
        relay.stop()?;
        let destinations = self.rig.store().await?.declared().await?;
        let create = format!("create database {TEMPLATE}");
        self.rig.pool.execute(AssertSqlSafe(create)).await?;
        let options = PostgresOptions {
            url: self.rig.server.url(TEMPLATE),
            ..PostgresOptions::default()
        };
        let template = PostgresStore::connect(options).await?;
        template.migrate().await?;
        template.declare(&destinations).await?;
        template.close().await;
        // Autovacuum would otherwise do this in every copy, during the first rows.
        let mut connection = self.connect(TEMPLATE).await?;
        connection.execute("vacuum (freeze, analyze)").await?;
        Ok(connection.close().await?)
    }

    /// Creates tenants until there are `count`. fsync is off meanwhile, which saves minutes.
    pub async fn grow_to(&mut self, count: usize) -> Result<()> {
        let (count, began) = (count.max(1), Instant::now());
        self.set_fsync("off").await?;
        let create = async |half: usize| {
            for tenant in (self.count + half..count).step_by(2) {
                let name = Self::name(tenant);
                let create =
                    format!("create database {name} template {TEMPLATE} strategy file_copy");
                self.rig.pool.execute(AssertSqlSafe(create)).await?;
            }
            anyhow::Ok(())
        };
        try_join_all([create(0), create(1)]).await?;
        self.count = count;
        tokio::task::block_in_place(rustix::fs::sync);
        self.set_fsync("on").await?;
        eprintln!("{count} databases are ready after {:.0?}", began.elapsed());
        Ok(())
    }

    async fn set_fsync(&self, value: &str) -> Result<()> {
        let (pool, set) = (&self.rig.pool, format!("alter system set fsync = {value}"));
        pool.execute(AssertSqlSafe(set)).await?;
        pool.execute("select pg_reload_conf()").await?;
        until("fsync has changed", TIMEOUT, async || {
            let now: String = sqlx::query_scalar("show fsync").fetch_one(pool).await?;
            Ok(now == value)
        })
        .await
    }

    /// Creates a migrated database that the discovery does not find, and returns its name.
    pub async fn create_other(&self) -> Result<String> {
        let name = format!("other_{:x}", rand::random::<u64>());
        let create = format!("create database {name} template {TEMPLATE}");
        self.rig.pool.execute(AssertSqlSafe(create)).await?;
        let mut connection = self.connect(&name).await?;
        // Its relay has another log directory, and declares its own destinations.
        let remove = "select count(outbox.remove_destination(name)) from outbox.destination";
        let led: i64 = sqlx::query_scalar(remove)
            .fetch_one(&mut connection)
            .await?;
        ensure!(led == 0, "a relay leads the template");
        connection.close().await?;
        Ok(name)
    }

    pub fn name(tenant: usize) -> String {
        format!("tenant_{tenant:05}")
    }

    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the URL of `database` for a relay, over a link with this round trip.
    pub fn url(&self, database: &str, round_trip: Option<Duration>) -> Result<String> {
        let login = format!("{ROLE}:{}", self.password);
        delayed(&self.rig.server.url_as(&login, database), round_trip)
    }

    /// Connects as a superuser, without a delay.
    pub async fn connect(&self, database: &str) -> Result<PgConnection> {
        self.rig.server.connect(database).await
    }

    pub async fn checkpoint(&self) -> Result<()> {
        Ok(self.rig.pool.execute("checkpoint").await.map(drop)?)
    }

    /// Returns the CPU time of all the server's processes, including those that have ended.
    pub async fn cpu_seconds(&self) -> Result<f64> {
        Ok(cpu_seconds(&with_children(self.rig.postmaster().await?)))
    }

    /// Starts to sample the number of the relay's backends.
    pub fn count_connections(&self) -> Connections {
        let mut connections = Connections::default();
        connections.resume(self);
        connections
    }
}

/// The most connections that a sample has found.
#[derive(Default)]
pub struct Connections {
    most: Arc<AtomicI64>,
    sampling: Option<AbortOnDropHandle<sqlx::Result<()>>>,
}

impl Connections {
    pub fn resume(&mut self, tenants: &Tenants) {
        let sampling = sample(tenants.rig.pool.clone(), self.most.clone());
        self.sampling = Some(AbortOnDropHandle::new(tokio::spawn(sampling)));
    }

    /// Returns the highest count so far.
    pub async fn stop(&mut self) -> Result<i64> {
        if let Some(failed) = self.sampling.take().filter(|task| task.is_finished()) {
            failed.await??;
        }
        Ok(self.most.load(Ordering::Relaxed))
    }
}

async fn sample(pool: PgPool, most: Arc<AtomicI64>) -> sqlx::Result<()> {
    let mut connection = pool.acquire().await?;
    loop {
        let count =
            "select count(*) from pg_stat_get_activity(null) where usesysid = to_regrole($1)";
        let count = sqlx::query_scalar(count).bind(ROLE);
        most.fetch_max(count.fetch_one(&mut *connection).await?, Ordering::Relaxed);
        tokio::time::sleep(COUNT_INTERVAL).await;
    }
}
