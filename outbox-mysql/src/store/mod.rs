//! Opens and migrates the store, and implements its ports.

mod admin;
mod append;
mod definers;
pub(crate) mod migrate;
mod replace;

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use outbox_core::census::Depth;
use outbox_core::store_rules::StoredReport;
use outbox_core::{
    Backlog, Board, Counting, FiringAlert, InboxAdmin, Lease, LeaseRow, Maintained, Maintenance,
    RelayReport, Session, Store, StoreError, Tally,
};
use sqlx::MySqlConnection;
use tokio::sync::Semaphore;

use crate::admin::{census, disk, maintain};
use crate::connect::pool::{Db, Lane, Pool, setup};
use crate::connect::{ConnectionSettings, Connector};
use crate::enqueue::timers;
use crate::heartbeat::Heart;
use crate::inbox::MySqlInbox;
use crate::read::session::MySqlSession;
use crate::read::{lease, report};
use crate::schema::routes::Routes;
use crate::sequencer::{Sequencer, integrity};

/// An outbox in a MySQL or MariaDB database. Clones share their connections.
#[derive(Clone)]
pub struct MySqlStore {
    inner: Arc<Inner>,
    /// The dashboard user whom the audit log records beside the login.
    pub(crate) actor: Option<Arc<str>>,
    /// What the audit log records of a repair: its cause and its patch.
    pub(crate) audit_detail: Option<Arc<str>>,
}

struct Inner {
    pool: Arc<Pool>,
    sequencer: Sequencer,
    heart: Heart,
    /// The routes that were read last. Sessions share them.
    routes: Mutex<Arc<Routes>>,
    /// See [`Store::set_name`].
    name: std::sync::OnceLock<String>,
    /// Calls for prepared messages may wait for locks, so they get only half of the connections.
    preparing: Semaphore,
}

impl fmt::Debug for MySqlStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MySqlStore")
            .field("database", &self.database())
            .finish_non_exhaustive()
    }
}

impl MySqlStore {
    /// Connects to `mysql://user:password@host:port/database`. The schema may still be missing:
    /// [`migrate`](outbox_core::Admin::migrate) creates it.
    ///
    /// # Errors
    /// [`StoreError::Outage`] if the server does not respond. [`StoreError::Refused`] for an invalid
    /// URL, a rejected login or an unsupported server.
    pub async fn connect(url: &str) -> Result<Self, StoreError> {
        Self::connect_with(url, ConnectionSettings::default()).await
    }

    /// Connects with further settings.
    ///
    /// # Errors
    /// As [`MySqlStore::connect`].
    pub async fn connect_with(url: &str, settings: ConnectionSettings) -> Result<Self, StoreError> {
        let preparing = (settings.connections_max.saturating_sub(3) / 2).max(1);
        let pool = Pool::new(Connector::new(url, settings)?);
        pool.get(Lane::General, "connect").await?;
        let inner = Inner {
            sequencer: Sequencer::new(pool.clone()),
            heart: Heart::new(pool.clone()),
            pool,
            name: std::sync::OnceLock::new(),
            routes: Mutex::default(),
            preparing: Semaphore::new(preparing as usize),
        };
        Ok(Self {
            inner: Arc::new(inner),
            actor: None,
            audit_detail: None,
        })
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.inner.name.get().map(String::as_str)
    }

    /// Returns the name of the database.
    pub fn database(&self) -> &str {
        self.pool().connector.database()
    }

    /// Returns the inbox in the same database, over the store's connections. It needs no outbox.
    pub fn inbox(&self) -> Arc<dyn InboxAdmin> {
        Arc::new(MySqlInbox::over(self.clone()))
    }

    /// Opens a plain connection with the store's URL and password, outside the pool. On a replica
    /// or a read-only server, its session is read-only.
    ///
    /// # Errors
    /// As [`MySqlStore::connect`].
    pub async fn connection(&self) -> Result<MySqlConnection, StoreError> {
        let mut connection = self.pool().connector.connect().await?.0;
        setup::examine(&mut connection).await?;
        Ok(connection)
    }

    /// Creates the database's [roles](crate::Role) and grants their privileges. Call it after each
    /// migration.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the login may not. [`Role::statements`](crate::Role::statements)
    /// returns the SQL for one that may.
    pub async fn create_roles(&self) -> Result<(), StoreError> {
        migrate::create_roles(self).await
    }

    /// Closes the idle connections. Every later call fails.
    pub async fn close(&self) {
        self.pool().close().await;
        self.inner.heart.close().await;
    }

    pub(crate) fn pool(&self) -> &Arc<Pool> {
        &self.inner.pool
    }

    pub(crate) fn sequencer(&self) -> &Sequencer {
        &self.inner.sequencer
    }

    pub(crate) fn preparing(&self) -> &Semaphore {
        &self.inner.preparing
    }

