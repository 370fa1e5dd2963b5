//! The store's connections: a bounded pool that follows the primary.
//!
//! Every call borrows a connection ([`Loan`]). A connection keeps its slot until its backend has
//! responded or was terminated, so the limit also holds at the server. `watch` distinguishes a slow
//! call from a dead connection, and `check` asks a new connection where the URL leads now.
//!
//! sqlx's pool does not fit: it pings on every release, which doubles the cost of an idle poll,
//! opens connections without the [`Connector`], and frees a slot while the backend still runs.

mod append;
mod blockers;
mod check;
mod close;
mod loan;
mod watch;

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use outbox_core::StoreError;
use sqlx::postgres::{PgConnectOptions, PgRow};
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use super::server_settings::{BEGIN, pooled_script};
use super::{ConnectionSettings, Connector};
use crate::error::OrStoreError;
use crate::sql::Statements;
pub(crate) use check::Greeting;
use check::{Check, Server, Signal};
use loan::Start;
pub(crate) use loan::{Loan, read_only};
pub(crate) use watch::Watch;

/// Slots outside of the shared pool: the heartbeat, the check, and the listener or the long poll.
/// A relay uses only one of the last two.
const RESERVED: u32 = 3;

/// Shared slots that only sessions may use, so that blocked transactions cannot stop delivery.
const SESSIONS_ONLY: usize = 2;

/// How long a transaction waits for a free slot.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a store that is in use checks where its URL leads.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// A connection that is idle for this long is closed by the next check.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The same for a relay that leads nothing. Its timers, if it fires them, come more often.
const STANDBY_IDLE_MAX: Duration = Duration::from_secs(2);

/// How long a connection to a read-only server is reused. The URL may soon lead to a primary.
const READ_ONLY_AGE_MAX: Duration = Duration::from_secs(2);

/// What a connection is borrowed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Heartbeats and leases. They have their own connection and never queue behind a page.
    Heartbeat,
    /// The calls of a session.
    Session,
    /// Appends to a consumer's queue, and their notifications. They share the slots of sessions.
    Append,
    /// The long poll, which occupies its own connection nearly all the time.
    LongPoll,
    /// Operators' calls, maintenance and prepared messages. They also run on a standby.
    Operator,
}

/// The connections of one store. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Pool(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    connector: Connector,
    statements: Arc<Statements>,
    /// The user has turned pooler detection off.
    assume_direct: bool,
    size: u32,
    /// The number of `shared_slots`.
    shared: u32,
    /// Before the first connection.
    created: Instant,
    /// The options of the first connection.
    options: OnceLock<PgConnectOptions>,
    heartbeat_slot: Arc<Semaphore>,
    long_poll_slot: Arc<Semaphore>,
    shared_slots: Arc<Semaphore>,
    operator_slots: Arc<Semaphore>,
    state: Mutex<State>,
    /// Held by the running check.
    checking: Arc<tokio::sync::Mutex<()>>,
    /// Signals the end of a check, successful or not, and a new generation.
    events: tokio::sync::watch::Sender<()>,
    closed: tokio::sync::watch::Sender<bool>,
}

#[derive(Debug)]
struct State {
    idle_heartbeat: Vec<Open>,
    idle_long_poll: Vec<Open>,
    idle_shared: Vec<Open>,
    /// The server that the URL was last found to lead to.
    server: Option<Server>,
    /// Connections of an earlier generation are not reused.
    generation: u64,
    /// The number of connections opened so far.
    opened: u64,
    check_started: Instant,
    last_check: Option<Arc<Check>>,
    /// Backends that the next check cancels or terminates.
    signals: Vec<Signal>,
    /// A signal was added since the last check started.
    signals_are_new: bool,
}

impl State {
    fn idle(&mut self, lane: Lane) -> &mut Vec<Open> {
        match lane {
            Lane::Heartbeat => &mut self.idle_heartbeat,
            Lane::LongPoll => &mut self.idle_long_poll,
            Lane::Session | Lane::Append | Lane::Operator => &mut self.idle_shared,
        }
    }

    /// Removes the idle connections of all lanes that match.
    fn take_idle(&mut self, matches: impl Fn(&Open) -> bool) -> std::vec::IntoIter<Open> {
        let mut taken = Vec::new();
        for lane in [Lane::Heartbeat, Lane::LongPoll, Lane::Session] {
            taken.extend(self.idle(lane).extract_if(.., |open| matches(open)));
        }
        taken.into_iter()
    }
}

/// An open connection.
#[derive(Debug)]
struct Open {
    raw: PgConnection,
    greeting: Greeting,
    opened_at: Instant,
    idle_since: Instant,
    has_appended: bool,
}

/// The permits that a borrower holds.
#[derive(Debug)]
struct Slot {
    _connection: OwnedSemaphorePermit,
    _operator: Option<OwnedSemaphorePermit>,
}

