//! Opens and migrates the store, and implements its ports by delegating to the layers below.

mod admin;
mod dump;
mod migrate;

use std::sync::Arc;

use async_trait::async_trait;
use outbox_core::census::Depth;
use outbox_core::store_rules::StoredReport;
use outbox_core::{
    Backlog, Board, Counting, FiringAlert, InboxAdmin, Lease, LeaseRow, Maintained, Maintenance,
    RelayReport, Seq, Session, Store, StoreError, Tally,
};

use crate::admin::{maintain, status};
use crate::connect::pool::{Lane, Pool};
use crate::connect::standbys::Standbys;
use crate::connect::{ConnectionSettings, Connector, wake_up};
use crate::enqueue::timers;
use crate::error::OrStoreError;
use crate::handle::{PostgresOptions, PostgresStore, check_schema_name};
use crate::inbox::PostgresInbox;
use crate::read::session::PostgresSession;
use crate::read::{lease, long_poll};
use crate::schema::role::{NeedsRole, RELAY};
use crate::schema::{identity, preconditions};
use crate::sql::Statements;

impl PostgresStore {
    /// Opens one connection, so that a wrong URL fails early. The schema need not exist yet:
    /// `migrate` creates it.
    ///
    /// # Errors
    /// [`StoreError::Outage`] if the server does not respond. [`StoreError::Refused`] if the
    /// database or the user does not exist, or an option is out of bounds.
    pub async fn connect(options: PostgresOptions) -> Result<Self, StoreError> {
        Self::connect_with(options, ConnectionSettings::default()).await
    }

    /// Connects as [`PostgresStore::connect`] does, with further settings.
    ///
    /// # Errors
    /// As [`PostgresStore::connect`].
    pub async fn connect_with(
        mut options: PostgresOptions,
        settings: ConnectionSettings,
    ) -> Result<Self, StoreError> {
        check_schema_name(&options.schema)?;
        let connector = Connector::new(&options.url)?.with_settings(&settings);
        options.pooled |= connector.declares_pooler();
        let mut statements = Statements::new(&options.schema);
        if options.pooled {
            statements = statements.unprepared();
        }
        let statements = Arc::new(statements);
        let pool = Pool::connect(connector, statements.clone(), &settings).await?;
        let standbys = settings.wait_for_standbys;
        Ok(Self::new(options.schema, statements, pool, standbys))
    }

    /// Creates or upgrades the schema as [`Admin::migrate`](outbox_core::Admin::migrate) does, also
    /// when it, or something in it, belongs to `owner`: whatever that role has put there runs with
    /// the privileges of this login.
    ///
    /// # Errors
    /// As [`Admin::migrate`](outbox_core::Admin::migrate).
    pub async fn migrate_trusting(&self, owner: &str) -> Result<u32, StoreError> {
        migrate::migrate(&self.admin_db(), Some(owner)).await
    }

