//! Opens and migrates the store, and implements its ports.

mod admin;
mod definers;
mod migrate;
mod replace;

use std::sync::Arc;

use async_trait::async_trait;
use outbox_core::census::Depth;
use outbox_core::store_rules::StoredReport;
use outbox_core::{
    Backlog, Board, Counting, FiringAlert, InboxAdmin, Lease, LeaseRow, Maintained, Maintenance,
    RelayReport, Session, Store, StoreError, Tally,
};

use crate::admin::{census, disk, maintain};
use crate::connect::pool::{Lane, Pool};
use crate::connect::{ConnectionSettings, Connector};
use crate::enqueue::timers;
use crate::handle::MySqlStore;
use crate::inbox::MySqlInbox;
use crate::read::session::MySqlSession;
use crate::read::{lease, report};
use crate::schema::version::{check_procedures, check_version};

impl MySqlStore {
    /// Connects to `mysql://user:password@host:port/database`. The schema may still be missing:
    /// [`migrate`](outbox_core::Admin::migrate) creates it.
    ///
    /// # Errors
    /// [`StoreError::Outage`] if the server does not respond. [`StoreError::Refused`] for an
    /// invalid URL, a rejected login or an unsupported server.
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
        Ok(Self::new(pool, preparing))
    }

    /// Returns the inbox in the same database, over the store's connections. It needs no outbox.
    pub fn inbox(&self) -> Arc<dyn InboxAdmin> {
        Arc::new(MySqlInbox::over(self.clone()))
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
}

#[async_trait]
#[outbox_macros::outline]
impl Store for MySqlStore {
    async fn check(&self) -> Result<(), StoreError> {
        let mut db = self.db("check the store").await?;
        let allowed = self.pool().connector.settings.allow_non_durable;
        db.variables().check(allowed)?;
        check_version(&mut db).await?;
        check_procedures(&mut db).await
    }

    async fn beat(&self, instance: &str) -> Result<Board, StoreError> {
        self.heartbeats().beat(instance).await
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
        report::save(self.heartbeats(), instance, report).await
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
        self.heartbeats().leave(instance).await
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
        self.init_name(name);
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