impl Pool {
    /// Opens the first connection, so that a wrong URL fails early.
    pub(crate) async fn connect(
        connector: Connector,
        statements: Arc<Statements>,
        settings: &ConnectionSettings,
    ) -> Result<Self, StoreError> {
        let size = settings.connections_max;
        if size <= RESERVED {
            return Err(StoreError::Refused {
                problem: format!("connections_max is {size}, the minimum is {}", RESERVED + 1),
                cure: "raise store.connections_max".to_owned(),
            });
        }
        let shared = ((size - RESERVED) as usize).min(Semaphore::MAX_PERMITS);
        let pool = Self(Arc::new(Shared {
            connector,
            statements,
            assume_direct: settings.direct,
            size,
            shared: shared as u32,
            created: Instant::now(),
            options: OnceLock::new(),
            heartbeat_slot: Arc::new(Semaphore::new(1)),
            long_poll_slot: Arc::new(Semaphore::new(1)),
            shared_slots: Arc::new(Semaphore::new(shared)),
            operator_slots: Arc::new(Semaphore::new(shared.saturating_sub(SESSIONS_ONLY).max(1))),
            state: Mutex::new(State {
                idle_heartbeat: Vec::new(),
                idle_long_poll: Vec::new(),
                idle_shared: Vec::new(),
                server: None,
                generation: 0,
                opened: 0,
                check_started: Instant::now(),
                last_check: None,
                signals: Vec::new(),
                signals_are_new: false,
            }),
            checking: Arc::default(),
            events: tokio::sync::watch::Sender::new(()),
            closed: tokio::sync::watch::Sender::new(false),
        }));
        let first = pool.open().await?;
        pool.put_back(Lane::Operator, first);
        Ok(pool)
    }

    pub(crate) fn connector(&self) -> &Connector {
        &self.0.connector
    }

    /// Returns the options of the first connection. Their password may have expired.
    pub(crate) fn connect_options(&self) -> &PgConnectOptions {
        let options = self.0.options.get();
        options.expect("the first connection has set the options")
    }

    /// Returns the most connections that this pool opens.
    pub(crate) fn size(&self) -> u32 {
        self.0.size
    }

    /// Returns whether backends may be shared with other clients, so that no state may be left.
    pub(crate) fn is_pooled(&self) -> bool {
        self.0.statements.stateless().get()
    }

    /// Closes the connections that a relay without a lease no longer uses. A service may run one
    /// such relay beside each of its replicas.
    pub(crate) fn shrink(&self) {
        let (mut state, mut unused) = (self.state(), Vec::new());
        for lane in [Lane::LongPoll, Lane::Session] {
            let is_unused = |open: &mut Open| open.idle_since.elapsed() > STANDBY_IDLE_MAX;
            unused.extend(state.idle(lane).extract_if(.., is_unused));
        }
        drop(state);
        for open in unused {
            self.spawn(timeout(STANDBY_IDLE_MAX, open.raw.close()));
        }
    }

    /// Borrows a connection for one call, which ends with [`Loan::finish`]. Behind a pooler the
    /// call is a transaction, because a statement is prepared and run in two round trips.
    pub(crate) async fn borrow(&self, lane: Lane) -> Result<Loan, StoreError> {
        self.lend(lane, Start::Call { ping: true }).await
    }

    /// Borrows as [`Pool::borrow`] does, but does not ping a connection that was just in use.
    pub(crate) async fn borrow_for_session(&self) -> Result<Loan, StoreError> {
        self.lend(Lane::Session, Start::Call { ping: false }).await
    }

    /// Returns `None` behind a pooler in any mode, whose server connections the application needs.
    pub(crate) async fn borrow_for_long_poll(&self) -> Result<Option<Loan>, StoreError> {
        if self.is_pooled() || self.0.assume_direct {
            return Ok(None);
        }
        let loan = self.lend(Lane::LongPoll, Start::Call { ping: false });
        loan.await.map(Some)
    }

    /// Begins a transaction with [`BEGIN`]. It is rolled back when dropped.
    pub(crate) async fn begin(&self) -> Result<Loan, StoreError> {
        self.begin_with(BEGIN).await
    }

    /// Begins a transaction with the statements in `begin`.
    pub(crate) async fn begin_with(&self, begin: &str) -> Result<Loan, StoreError> {
        self.lend(Lane::Operator, Start::Transaction(begin)).await
    }

