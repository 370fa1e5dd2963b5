//! Moves due timers into the message table (`migrations/schema/postgres/15_timers_firing.sql`).

use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::store_rules::{recur, timer_scope};
use outbox_core::{FiredTimers, HeldTimer, StoreError, StoredTimer};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row};
use uuid::Uuid;

use crate::connect::server_settings::BEGIN;
use crate::error::OrStoreError;
use crate::handle::PostgresStore;
use crate::schema::identity::Identity;
use crate::schema::role::{NeedsRole, RELAY};
use crate::sql::{TIMER_FIRE, TIMER_HELD, TIMER_LOCK, TIMER_NEXT, TIMER_WAIT};

const DOING: &str = "fire timers";

/// Writers wait for the timers of a batch, so a relay that is blocked or frozen must release them.
const TIMEOUTS: &str =
    "set local lock_timeout = '3s'; set local idle_in_transaction_session_timeout = '30s'";

/// Fires one batch, if a timer is due.
pub(crate) async fn fire(store: &PostgresStore) -> Result<FiredTimers, StoreError> {
    let mut loan = store.pool().borrow_for_session().await?;
    let next_in = loan.watch().call(next_in(store, &mut loan)).await;
    let next_in = loan.finish(next_in.needs_role(RELAY, store.pool())).await?;
    if next_in != Some(Duration::ZERO) {
        return Ok(FiredTimers::new(0, 0, next_in));
    }
    let mut tx = store
        .pool()
        .begin_with(&format!("{BEGIN}; {TIMEOUTS}"))
        .await?;
    let fired = tx.watch().call(fire_batch(store, &mut tx)).await;
    tx.finish(fired.needs_role(RELAY, store.pool())).await
}

/// Lists the overdue timers, each with the transaction that holds it.
pub(crate) async fn held(store: &PostgresStore) -> Result<Vec<HeldTimer>, StoreError> {
    let mut loan = store.pool().borrow_for_session().await?;
    let watch = loan.watch();
    let list = async {
        let read = |row: &PgRow| Ok(HeldTimer::new(row.try_get(0)?, vec![row.try_get(1)?]));
        let rows = store.query(TIMER_HELD).fetch_all(&mut *loan).await;
        let timers: sqlx::Result<Vec<_>> = rows.and_then(|rows| rows.iter().map(read).collect());
        timers.or_store(DOING)
    };
    let timers = watch.call(list).await;
    loan.finish(timers.needs_role(RELAY, store.pool())).await
}

/// Waits for one timer, and then fires a batch. A batch does not skip this transaction's own locks.
pub(crate) async fn fire_held(
    store: &PostgresStore,
    name: &[u8],
    wait: Duration,
) -> Result<Option<u64>, StoreError> {
    let millis = wait.as_millis().clamp(1, i32::MAX as u128);
    let begin = format!("{BEGIN}; {TIMEOUTS}; set local statement_timeout = {millis}");
    let mut tx = store.pool().begin_with(&begin).await?;
    let watch = tx.watch();
    let fire = async {
        let row = store.query(TIMER_WAIT).bind(name).fetch_one(&mut *tx).await;
        match row.and_then(|row| row.try_get(0)).or_store(DOING)? {
            true => Ok(Some(fire_batch(store, &mut tx).await?.fired)),
            false => Ok::<_, StoreError>(None),
        }
    };
    let fired = watch.call(fire).await;
    tx.finish(fired.needs_role(RELAY, store.pool())).await
}

async fn next_in(
    store: &PostgresStore,
    connection: &mut PgConnection,
) -> Result<Option<Duration>, StoreError> {
    let row = store.query(TIMER_NEXT).fetch_optional(connection).await;
    row.and_then(|row| due_in(row.as_ref())).or_store(DOING)
}

/// Reads the result of [`TIMER_NEXT`].
pub(crate) fn due_in(row: Option<&PgRow>) -> sqlx::Result<Option<Duration>> {
    let seconds = row.map(|row| row.try_get::<f64, _>(0)).transpose()?;
    Ok(seconds.map(|s| Duration::try_from_secs_f64(s.max(0.0)).unwrap_or(Duration::MAX)))
}

async fn fire_batch(
    store: &PostgresStore,
    tx: &mut PgConnection,
) -> Result<FiredTimers, StoreError> {
    // A restore may have loaded the timers, and not yet the messages or the sequence.
    if let Err(problem) = Identity::read(tx, store.statements())
        .await?
        .find(store.address())
    {
        return Err(StoreError::Refused {
            problem: format!("timers do not fire, because {problem}"),
            cure: "if this store replaces the original, run `outbox adopt`".to_owned(),
        });
    }
    let rows = store
        .query(TIMER_LOCK)
        .fetch_all(&mut *tx)
        .await
        .or_store(DOING)?;
    let mut batch = Batch::default();
    rows.iter()
        .try_for_each(|row| batch.push(row, store.name()))
        .or_store(DOING)?;
    let query = store.query(TIMER_FIRE).bind(batch.names).bind(batch.ids);
    let query = query.bind(batch.occurrences).bind(batch.since);
    let query = query.bind(batch.fire_at).bind(batch.problems);
    let fired = query.fetch_one(&mut *tx).await;
    let fired: i64 = fired.and_then(|row| row.try_get(0)).or_store(DOING)?;
    let next_in = next_in(store, tx).await?;
    Ok(FiredTimers::new(
        fired.unsigned_abs(),
        rows.len() as u64,
        next_in,
    ))
}

/// The arguments of `fire_timer`, for each locked timer.
#[derive(Default)]
struct Batch {
    names: Vec<Vec<u8>>,
    ids: Vec<Option<Uuid>>,
    occurrences: Vec<Option<String>>,
    since: Vec<Option<DateTime<Utc>>>,
    fire_at: Vec<Option<DateTime<Utc>>>,
    problems: Vec<Option<String>>,
}

impl Batch {
    /// Adds a row of [`TIMER_LOCK`].
    fn push(&mut self, row: &PgRow, store: Option<&str>) -> sqlx::Result<()> {
        let mut timer = StoredTimer::default();
        (timer.id, timer.since) = (row.try_get(1)?, row.try_get(2)?);
        (timer.cron, timer.time_zone) = (row.try_get(3)?, row.try_get(4)?);
        let (now, database) = (row.try_get(5)?, row.try_get(6)?);
        let recur = || recur(&timer, &timer_scope(database, store), now);
        let next = timer.cron.is_some().then(recur);
        let (id, occurrence) = match &next {
            Some(next) => next.occurrence.clone().unzip(),
            None => (Some(timer.id), None),
        };
        self.names.push(row.try_get(0)?);
        self.ids.push(id);
        self.occurrences.push(occurrence);
        self.since.push(next.as_ref().map(|next| next.since));
        self.fire_at.push(next.as_ref().map(|next| next.fire_at));
        self.problems.push(next.and_then(|next| next.problem));
        Ok(())
    }
}
