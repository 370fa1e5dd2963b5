//! Opens and migrates the store, and implements its ports by delegating to the layers below.

mod dump;
pub(crate) mod migrate;

use std::sync::Arc;

use async_trait::async_trait;
use outbox_core::census::Depth;
use outbox_core::store_rules::StoredReport;
use outbox_core::{
    Backlog, Board, Counting, FiringAlert, InboxAdmin, Lease, LeaseRow, Maintained, Maintenance,
    RelayReport, Session, Store, StoreError, Tally, limits,
};
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use tokio::sync::{Mutex, MutexGuard};

use crate::admin::{maintain, status};
use crate::connect::pool::{Lane, Pool, Watch};
use crate::connect::standbys::Standbys;
use crate::connect::wake_up::{self, Bell};
use crate::connect::{ConnectionSettings, Connector};
use crate::error::OrStoreError;
use crate::inbox::PostgresInbox;
use crate::read::lease;
use crate::read::session::PostgresSession;
use crate::schema::role::{RELAY, Takes};
use crate::schema::{identity, preconditions};
use crate::sharing::Sharing;
use crate::sql::{Statement, Statements};

/// How to reach the store.
#[derive(Clone)]
pub struct PostgresOptions {
    /// `postgres://user:password@host:port/database?sslmode=…`.
    pub url: String,
    /// The schema that holds the outbox; default `outbox`. At most 63 bytes.
    pub schema: String,
    /// Never keeps prepared statements or settings on a connection, as a pooler in transaction mode
    /// requires. Default `false`, which detects a pooler. `true` is a little slower without one.
    pub pooled: bool,
}

impl Default for PostgresOptions {
    fn default() -> Self {
        Self {
            url: String::new(),
            schema: "outbox".to_owned(),
            pooled: false,
        }
    }
}

impl std::fmt::Debug for PostgresOptions {
    /// Without the url, which may hold a password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PostgresOptions")
            .field("schema", &self.schema)
            .field("pooled", &self.pooled)
            .finish_non_exhaustive()
    }
}

/// An outbox in a PostgreSQL database. Cheap to clone; clones share their connections.
#[derive(Clone, Debug)]
pub struct PostgresStore {
    inner: Arc<Inner>,
    /// The dashboard user whom the audit log records beside the login.
    pub(crate) actor: Option<Arc<str>>,
    /// What the audit log records of a repair: its cause and its patch.
    pub(crate) audit_detail: Option<Arc<str>>,
}

#[derive(Debug)]
struct Inner {
    schema: String,
    statements: Arc<Statements>,
    pool: Pool,
    standbys: Option<Standbys>,
    /// Stays empty unless a consumer runs on [`PostgresStore::inbox`], which needs sqlx's pool.
    consumer_pool: PgPool,
    bell: Mutex<Bell>,
    sharing: Sharing,
    /// See [`outbox_core::Store::set_name`].
    name: std::sync::OnceLock<String>,
}

impl PostgresStore {
    pub(crate) fn name(&self) -> Option<&str> {
        self.inner.name.get().map(String::as_str)
    }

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
        let consumer_pool = PgPoolOptions::new()
            .max_connections(pool.size())
            .connect_lazy_with(pool.connect_options().clone());
        Ok(Self {
            actor: None,
            audit_detail: None,
            inner: Arc::new(Inner {
                schema: options.schema,
                statements,
                pool,
                standbys: settings.wait_for_standbys,
                consumer_pool,
                bell: Mutex::default(),
                sharing: Sharing::default(),
                name: std::sync::OnceLock::new(),
            }),
        })
    }

    /// Creates or upgrades the schema as [`Admin::migrate`](outbox_core::Admin::migrate) does, also
    /// when it, or something in it, belongs to `owner`: whatever that role has put there runs with
    /// the privileges of this login.
    ///
    /// # Errors
    /// As [`Admin::migrate`](outbox_core::Admin::migrate).
    pub async fn migrate_trusting(&self, owner: &str) -> Result<u32, StoreError> {
        migrate::migrate(&self.desk(), Some(owner)).await
    }

    /// Name of the schema that holds the outbox, unquoted.
    pub fn schema(&self) -> &str {
        &self.inner.schema
    }

    pub(crate) async fn bell(&self) -> MutexGuard<'_, Bell> {
        self.inner.bell.lock().await
    }

    /// Returns the inbox in this database and schema, on this store's connections. It is meant for
    /// tools that inspect the inbox. A consumer creates one on its own pool.
    pub fn inbox(&self) -> PostgresInbox {
        let inbox = PostgresInbox::with_schema(self.inner.consumer_pool.clone(), self.schema());
        inbox.on_store(self.pool().clone())
    }

    /// Returns the address at which this process reaches the store, as `host:port/database`.
    pub(crate) fn place(&self) -> &str {
        self.inner.pool.connector().place()
    }

    /// The standbys that must have a message before it is sent.
    pub(crate) fn standbys(&self) -> Option<&Standbys> {
        self.inner.standbys.as_ref()
    }

    /// What the store's sessions share.
    pub(crate) fn sharing(&self) -> &Sharing {
        &self.inner.sharing
    }

    /// The store's connections.
    pub(crate) fn pool(&self) -> &Pool {
        &self.inner.pool
    }

    /// Every statement with the schema put in.
    pub(crate) fn statements(&self) -> &Arc<Statements> {
        &self.inner.statements
    }

    /// One statement, ready for its arguments.
    pub(crate) fn query(
        &self,
        statement: Statement,
    ) -> sqlx::query::Query<'static, sqlx::Postgres, sqlx::postgres::PgArguments> {
        self.inner.statements.query(statement)
    }

    /// Returns whether no state, including prepared statements, may be left on a connection.
    pub(crate) fn pooled(&self) -> bool {
        self.inner.pool.is_pooled()
    }

    /// Runs `call`, which borrows its own connections, and fails if it hangs during a failover.
    pub(crate) async fn until_failover<T>(
        &self,
        call: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        Watch::for_failover(self.pool()).call(call).await
    }
}

