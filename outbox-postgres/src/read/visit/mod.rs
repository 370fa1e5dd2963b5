//! Checks an idle store for work, over a connection that lasts three round trips.
//!
//! A new backend has empty caches, and pays for every table, function and operator that a statement
//! names. So a visit reads few tables, joins none, and compares in this process. It uses the simple
//! query protocol in one transaction, which also suits a pooler.
//!
//! - `state`: the tables that every visit reads.
//! - `progress`: cursors and delivery records, which are read only after they may have changed.
//! - `counters`: the statistics that show without a visit whether anything has changed.
//! - `records`: the relays' records of their visits.
//! - `endpoint`: the connections, and their release at a pooler.

mod counters;
mod endpoint;
mod progress;
pub(crate) mod records;
mod state;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{StoreError, Visit, Visitable};
use outbox_migrations::{quote_identifier, quote_literal};
use sqlx::postgres::types::Oid;
use sqlx::{AssertSqlSafe, Executor, PgConnection, Row};
use tokio::time::Instant;

use super::lease::check_instance;
use crate::connect::pool::read_only;
use crate::connect::{ConnectionSettings, Connector};
use crate::error::OrStoreError;
use crate::handle::{PostgresOptions, check_schema_name};
use crate::schema::role::{NeedsRole, RELAY};
use crate::schema::version;
use counters::Counter;
use endpoint::Endpoint;
use progress::Progress;
use state::State;

const DOING: &str = "visit the store";

/// How long the findings of a visit are reused. This limits the effect of a change by hand.
const REUSE_MAX: Duration = Duration::from_secs(600);

/// A crash empties the table of visit records, so the commit waits for no disk and no standby.
const BEGIN: &str = "begin isolation level read committed; \
     set local search_path = pg_catalog, pg_temp; \
     set local statement_timeout = '10s'; set local lock_timeout = '2s'; \
     set local idle_in_transaction_session_timeout = '30s'; \
     set local synchronous_commit = off; set local row_security = off; set local jit = off";

/// Visits an outbox in a PostgreSQL database. It holds no connection between two visits, and has
/// a pooler close the one that it opened for a visit.
#[derive(Debug)]
pub struct PostgresVisitor {
    endpoint: Endpoint,
    schema: String,
    known: Mutex<Option<Findings>>,
}

/// What earlier visits have found.
#[derive(Clone, Debug)]
struct Findings {
    /// A schema that was dropped and created again has another OID.
    namespace: Oid,
    since: Instant,
    /// No other role has put code into the schema that a superuser would run.
    is_trusted: bool,
    progress: Option<Arc<Progress>>,
    /// As of the beginning of the last visit, with the row that it inserted.
    counter: Counter,
}

impl PostgresVisitor {
    /// Opens no connection. Of `settings`, only those about credentials apply.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the URL or the schema's name is invalid.
    pub fn new(options: PostgresOptions, settings: ConnectionSettings) -> Result<Self, StoreError> {
        check_schema_name(&options.schema)?;
        let connector = Connector::new(&options.url)?.with_settings(&settings);
        Ok(Self {
            endpoint: Endpoint::new(connector, options.pooled),
            schema: options.schema,
            known: Mutex::default(),
        })
    }

    /// Returns whether the server's statistics show that no row was inserted into this database
    /// since the last visit. They can lag by 14 s. All visitors of a server share one short
    /// connection for this, at most every 4 s.
    pub async fn is_unchanged(&self) -> bool {
        let counter = self.known().as_ref().map(|known| known.counter.clone());
        match counter {
            Some(counter) => counter.is_current(&self.endpoint).await,
            None => false,
        }
    }

    async fn visit_on(
        &self,
        connection: &mut PgConnection,
        instance: &str,
        valid_for: Duration,
    ) -> Result<Visit, StoreError> {
        let schema = &self.schema;
        let mut known = self.begin(connection).await?;
        let mut state = State::read(connection, schema).await?;
        let progress = match known
            .progress
            .filter(|progress| progress.is_current(&state))
        {
            Some(progress) => progress,
            None => Arc::new(Progress::read(connection, schema, &state).await?),
        };
        let mut visit = Visit::default();
        let roster = visit.roster.insert(std::mem::take(&mut state.roster));
        let (visitors, is_new) =
            records::commit(connection, schema, instance, valid_for, roster).await?;
        known.counter.inserted += i64::from(is_new);
        visit.visitors = visitors;
        visit.timer_in = state.timer_in;
        visit.destinations = progress.apply_to(state);
        known.progress = Some(progress);
        *self.known() = Some(known);
        Ok(visit)
    }

    /// Begins the transaction, and checks from the catalogs alone that the schema may be read.
    async fn begin(&self, connection: &mut PgConnection) -> Result<Findings, StoreError> {
        let sql = format!(
            "{BEGIN}; select to_regnamespace({})::oid, current_setting('transaction_read_only'), \
             current_setting('is_superuser'), current_setting('role'), {} \
             from pg_database d where d.datname = current_database()",
            quote_literal(&quote_identifier(&self.schema)),
            counters::COLUMNS
        );
        let row = connection.fetch_all(AssertSqlSafe(sql)).await;
        let row = row.and_then(|mut rows| rows.pop().ok_or(sqlx::Error::RowNotFound));
        let row = row.or_store(DOING)?;
        let setting = |at: usize| row.try_get::<&str, _>(at).or_store(DOING);
        if setting(1)? != "off" {
            return Err(read_only());
        }
        let namespace: Option<Oid> = row.try_get(0).or_store(DOING)?;
        let namespace = namespace.ok_or_else(|| version::missing(&self.schema))?;
        let counter = Counter::of(&row, 4).or_store(DOING)?;
        let is_recent = |known: &Findings| known.since.elapsed() < REUSE_MAX;
        let known = self.known().clone().filter(is_recent);
        let known = known.filter(|known| known.namespace == namespace);
        let mut known = known.unwrap_or_else(|| Findings {
            namespace,
            since: Instant::now(),
            is_trusted: false,
            progress: None,
            counter: counter.clone(),
        });
        known.counter = counter;
        // A superuser that has set another role can reset it.
        let may_be_superuser = setting(2)? != "off" || setting(3)? != "none";
        if may_be_superuser && !known.is_trusted {
            version::reject_untrusted_members(&self.schema, connection, None).await?;
            version::reject_untrusted_objects(&self.schema, connection).await?;
            known.is_trusted = true;
        }
        Ok(known)
    }

    fn known(&self) -> MutexGuard<'_, Option<Findings>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Visitable for PostgresVisitor {
    async fn visit(&self, instance: &str, valid_for: Duration) -> Result<Visit, StoreError> {
        check_instance(instance)?;
        let mut short = self.endpoint.open().await?;
        let visit = self.visit_on(&mut short.connection, instance, valid_for);
        let visit = visit
            .await
            .needs_role_for(RELAY, short.options.get_username());
        if visit.is_err() {
            short.connection.execute("rollback").await.ok();
        }
        self.endpoint.close(short).await;
        visit
    }
}
