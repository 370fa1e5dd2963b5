//! Destinations and their routes, as declared.

use outbox_core::store_rules::{Declaration, check_destination};
use outbox_core::{BrokerChange, Destination, Seq, Start, StoreError};
use sqlx::SqliteConnection;

use super::audit;
use crate::error::{failed, other};
use crate::handle::{SqliteStore, commit};
use crate::schema::audit::note;
use crate::schema::destination::config;
use crate::schema::row::{get, now, to_micros};
use crate::schema::sequence::last_seq;

const CONTEXT: &str = "declare the destinations";

const FIND: &str = "SELECT config, paused FROM outbox_destination WHERE name = ?";

/// Finds the destination that formerly had a name.
const FORMER: &str =
    "SELECT d.name FROM outbox_destination d, json_each(d.former) f WHERE f.value = ?";

/// A reused name gets a new publisher, so that brokers do not attribute the earlier destination's
/// messages to this one.
const CREATE: &str = "INSERT INTO outbox_destination (name, config, paused, publisher) \
     VALUES (?1, ?2, ?3, ?1 || coalesce((SELECT '.' || lower(hex(randomblob(4))) \
     FROM outbox_removed WHERE name = ?1), ''))";

/// The lease continues from the last epoch that brokers have seen for this name.
const CREATE_LEASE: &str = "INSERT OR IGNORE INTO outbox_lease (destination, epoch) VALUES \
     (?1, coalesce((SELECT epoch FROM outbox_removed WHERE name = ?1), 0))";

const CREATE_PROGRESS: &str = "INSERT OR IGNORE INTO outbox_progress \
     (destination, cursor, settled_at, window_cursor, window_at) VALUES (?1, ?2, ?3, ?2, ?3)";

/// Without foreign keys, a destination that is deleted by hand leaves its cursor.
const ORPHANED_CURSOR: &str = "SELECT cursor FROM outbox_progress WHERE destination = ?";

/// Unrouted messages are counted from the first destination's start.
const START_COUNTING: &str = "UPDATE outbox_store SET unrouted_through = max(unrouted_through, ?) \
     WHERE (SELECT count(*) FROM outbox_destination) = 1";

pub(super) const STORED: &str = "SELECT d.config, coalesce(p.cursor, 0) FROM outbox_destination d \
     LEFT JOIN outbox_progress p ON p.destination = d.name WHERE d.name = ?";

const CHANGE: &str = "UPDATE outbox_destination SET config = ?2, paused = ?3, \
     control_version = control_version + 1 WHERE name = ?1";

/// A destination that was deleted by hand may have left its routes.
const OPEN_ROUTE: &str = "INSERT INTO outbox_route (destination, pattern, from_seq) \
     SELECT ?1, ?2, ?3 WHERE NOT EXISTS \
     (SELECT 1 FROM outbox_route WHERE destination = ?1 AND pattern = ?2 AND to_seq IS NULL)";

/// Deletes a route that never covered a seq.
const DROP_ROUTE: &str = "DELETE FROM outbox_route \
     WHERE destination = ?1 AND pattern = ?2 AND to_seq IS NULL AND from_seq > ?3";

const CLOSE_ROUTE: &str = "UPDATE outbox_route SET to_seq = ?3 \
     WHERE destination = ?1 AND pattern = ?2 AND to_seq IS NULL";

/// Messages that a new destination covers and will read are no longer unrouted.
const COVERED: &str = "DELETE FROM outbox_unrouted WHERE first > ?2 AND EXISTS (SELECT 1 \
     FROM outbox_route r WHERE r.destination = ?1 AND outbox_unrouted.topic GLOB r.pattern)";

/// Before the oldest message that is retained.
const BEGINNING: &str = "SELECT seq - 1 FROM outbox_message ORDER BY seq LIMIT 1";

/// Before the first message created at or after a time.
const AT: &str = "SELECT seq - 1 FROM outbox_message WHERE created_at >= ? ORDER BY seq LIMIT 1";

/// Creates or updates destinations, in one transaction.
pub(crate) async fn declare(
    store: &SqliteStore,
    destinations: &[Destination],
) -> Result<(), StoreError> {
    for destination in destinations {
        check_destination(destination)?;
    }
    // Finding a start time may scan the message table, so it comes before the write lock. Messages
    // that arrive meanwhile have later seqs than the result.
    let mut starts = Vec::with_capacity(destinations.len());
    let mut read = store.read().await?;
    for destination in destinations {
        starts.push(start(&mut read, destination).await?);
    }
    drop(read);
    let mut tx = store.write().await?;
    for (destination, start) in destinations.iter().zip(starts) {
        match find(&mut tx, &destination.name).await? {
            None => create(&mut tx, destination, start).await?,
            Some((known, paused)) => change(&mut tx, &known, paused, destination).await?,
        }
    }
    commit(tx).await
}

/// The destinations as they were declared last.
pub(crate) async fn declared(tx: &mut SqliteConnection) -> Result<Vec<Destination>, StoreError> {
    const ALL: &str = "SELECT config FROM outbox_destination ORDER BY name";
    let rows = sqlx::query(ALL).fetch_all(tx).await;
    let rows = rows.map_err(|e| failed("read the destinations", e))?;
    rows.iter().map(|row| config(get(row, 0)?)).collect()
}

