//! Maintenance: creates partitions in advance, applies retention, and rotates the progress tables.
//!
//! The steps are SQL functions (`migrations/postgres/0004_maintenance.sql`, `0010_retention.sql`
//! and `0018_upkeep.sql`), because the relay's role may execute those but not the statements in
//! them. Each step is one transaction. A step that does not get its lock within 50 ms is deferred
//! to the next round. `docs/operations/retention.md` has the details.

use std::time::Duration;

use outbox_core::{Maintained, Maintenance, StoreError};
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use sqlx::{PgConnection, Postgres, Row};

use crate::error::OrStoreError;
use crate::handle::PostgresStore;
use crate::schema::admin_db::AdminDb;
use crate::schema::identity::Identity;
use crate::schema::preconditions;
use crate::schema::recovery::{self, Search};
use crate::sql::{
    MAINTAIN_ADVANCE, MAINTAIN_ATTACH, MAINTAIN_DECIDE, MAINTAIN_DECIDES, MAINTAIN_DEDUP,
    MAINTAIN_DEFAULT_ROWS, MAINTAIN_DROP, MAINTAIN_EMPTY, MAINTAIN_KEYS, MAINTAIN_ROTATE,
    MAINTAIN_SWEEP, Statement,
};

const CONTEXT: &str = "run maintenance";

/// Begins a message of several statements, which are one transaction.
const READ_COMMITTED: &str = "set transaction isolation level read committed; \
     set local plan_cache_mode = force_custom_plan";

/// Most partitions attached in a round: twice what is kept ahead, so that one round always
/// catches up.
const ATTACHED_MAX: u32 = 16;

/// Most partitions emptied in a round. Each takes a millisecond, plus the time to copy the messages
/// that must outlive it.
const EMPTIED_MAX: u32 = 16;

/// Expired dedup keys are deleted in transactions of this many rows. A caller that reuses one
/// waits.
const PRUNED_ROWS: i32 = 5_000;

/// Most such transactions in a round.
const PRUNED_BATCHES_MAX: u32 = 100;

/// Longest retention (a thousand years), within what an interval can hold.
const RETENTION_MAX: Duration = Duration::from_secs(1_000 * 366 * 86_400);

/// A size limit is divided into this many partitions, because each is deleted as a whole.
const PARTITIONS_IN_LIMIT: u64 = 8;

/// With this many partitions in use, a backlog exceeds the limit, and smaller ones would not help.
const SMALL_PARTITIONS_MAX: usize = 32;

/// One round that keeps the messages within `max_bytes`.
pub(crate) async fn within(
    store: &PostgresStore,
    policy: &Maintenance,
    max_bytes: u64,
) -> Result<Maintained, StoreError> {
    let disk = super::disk::measure(&store.admin_db()).await?;
    let partition_bytes = (disk.slices.len() < SMALL_PARTITIONS_MAX)
        .then_some((max_bytes / PARTITIONS_IN_LIMIT).cast_signed());
    let limit = SizeLimit {
        partition_bytes,
        fitted: disk.fit(policy, max_bytes),
    };
    maintain(store, policy, Some(limit)).await
}

/// What a size limit changes in a round.
pub(crate) struct SizeLimit {
    /// The sequence leaves a partition of this size.
    partition_bytes: Option<i64>,
    /// The policy by which partitions are emptied.
    fitted: Maintenance,
}