pub(crate) fn check_schema_name(schema: &str) -> Result<(), StoreError> {
    let bytes = schema.len();
    if (1..=limits::NAME_BYTES_MAX).contains(&bytes) && !schema.contains('\0') {
        return Ok(());
    }
    Err(StoreError::Refused {
        problem: format!(
            "the schema name is {bytes} bytes long, but must be 1 to {}",
            limits::NAME_BYTES_MAX
        ),
        cure: "choose another name".to_owned(),
    })
}

#[async_trait]
#[outbox_macros::outline]
impl Store for PostgresStore {
    async fn check(&self) -> Result<(), StoreError> {
        let checked = self.until_failover(async {
            let mut tx = self.desk().begin().await.takes(RELAY, self.pool())?;
            let checked = preconditions::check(&mut tx, self.statements(), self.schema()).await;
            tx.finish(checked).await
        });
        checked.await?;
        if self.standbys().is_none() {
            return Ok(());
        }
        let checked = self.until_failover(async {
            let mut tx = self.desk().begin_anywhere().await?;
            let checked = Standbys::check(&mut tx, self.statements()).await;
            tx.finish(checked.map(drop)).await
        });
        checked.await
    }

    async fn beat(&self, instance: &str) -> Result<Board, StoreError> {
        let mut loan = self.pool().borrow(Lane::Heartbeat).await?;
        let (watch, statements) = (loan.watch(), self.statements());
        let board = watch
            .call(lease::beat(&mut loan, statements, instance, self.place()))
            .await;
        loan.finish(board.takes(RELAY, self.pool())).await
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
        let ring = wake_up::ring(self.statements(), self.schema());
        self.pool().script(ring).await?.map(drop).or_store("ring")
    }

    async fn rung(&self) -> Result<(), StoreError> {
        self.pool().until_closed(wake_up::rung(self)).await?
    }

    async fn backlogs(&self) -> Result<Vec<Backlog>, StoreError> {
        let tallies = self
            .until_failover(status::tallies(&self.desk(), Depth::Records))
            .await?;
        Ok(tallies.into_iter().map(Backlog::from).collect())
    }

    async fn tallies(&self) -> Result<Vec<Tally>, StoreError> {
        let depth = Depth::All(Counting::Bounded);
        self.until_failover(status::tallies(&self.desk(), depth))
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
        self.until_failover(identity::diverged(self, lease, incarnation))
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
        self.inner.name.get_or_init(|| name.to_owned());
    }

    async fn fire_timers(&self) -> Result<outbox_core::FiredTimers, StoreError> {
        crate::enqueue::timers::fire(self).await
    }

    async fn held_timers(&self) -> Result<Vec<outbox_core::HeldTimer>, StoreError> {
        crate::enqueue::timers::held(self).await
    }

    async fn fire_held_timer(
        &self,
        name: &[u8],
        wait: std::time::Duration,
    ) -> Result<Option<u64>, StoreError> {
        crate::enqueue::timers::fire_held(self, name, wait).await
    }

    async fn close(&self) {
        self.pool().close().await;
        self.bell().await.close().await;
        self.inner.consumer_pool.close().await;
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