/// The destination as it was declared, and whether it is paused.
async fn find(
    tx: &mut SqliteConnection,
    name: &str,
) -> Result<Option<(Destination, bool)>, StoreError> {
    let row = sqlx::query(FIND)
        .bind(name.to_owned())
        .fetch_optional(tx)
        .await;
    let row = row.map_err(|e| failed(CONTEXT, e))?;
    row.map(|row| Ok((config(get(&row, 0)?)?, get(&row, 1)?)))
        .transpose()
}

/// Returns the destination that was formerly called `name`.
pub(crate) async fn renamed_to(
    tx: &mut SqliteConnection,
    name: &str,
) -> Result<Option<String>, StoreError> {
    let row = sqlx::query(FORMER).bind(name.to_owned());
    let row = row.fetch_optional(tx).await;
    let row = row.map_err(|e| failed(CONTEXT, e))?;
    row.map(|row| get(&row, 0)).transpose()
}

/// The cursor that a new destination would begin with.
async fn start(tx: &mut SqliteConnection, destination: &Destination) -> Result<Seq, StoreError> {
    let query = match destination.start {
        Start::End => return last_seq(tx).await,
        Start::Beginning => sqlx::query(BEGINNING),
        Start::At(time) => sqlx::query(AT).bind(to_micros(time)),
    };
    let found = query
        .fetch_optional(&mut *tx)
        .await
        .map_err(|e| failed(CONTEXT, e))?;
    match found {
        Some(row) => get(&row, 0),
        None => last_seq(tx).await,
    }
}

async fn create(
    tx: &mut SqliteConnection,
    destination: &Destination,
    start: Seq,
) -> Result<(), StoreError> {
    let renamed_to = renamed_to(tx, &destination.name).await?;
    let plan = Declaration::create(destination, renamed_to.as_deref())?;
    note(tx, "declare", &destination.name, 0).await?;
    // `End` means the last seq now, under the lock.
    let cursor = match destination.start {
        Start::End => last_seq(tx).await?,
        _ => start,
    };
    let name = destination.name.clone();
    let left = sqlx::query_scalar(ORPHANED_CURSOR).bind(name.clone());
    let left = left.fetch_optional(&mut *tx).await;
    let cursor = left.map_err(|e| failed(CONTEXT, e))?.unwrap_or(cursor);
    let statements = [
        sqlx::query(CREATE)
            .bind(name.clone())
            .bind(json(&plan.config)?)
            .bind(plan.paused),
        sqlx::query(CREATE_LEASE).bind(name.clone()),
        sqlx::query(CREATE_PROGRESS)
            .bind(name.clone())
            .bind(cursor)
            .bind(now()),
        sqlx::query(START_COUNTING).bind(cursor),
    ];
    for statement in statements {
        statement
            .execute(&mut *tx)
            .await
            .map_err(|e| failed(CONTEXT, e))?;
    }
    for pattern in &plan.open {
        open_route(tx, &name, pattern.as_str(), cursor + 1).await?;
    }
    let covered = sqlx::query(COVERED).bind(name).bind(cursor).execute(tx);
    covered.await.map(drop).map_err(|e| failed(CONTEXT, e))
}

async fn change(
    tx: &mut SqliteConnection,
    known: &Destination,
    paused: bool,
    declared: &Destination,
) -> Result<(), StoreError> {
    let routed: Vec<String> = known.patterns.iter().map(ToString::to_string).collect();
    let Some(plan) = Declaration::update(declared, known, paused, &routed) else {
        return Ok(());
    };
    note(tx, "declare", &declared.name, 0).await?;
    if plan.paused != paused {
        audit::note_pause(tx, &declared.name, plan.paused).await?;
    }
    let stored = sqlx::query_as(STORED)
        .bind(&declared.name)
        .fetch_one(&mut *tx);
    let (stored, cursor): (String, Seq) = stored.await.map_err(|e| failed(CONTEXT, e))?;
    let config = BrokerChange::declaration(&stored, &plan.config, cursor);
    let change = sqlx::query(CHANGE)
        .bind(declared.name.clone())
        .bind(config.map_err(|e| other(CONTEXT, e))?.to_string())
        .bind(plan.paused);
    change
        .execute(&mut *tx)
        .await
        .map_err(|e| failed(CONTEXT, e))?;
    let last = last_seq(tx).await?;
    for pattern in &plan.close {
        for sql in [DROP_ROUTE, CLOSE_ROUTE] {
            let close = sqlx::query(sql)
                .bind(declared.name.clone())
                .bind(pattern.clone())
                .bind(last);
            close
                .execute(&mut *tx)
                .await
                .map_err(|e| failed(CONTEXT, e))?;
        }
    }
    for pattern in &plan.open {
        open_route(tx, &declared.name, pattern.as_str(), last + 1).await?;
    }
    Ok(())
}

async fn open_route(
    tx: &mut SqliteConnection,
    name: &str,
    pattern: &str,
    from: Seq,
) -> Result<(), StoreError> {
    let open = sqlx::query(OPEN_ROUTE)
        .bind(name.to_owned())
        .bind(pattern.to_owned())
        .bind(from);
    open.execute(tx)
        .await
        .map(drop)
        .map_err(|e| failed(CONTEXT, e))
}

fn json(destination: &Destination) -> Result<String, StoreError> {
    serde_json::to_string(destination).map_err(|e| other(CONTEXT, e))
}
