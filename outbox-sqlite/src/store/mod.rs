//! Opens and migrates the store, and implements its ports.

mod admin;
mod migrate;

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use outbox_core::census::Depth;
use outbox_core::store_rules::StoredReport;
use outbox_core::{
    Backlog, Board, Counting, FiringAlert, InboxAdmin, Lease, LeaseRow, Maintained, Maintenance,
    RelayReport, Session, Store, StoreError, Tally,
};

use crate::admin::{census, disk, maintain};
use crate::connect::{check_directory, existing_options, open_pool, options};
use crate::enqueue::timers;
use crate::handle::SqliteStore;
use crate::inbox::SqliteInbox;
use crate::limits;
use crate::read::session::SqliteSession;
use crate::read::{lease, report};
use crate::schema::preconditions;
use crate::schema::version::check_version;
use crate::schema::witness::Witness;

impl SqliteStore {
    /// Opens the file at `path`, creating it if it is missing. The schema is made by
    /// [`migrate`](outbox_core::Admin::migrate).
    ///
    /// # Errors
    /// [`StoreError::Refused`] when the folder does not exist or the file is something else;
    /// [`StoreError::Outage`] when it cannot be opened.
    pub async fn open(path: impl AsRef<Path>) -> Result<Self, StoreError> {
        let path = path.as_ref().to_owned();
        check_directory(&path)?;
        let writer = open_pool(options(&path).create_if_missing(true), 1).await?;
        let readers = open_pool(options(&path), limits::READERS_MAX).await?;
        let witness = Witness::open(&path)?;
        Ok(Self::new(path, writer, readers, witness))
    }

    /// Opens a store that exists, for tools and for a relay that serves many. Opening it creates
    /// and changes nothing, and the file may be read-only.
    ///
    /// # Errors
    /// As [`SqliteStore::open`], and [`StoreError::Schema`] if the file is not migrated.
    pub async fn open_existing(path: impl AsRef<Path>) -> Result<Self, StoreError> {
        let path = path.as_ref().to_owned();
        let writer = open_pool(existing_options(&path), 1).await?;
        let readers = open_pool(existing_options(&path), limits::READERS_MAX).await?;
        let witness = Witness::of(&path);
        let store = Self::new(path, writer, readers, witness);
        check_version(&mut *store.read().await?).await?;
        Ok(store)
    }

    /// Returns the inbox in the same file, over the store's connections.
    pub fn inbox(&self) -> SqliteInbox {
        SqliteInbox::new(self.readers().clone())
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Store for SqliteStore {
    async fn check(&self) -> Result<(), StoreError> {
        let mut tx = self.read().await?;
        check_version(&mut tx).await?;
        preconditions::check_engine(&mut tx).await
    }

    async fn beat(&self, instance: &str) -> Result<Board, StoreError> {
        lease::beat(self, instance).await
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
        report::save(self, instance, report).await
    }

    async fn backlogs(&self) -> Result<Vec<Backlog>, StoreError> {
        let tallies = census::tallies(&mut *self.read().await?, Depth::Records).await?;
        Ok(tallies.into_iter().map(Backlog::from).collect())
    }

    async fn tallies(&self) -> Result<Vec<Tally>, StoreError> {
        census::tallies(&mut *self.read().await?, Depth::All(Counting::Bounded)).await
    }

    async fn claim(&self, seen: &LeaseRow, instance: &str) -> Result<Option<Lease>, StoreError> {
        lease::claim(self, seen, instance).await
    }

    async fn release(&self, lease: &Lease) -> Result<(), StoreError> {
        lease::release(self, lease).await
    }

    async fn leave(&self, instance: &str) -> Result<(), StoreError> {
        report::remove(self, instance).await
    }

    async fn open(&self, lease: &Lease) -> Result<Box<dyn Session>, StoreError> {
        Ok(Box::new(SqliteSession::open(self.clone(), lease).await?))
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

    async fn close(&self) {
        Self::close(self).await;
    }

    fn admin_port(&self) -> Option<Arc<dyn outbox_core::Admin>> {
        Some(Arc::new(self.clone()))
    }

    fn inbox_port(&self) -> Option<Arc<dyn InboxAdmin>> {
        Some(Arc::new(self.inbox()))
    }
}