/// Runs one maintenance round.
pub(crate) async fn maintain(
    store: &PostgresStore,
    policy: &Maintenance,
    limit: Option<SizeLimit>,
) -> Result<Maintained, StoreError> {
    let db = &store.admin_db();
    let mut done = Maintained::default();
    let retention = policy.retention.min(RETENTION_MAX).as_secs_f64();
    // Retention must not delete skipped messages. The other steps run even if the repair failed.
    let recovered = match recover(db, &mut done).await {
        Err(outage @ StoreError::Outage(_)) => return Err(outage),
        recovered => recovered,
    };
    let is_sound = matches!(recovered, Ok(true));
    let removes = policy.removes && is_sound;
    // The records about a message are not deleted before the message.
    let forgotten = match removes {
        true => retention,
        false => RETENTION_MAX.as_secs_f64(),
    };
    decide(db, retention, &mut done).await?;
    while done.partitions_attached < ATTACHED_MAX
        && let Some(row) = attach(db, &mut done).await?
        && named(&row)?
    {
        done.partitions_attached += 1;
    }
    // This precedes emptying, so that a partition that has just received its last message can be
    // emptied in this round.
    let advance = db.query(MAINTAIN_ADVANCE).bind(retention);
    let partition_bytes = limit.as_ref().and_then(|limit| limit.partition_bytes);
    run(db, advance.bind(partition_bytes), &mut done).await?;
    let fitted = limit.as_ref().map_or(policy, |limit| &limit.fitted);
    let shortened = fitted.retention.as_secs_f64().min(retention);
    done.more = fitted.removes && !(is_sound && empty(db, shortened, retention, &mut done).await?);
    if let Some(row) = step(db, MAINTAIN_DROP, None, &mut done).await? {
        done.partitions_dropped = u32::from(named(&row)?);
    }
    step(db, MAINTAIN_ROTATE, None, &mut done).await?;
    // A restore may have loaded the kept messages, and not yet their delivery records.
    if is_sound {
        step(db, MAINTAIN_SWEEP, Some(forgotten), &mut done).await?;
    }
    step(db, MAINTAIN_KEYS, None, &mut done).await?;
    done.more |= !prune_dedup(db, &mut done).await?;
    if let Some(row) = step(db, MAINTAIN_DEFAULT_ROWS, None, &mut done).await? {
        done.default_rows = count(&row, 0)?;
    }
    recovered.map(|_| done)
}

/// Repairs a sequence that went back. Returns false if skipped messages may remain: the step was
/// deferred, or the store is a copy or has a replaced table, which only `adopt` repairs.
async fn recover(db: &AdminDb<'_>, done: &mut Maintained) -> Result<bool, StoreError> {
    let mut tx = db.begin_unchecked().await?;
    let timeout = sqlx::raw_sql("set local lock_timeout = '50ms'");
    timeout.execute(&mut *tx).await.or_store(CONTEXT)?;
    let identity = Identity::read(&mut tx, db.statements).await?;
    if identity.find(db.address).is_err()
        || !preconditions::is_linked(&mut tx, db.statements).await?
    {
        return Ok(false);
    }
    match recovery::recover(&mut tx, db.statements, Search::Sample).await {
        Ok(_) => tx.commit().await.or_store(CONTEXT).map(|()| true),
        Err(error) if is_deferred(&error) => {
            done.put_off += 1;
            Ok(false)
        }
        Err(error) => Err(recovery::failed(error)),
    }
}

/// Attaches one partition, in one protocol message that the server completes even if this process
/// stops waiting. If the default partition has rows, writers wait while it is scanned, and a
/// cancelled attempt would repeat that wait in every round.
async fn attach(db: &AdminDb<'_>, done: &mut Maintained) -> Result<Option<PgRow>, StoreError> {
    let attach = db.statements.get(MAINTAIN_ATTACH);
    let attach = format!("{READ_COMMITTED}; {}", attach.as_str());
    let rows = unless_deferred(db.pool.script(attach).await?, done)?;
    Ok(rows.and_then(|mut rows| rows.pop()))
}

/// Empties partitions whose retention has expired. Returns whether none is left.
async fn empty(
    db: &AdminDb<'_>,
    shortened: f64,
    retention: f64,
    done: &mut Maintained,
) -> Result<bool, StoreError> {
    while done.partitions_emptied < EMPTIED_MAX {
        let mut tx = db.begin_unchecked().await?;
        let emptied = empty_one(db, &mut tx, shortened, retention).await;
        let Some(row) = unless_deferred(emptied, done)? else {
            return Ok(false);
        };
        match named(&row)? {
            true => tx.commit().await.or_store(CONTEXT)?,
            false => tx.rollback().await.or_store(CONTEXT)?,
        }
        if !named(&row)? {
            // A null count means that another process is running maintenance.
            return Ok(number(&row, 1)?.is_some());
        }
        done.partitions_emptied += 1;
        done.kept += count(&row, 1)?;
    }
    Ok(false)
}