    /// Sends `sql` as one message, which the server runs as one transaction even if the caller
    /// stops waiting. The outer error is about the connection, the inner one about `sql`.
    pub(crate) async fn script(&self, sql: String) -> Result<sqlx::Result<Vec<PgRow>>, StoreError> {
        let mut loan = self.lend(Lane::Operator, Start::Script).await?;
        let sql = match self.is_pooled() {
            true => pooled_script(&sql),
            false => sql,
        };
        let rows = loan.watch().run(loan.fetch_all(AssertSqlSafe(sql))).await;
        let rows = rows.or_store("run a statement")?;
        if rows.is_ok() {
            loan.finish(Ok(())).await?;
        }
        Ok(rows)
    }

    /// Runs a session's transaction in one round trip. Returns no rows if it failed, so it must be
    /// safe to repeat.
    ///
    /// Its backend is unknown behind a pooler, so a check can neither see it work nor cancel it. A
    /// timeout therefore ends each statement before its silence counts as a dead connection.
    pub(crate) async fn try_transaction(
        &self,
        begin: &str,
        sql: &str,
    ) -> Result<Vec<PgRow>, StoreError> {
        let sql = format!("{begin}; set local statement_timeout = '1s'; {sql}; commit");
        let loan = self.lend(Lane::Session, Start::Unchecked).await?;
        loan.try_transaction(sql).await
    }

    async fn lend(&self, lane: Lane, start: Start<'_>) -> Result<Loan, StoreError> {
        let mut slot = self.slot(lane).await?;
        self.check_if_older(CHECK_INTERVAL);
        while let Some(open) = self.take_idle(lane) {
            let mut loan = Loan::new(self.clone(), lane, open, slot);
            match loan.start(start).await {
                Ok(()) => return Ok(loan),
                // A connection that broke while it was idle is no outage yet.
                Err(_) => slot = loan.discard(),
            }
        }
        // In a task, so that a connection that takes longer than its caller waits serves the next.
        let pool = self.clone();
        let opening = self.spawn(async move {
            let open = pool.open_on_current_server().await?;
            Ok::<_, StoreError>(Loan::new(pool, lane, open, slot))
        });
        let opened = opening.await;
        let mut loan = opened.map_err(|error| StoreError::Outage(error.into()))???;
        loan.start(start).await?;
        Ok(loan)
    }

    async fn slot(&self, lane: Lane) -> Result<Slot, StoreError> {
        let take = async |slots: &Arc<Semaphore>| {
            let permit = slots.clone().acquire_owned().await;
            permit.map_err(|_| close::closed())
        };
        let (connection, operator) = match lane {
            Lane::Heartbeat => (take(&self.0.heartbeat_slot).await?, None),
            Lane::LongPoll => (take(&self.0.long_poll_slot).await?, None),
            Lane::Session | Lane::Append => (take(&self.0.shared_slots).await?, None),
            Lane::Operator => {
                let both = async {
                    let operator = take(&self.0.operator_slots).await?;
                    Ok::<_, StoreError>((take(&self.0.shared_slots).await?, Some(operator)))
                };
                timeout(ACQUIRE_TIMEOUT, both).await.map_err(|_| {
                    let text = format!(
                        "no connection became free within {ACQUIRE_TIMEOUT:?}. Hint: look for \
                         blocked statements in pg_stat_activity, or raise store.connections_max \
                         (now {})",
                        self.0.size
                    );
                    StoreError::Outage(text.into())
                })??
            }
        };
        Ok(Slot {
            _connection: connection,
            _operator: operator,
        })
    }

    /// Takes the connection whose prepared statements are the likeliest to fit.
    fn take_idle(&self, lane: Lane) -> Option<Open> {
        let mut state = self.state();
        std::iter::from_fn(|| append::take(state.idle(lane), lane)).find(|open| {
            open.greeting.server.writable
                || lane == Lane::Operator && open.opened_at.elapsed() < READ_ONLY_AGE_MAX
        })
    }

    fn put_back(&self, lane: Lane, mut open: Open) {
        open.idle_since = Instant::now();
        open.has_appended |= lane == Lane::Append;
        let mut state = self.state();
        if open.greeting.generation == state.generation {
            state.idle(lane).push(open);
        }
    }

    /// Opens a connection. Starts again if the primary changes while the attempt hangs.
    async fn open_on_current_server(&self) -> Result<Open, StoreError> {
        self.wait_for_signals().await;
        match Watch::for_failover(self).run(self.open()).await {
            Ok(opened) => opened,
            Err(_) => self.open().await,
        }
    }

    async fn open(&self) -> Result<Open, StoreError> {
        let generation = self.generation();
        let (mut raw, options) = self.0.connector.connect().await?;
        let greeting = self.greet(&mut raw, &options, generation).await?;
        self.0.options.get_or_init(|| options);
        let now = Instant::now();
        Ok(Open {
            raw,
            greeting,
            opened_at: now,
            idle_since: now,
            has_appended: false,
        })
    }

    pub(crate) fn generation(&self) -> u64 {
        self.state().generation
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