    pub(crate) async fn db(&self, context: &'static str) -> Result<Db, StoreError> {
        self.pool().get_current(context).await
    }

    /// Starts a snapshot.
    pub(crate) async fn read(&self, context: &'static str) -> Result<Db, StoreError> {
        let mut db = self.db(context).await?;
        db.begin_snapshot().await?;
        Ok(db)
    }

    /// Returns the routes of `version`, or later ones, for a session of `destination`.
    pub(crate) async fn routes(
        &self,
        db: &mut Db,
        version: &[u8],
        destination: &str,
    ) -> Result<Arc<Routes>, StoreError> {
        let cache = || {
            self.inner
                .routes
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        let cached = cache().clone();
        if cached.version == version {
            return Ok(cached);
        }
        db.begin_snapshot().await?;
        let incomplete = integrity::incomplete(db, None).await?;
        let routes = Arc::new(Routes::read(db).await?);
        db.commit().await?;
        // Without its routes, a destination would pass its messages.
        if let Some(own) = incomplete.iter().find(|one| one.name == destination) {
            return Err(own.error());
        }
        if incomplete.iter().all(|one| one.unrouted.is_empty()) {
            *cache() = routes.clone();
        }
        Ok(routes)
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Store for MySqlStore {
    async fn check(&self) -> Result<(), StoreError> {
        let mut db = self.db("check the store").await?;
        let allowed = self.pool().connector.settings.allow_non_durable;
        db.variables().check(allowed)?;
        migrate::check_version(&mut db).await?;
        migrate::check_procedures(&mut db).await
    }

    async fn beat(&self, instance: &str) -> Result<Board, StoreError> {
        self.inner.heart.beat(instance).await
    }

    async fn report(&self, instance: &str, report: &RelayReport) -> Result<(), StoreError> {
        self.report_with_alerts(instance, report, &[]).await
    }

    async fn report_with_alerts(
        &self,
        instance: &str,
        report: &RelayReport,
        alerts: &[FiringAlert],
    ) -> Result<(), StoreError> {
        let report = &StoredReport::new(report, alerts);
        report::leave(&self.inner.heart, instance, report).await
    }

    async fn backlogs(&self) -> Result<Vec<Backlog>, StoreError> {
        let mut db = self.read("count pending messages").await?;
        let tallies = census::measure(&mut db, Depth::Records).await?.tallies;
        Ok(tallies.into_iter().map(Backlog::from).collect())
    }

    async fn tallies(&self) -> Result<Vec<Tally>, StoreError> {
        let mut db = self.read("count waiting messages").await?;
        let depth = Depth::All(Counting::Bounded);
        Ok(census::measure(&mut db, depth).await?.tallies)
    }

    async fn claim(&self, seen: &LeaseRow, instance: &str) -> Result<Option<Lease>, StoreError> {
        lease::claim(&mut self.db("claim the lease").await?, seen, instance).await
    }

    async fn release(&self, lease: &Lease) -> Result<(), StoreError> {
        lease::release(&mut self.db("release the lease").await?, lease).await
    }

    async fn leave(&self, instance: &str) -> Result<(), StoreError> {
        self.inner.heart.leave(instance).await
    }

    async fn open(&self, lease: &Lease) -> Result<Box<dyn Session>, StoreError> {
        Ok(Box::new(MySqlSession::open(self.clone(), lease).await?))
    }

    async fn maintain(&self, policy: &Maintenance) -> Result<Maintained, StoreError> {
        maintain::round(self, policy, policy).await
    }

    async fn maintain_within(
        &self,
        policy: &Maintenance,
        max_bytes: u64,
    ) -> Result<Maintained, StoreError> {
        let disk = disk::measure(self).await?;
        maintain::round(self, policy, &disk.fit(policy, max_bytes)).await
    }

    fn set_name(&self, name: &str) {
        self.inner.name.get_or_init(|| name.to_owned());
    }

    async fn fire_timers(&self) -> Result<outbox_core::FiredTimers, StoreError> {
        timers::fire(self).await
    }

    async fn held_timers(&self) -> Result<Vec<outbox_core::HeldTimer>, StoreError> {
        timers::held(self).await
    }

    async fn fire_held_timer(
        &self,
        name: &[u8],
        wait: std::time::Duration,
    ) -> Result<Option<u64>, StoreError> {
        timers::fire_held(self, name, wait).await
    }

    async fn close(&self) {
        self.pool().drain().await;
        Self::close(self).await;
    }

    fn admin_port(&self) -> Option<Arc<dyn outbox_core::Admin>> {
        Some(Arc::new(self.clone()))
    }

    fn inbox_port(&self) -> Option<Arc<dyn InboxAdmin>> {
        Some(self.inbox())
    }

    fn queue_port(&self) -> Option<Arc<dyn outbox_core::InboxAppender>> {
        Some(Arc::new(self.clone()))
    }
}