    /// Returns the inbox in this database and schema, on this store's connections. It is meant for
    /// tools that inspect the inbox. A consumer creates one on its own pool.
    pub fn inbox(&self) -> PostgresInbox {
        let inbox = PostgresInbox::with_schema(self.consumer_pool().clone(), self.schema());
        inbox.on_store(self.pool().clone())
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Store for PostgresStore {
    async fn check(&self) -> Result<(), StoreError> {
        let checked = self.until_failover(async {
            let mut tx = self
                .admin_db()
                .begin()
                .await
                .needs_role(RELAY, self.pool())?;
            let checked = preconditions::check(&mut tx, self.statements(), self.schema()).await;
            tx.finish(checked).await
        });
        checked.await?;
        if self.standbys().is_none() {
            return Ok(());
        }
        let checked = self.until_failover(async {
            let mut tx = self.admin_db().begin_unchecked().await?;
            let checked = Standbys::check(&mut tx, self.statements()).await;
            tx.finish(checked.map(drop)).await
        });
        checked.await
    }

    async fn beat(&self, instance: &str) -> Result<Board, StoreError> {
        let mut loan = self.pool().borrow(Lane::Heartbeat).await?;
        let (watch, statements) = (loan.watch(), self.statements());
        let board = watch
            .call(lease::beat(&mut loan, statements, instance, self.address()))
            .await;
        let board = loan.finish(board.needs_role(RELAY, self.pool())).await?;
        let is_own = |lease: &LeaseRow| lease.owner.as_deref() == Some(instance);
        if !board.leases.iter().any(is_own) {
            self.pool().shrink();
        }
        Ok(board)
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
        let mut loan = self.pool().borrow(Lane::Heartbeat).await?;
        let (watch, statements) = (loan.watch(), self.statements());
        let reported = watch
            .call(lease::report(&mut loan, statements, instance, report))
            .await;
        loan.finish(reported).await
    }

    async fn ring(&self) -> Result<(), StoreError> {
        let ring = wake_up::notify_sql(self.statements(), self.schema());
        self.pool().script(ring).await?.map(drop).or_store("ring")
    }

    async fn rung(&self) -> Result<(), StoreError> {
        let notified = async { self.listener().await.wait(self.pool(), self.schema()).await };
        self.pool().until_closed(notified).await?
    }

    async fn long_poll(
        &self,
        after: Seq,
        step: std::time::Duration,
    ) -> Result<Option<bool>, StoreError> {
        long_poll::run(self, after, step).await
    }

    async fn backlogs(&self) -> Result<Vec<Backlog>, StoreError> {
        let tallies = self
            .until_failover(status::tallies(&self.admin_db(), Depth::Records))
            .await?;
        Ok(tallies.into_iter().map(Backlog::from).collect())
    }

    async fn tallies(&self) -> Result<Vec<Tally>, StoreError> {
        let depth = Depth::All(Counting::Bounded);
        self.until_failover(status::tallies(&self.admin_db(), depth))
            .await
    }

    async fn claim(&self, seen: &LeaseRow, instance: &str) -> Result<Option<Lease>, StoreError> {
        let mut loan = self.pool().borrow(Lane::Heartbeat).await?;
        let (watch, statements) = (loan.watch(), self.statements());
        let lease = watch
            .call(lease::claim(&mut loan, statements, seen, instance))
            .await;
        loan.finish(lease).await
    }

    async fn release(&self, lease: &Lease) -> Result<(), StoreError> {
        let mut loan = self.pool().borrow(Lane::Heartbeat).await?;
        let (watch, statements) = (loan.watch(), self.statements());
        let released = watch
            .call(lease::release(&mut loan, statements, lease))
            .await;
        loan.finish(released).await
    }

    async fn leave(&self, instance: &str) -> Result<(), StoreError> {
        let mut loan = self.pool().borrow(Lane::Heartbeat).await?;
        let (watch, statements) = (loan.watch(), self.statements());
        let left = watch
            .call(lease::leave(&mut loan, statements, instance))
            .await;
        loan.finish(left).await
    }

    async fn open(&self, lease: &Lease) -> Result<Box<dyn Session>, StoreError> {
        Ok(Box::new(PostgresSession::open(self, lease).await?))
    }

    async fn diverged(&self, lease: &Lease, incarnation: &str) -> Result<bool, StoreError> {
        self.until_failover(identity::diverged(&self.admin_db(), lease, incarnation))
            .await
    }

    async fn maintain(&self, policy: &Maintenance) -> Result<Maintained, StoreError> {
        self.until_failover(maintain::maintain(self, policy, None))
            .await
    }

    async fn maintain_within(
        &self,
        policy: &Maintenance,
        max_bytes: u64,
    ) -> Result<Maintained, StoreError> {
        self.until_failover(maintain::within(self, policy, max_bytes))
            .await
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
        self.notifier().flush().await;
        self.pool().close().await;
        self.listener().await.close().await;
        self.consumer_pool().close().await;
    }

    fn admin_port(&self) -> Option<Arc<dyn outbox_core::Admin>> {
        Some(Arc::new(self.clone()))
    }

    fn inbox_port(&self) -> Option<Arc<dyn InboxAdmin>> {
        Some(Arc::new(self.inbox()))
    }

    fn queue_port(&self) -> Option<Arc<dyn outbox_core::InboxAppender>> {
        Some(Arc::new(self.clone()))
    }
}