/// The store's retention is shortened only within `tx`. It changes with every round, and the audit
/// log must record it only when it has deleted something.
async fn empty_one(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    shortened: f64,
    retention: f64,
) -> sqlx::Result<PgRow> {
    let query = |statement, seconds: f64| db.query(statement).bind(seconds);
    let mut shortens = shortened < retention;
    if shortens {
        let decides = query(MAINTAIN_DECIDES, shortened).fetch_one(&mut *tx);
        shortens = decides.await?.try_get(0)?;
    }
    if shortens {
        query(MAINTAIN_DECIDE, shortened).execute(&mut *tx).await?;
    }
    let emptied = query(MAINTAIN_EMPTY, shortened).fetch_one(&mut *tx).await?;
    if shortens {
        query(MAINTAIN_DECIDE, retention).execute(tx).await?;
    }
    Ok(emptied)
}

/// Deletes expired dedup keys, and returns whether none is left.
async fn prune_dedup(db: &AdminDb<'_>, done: &mut Maintained) -> Result<bool, StoreError> {
    for _ in 0..PRUNED_BATCHES_MAX {
        match run(db, db.query(MAINTAIN_DEDUP).bind(PRUNED_ROWS), done).await? {
            Some(row) if number(&row, 0)? < Some(PRUNED_ROWS.into()) => return Ok(true),
            Some(_) => {}
            None => break,
        }
    }
    Ok(false)
}

/// Stores the retention if this login is an operator. The store keeps messages at least that long,
/// so any other relay can extend the retention but not shorten it.
async fn decide(db: &AdminDb<'_>, retention: f64, done: &mut Maintained) -> Result<(), StoreError> {
    let row = step(db, MAINTAIN_DECIDES, Some(retention), done).await?;
    let decides = row.map(|row| row.try_get(0)).transpose();
    if decides.or_store(CONTEXT)? == Some(true) {
        step(db, MAINTAIN_DECIDE, Some(retention), done).await?;
    }
    Ok(())
}

/// Runs one step in its own transaction. Returns `None` if it was deferred.
async fn step(
    db: &AdminDb<'_>,
    statement: Statement,
    retention: Option<f64>,
    done: &mut Maintained,
) -> Result<Option<PgRow>, StoreError> {
    let mut query = db.query(statement);
    if let Some(seconds) = retention {
        query = query.bind(seconds);
    }
    run(db, query, done).await
}

async fn run(
    db: &AdminDb<'_>,
    query: Query<'_, Postgres, PgArguments>,
    done: &mut Maintained,
) -> Result<Option<PgRow>, StoreError> {
    let mut tx = db.begin_unchecked().await?;
    let row = unless_deferred(query.fetch_one(&mut *tx).await, done)?;
    if row.is_some() {
        tx.commit().await.or_store(CONTEXT)?;
    }
    Ok(row)
}

/// Returns a step's result, or `None` if it was deferred.
fn unless_deferred<T>(
    result: sqlx::Result<T>,
    done: &mut Maintained,
) -> Result<Option<T>, StoreError> {
    match result {
        Err(error) if is_deferred(&error) => {
            done.put_off += 1;
            Ok(None)
        }
        result => result.map(Some).or_store(CONTEXT),
    }
}

/// Returns whether another transaction holds the lock (55P03, 40P01), or wrote to the default
/// partition just before the next one was attached (23514).
fn is_deferred(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(|error| error.code());
    matches!(code.as_deref(), Some("55P03" | "40P01" | "23514"))
}

/// Returns whether the step returned a partition's name, which means that it did work.
fn named(row: &PgRow) -> Result<bool, StoreError> {
    let name: Option<String> = row.try_get(0).or_store(CONTEXT)?;
    Ok(name.is_some())
}

fn count(row: &PgRow, at: usize) -> Result<u64, StoreError> {
    Ok(number(row, at)?.unwrap_or(0).unsigned_abs())
}

fn number(row: &PgRow, at: usize) -> Result<Option<i64>, StoreError> {
    row.try_get(at).or_store(CONTEXT)
}
