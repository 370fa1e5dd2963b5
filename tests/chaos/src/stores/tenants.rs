//! The databases of a run: how they are created and dropped, and which ones exist now.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::{Context, Result};
use outbox_tests::postgres::Server;
use outbox_tests::seed::Seed;
use rand::seq::IndexedRandom;
use sqlx::{AssertSqlSafe, Connection};
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;

use super::books::Shared;
use super::writer::Writer;
use crate::rig::Rig;

/// The migrated database that tenants are copied from. No relay ever opens it.
const TEMPLATE: &str = "blueprint";

/// The database in which the relays run their discovery query.
pub const CONTROL: &str = "postgres";

const LEDGER: &str = "create table ledger (call bigint not null)";
const LEDGER_ACCESS: &str = "grant select, insert, update on ledger to shop";

/// A service times out on a locked table, so that it continues with other tenants.
const SERVICE_LOGIN: &str = "
    create role shop login in role outbox_writer;
    alter role shop set lock_timeout = '300ms'";

/// One database. A later one may have the same name.
#[derive(Debug)]
pub struct Tenant {
    /// Its number in the books.
    pub number: usize,
    pub name: String,
    /// Where a service connects.
    pub url: String,
    /// Held during a fault, so that it suffers one at a time.
    pub fault: tokio::sync::Mutex<()>,
    dropped: CancellationToken,
    in_use: RwLock<()>,
}

impl Tenant {
    pub fn is_sqlite(&self) -> bool {
        self.url.starts_with("sqlite:")
    }

    /// Runs a service's `work`, unless or until the database is dropped. No work therefore reaches
    /// a later database of the same name.
    pub async fn unless_dropped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let _in_use = self.in_use.read().await;
        self.dropped.run_until_cancelled(work).await
    }
}

/// The tenants that services can write to.
#[derive(Debug)]
pub struct Tenants {
    pub books: Shared,
    server: Arc<Server>,
    /// Read during each change to a database, and written while the server is down. No change
    /// therefore has an unknown outcome.
    pub server_is_up: RwLock<()>,
    all: Mutex<Vec<Arc<Tenant>>>,
    busy: Mutex<Vec<Arc<Tenant>>>,
}

impl Tenants {
    /// Creates the template and the services' login.
    pub async fn prepare(rig: &Rig, books: Shared) -> Result<Self> {
        let tenants = Self {
            books,
            server: rig.server.clone(),
            server_is_up: RwLock::default(),
            all: Mutex::default(),
            busy: Mutex::default(),
        };
        tenants.create(TEMPLATE, "template0").await?;
        let migrate = ["migrate", "--store", &rig.server.url(TEMPLATE)];
        rig.programs.outbox(&rig.folder, &migrate).await?;
        let setup = format!("{SERVICE_LOGIN}; {LEDGER}; {LEDGER_ACCESS}");
        tenants.run(TEMPLATE, setup).await?;
        Ok(tenants)
    }

    /// Copies the template.
    pub async fn add(&self, name: &str) -> Result<()> {
        self.create(name, TEMPLATE).await?;
        self.publish(self.tenant(name, self.server.url_as("shop", name)));
        Ok(())
    }

    /// Creates a database that has no outbox until [`Tenants::migrate`].
    pub async fn add_unmigrated(&self, name: &str) -> Result<()> {
        self.create(name, "template0").await
    }

    pub async fn migrate(&self, rig: &Rig, name: &str) -> Result<()> {
        self.run(name, format!("{LEDGER}; {LEDGER_ACCESS}")).await?;
        let _up = self.server_is_up.read().await;
        let migrate = ["migrate", "--store", &self.server.url(name)];
        rig.programs.outbox(&rig.folder, &migrate).await?;
        let tenant = self.tenant(name, self.server.url_as("shop", name));
        self.books.lock().note_broken(tenant.number);
        self.publish(tenant);
        Ok(())
    }

    /// Creates a SQLite file, which relays know from their configuration.
    pub async fn add_sqlite(&self, rig: &Rig, name: &str) -> Result<()> {
        let url = format!("sqlite:{}/{name}.db", rig.folder.display());
        let migrate = ["migrate", "--store", &url];
        rig.programs.outbox(&rig.folder, &migrate).await?;
        let tenant = self.tenant(name, url);
        let mut writer = Writer::connect(&tenant, &self.books).await?;
        writer.run(LEDGER).await?;
        self.publish(tenant);
        Ok(())
    }

    /// Ends the services' work, reads the ledger table, and drops the database under the relays.
    pub async fn remove(&self, tenant: &Tenant) -> Result<()> {
        for list in [&self.all, &self.busy] {
            lock(list).retain(|other| other.number != tenant.number);
        }
        tenant.dropped.cancel();
        let _unused = tenant.in_use.write().await;
        self.read_ledger(tenant).await?;
        let now = Instant::now();
        self.books.lock().note_dropped(tenant.number, now);
        let drop = format!("drop database {} with (force)", tenant.name);
        self.run(CONTROL, drop).await
    }

    /// Copies a tenant's ledger table to the books.
    pub async fn read_ledger(&self, tenant: &Tenant) -> Result<()> {
        let _up = self.server_is_up.read().await;
        let read = Writer::connect(tenant, &self.books).await?.read_ledger();
        let context = || format!("failed to read the ledger of {}", tenant.name);
        read.await.with_context(context)
    }

    /// Runs statements as the superuser.
    pub async fn run(&self, database: &str, sql: impl Into<String>) -> Result<()> {
        let (_up, sql) = (self.server_is_up.read().await, sql.into());
        let mut connection = self.server.connect(database).await?;
        let ran = sqlx::raw_sql(AssertSqlSafe(sql.clone())).execute(&mut connection);
        ran.await.with_context(|| format!("in {database}: {sql}"))?;
        Ok(connection.close().await?)
    }

    pub fn all(&self) -> Vec<Arc<Tenant>> {
        lock(&self.all).clone()
    }

    pub fn any(&self, seed: &mut Seed) -> Option<Arc<Tenant>> {
        lock(&self.all).choose(seed).cloned()
    }

    pub fn any_busy(&self, seed: &mut Seed) -> Option<Arc<Tenant>> {
        lock(&self.busy).choose(seed).cloned()
    }

    /// Makes `count` tenants the busy ones.
    pub fn move_load(&self, count: usize, seed: &mut Seed) {
        let chosen = self.all().sample(seed, count).cloned().collect();
        *lock(&self.busy) = chosen;
    }

    async fn create(&self, name: &str, template: &str) -> Result<()> {
        let create = format!("create database {name} template {template}");
        self.run(CONTROL, create).await
    }

    fn tenant(&self, name: &str, url: String) -> Tenant {
        Tenant {
            number: self.books.lock().add(name),
            name: name.to_owned(),
            url,
            fault: tokio::sync::Mutex::default(),
            dropped: CancellationToken::new(),
            in_use: RwLock::default(),
        }
    }

    /// A new tenant is busy at first, so that it has messages before relays notice it.
    fn publish(&self, tenant: Tenant) {
        let tenant = Arc::new(tenant);
        lock(&self.busy).push(tenant.clone());
        lock(&self.all).push(tenant);
    }
}

fn lock<T>(list: &Mutex<T>) -> MutexGuard<'_, T> {
    list.lock().unwrap_or_else(PoisonError::into_inner)
}
