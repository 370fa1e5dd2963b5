//! Moves due timers into the message table.

use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::limits::PAGE_BYTES_MAX;
use outbox_core::store_rules::{recur, timer_scope};
use outbox_core::{FiredTimers, OCCURRENCE_HEADER, StoreError, StoredTimer, age};
use sqlx::SqliteConnection;
use uuid::Uuid;

use super::{AFTER_COLUMNS, columns, delete, stored};
use crate::enqueue::payload_limit::payload_max;
use crate::error::failed;
use crate::handle::{SqliteStore, commit};
use crate::schema::identity::Identity;
use crate::schema::preconditions::needs_adopt;
use crate::schema::row::{from_micros, get, now, to_micros};

const CONTEXT: &str = "fire timers";

/// Timers in one transaction, which every writer waits for.
const BATCH: u32 = 250;

/// How long a timer whose payload exceeds the limit waits for the next try.
const RETRY: TimeDelta = TimeDelta::minutes(1);

/// Fires one batch. It takes the write lock only if a timer is due.
pub(crate) async fn fire(store: &SqliteStore) -> Result<FiredTimers, StoreError> {
    let reader = store.readers().acquire().await;
    let waits = next_in(&mut *reader.map_err(|e| failed(CONTEXT, e))?).await?;
    if waits != Some(Duration::ZERO) {
        return Ok(FiredTimers::new(0, 0, waits));
    }
    let file = std::path::absolute(store.path()).unwrap_or_default();
    let scope = timer_scope(&file.to_string_lossy(), store.name());
    let mut tx = store.write().await?;
    let identity = Identity::read(store.path(), &mut tx).await?;
    if !identity.is_same_file() {
        return Err(needs_adopt(format!(
            "a copy fires no timers: {}",
            identity.problem()
        )));
    }
    let now = Utc::now();
    let due = sqlx::query(concat!(
        "SELECT ",
        columns!(),
        ", length(payload) FROM outbox_timer WHERE fire_at <= ? ORDER BY fire_at LIMIT ?"
    ));
    let due = due.bind(to_micros(now)).bind(BATCH).fetch_all(&mut *tx);
    let (mut done, mut total) = (FiredTimers::default(), 0);
    for row in due.await.map_err(|e| failed(CONTEXT, e))? {
        let bytes = get::<u32>(&row, AFTER_COLUMNS)? as usize;
        let fired = handle(&mut tx, stored(&row)?, bytes, &scope, now).await?;
        done.fired += u64::from(fired);
        done.handled += 1;
        total += bytes;
        if total >= PAGE_BYTES_MAX {
            break;
        }
    }
    done.next_in = next_in(&mut tx).await?;
    commit(tx).await?;
    Ok(done)
}

/// Returns the time until the earliest timer is due.
pub(crate) async fn next_in(tx: &mut SqliteConnection) -> Result<Option<Duration>, StoreError> {
    Ok(earliest(tx).await?.map(|at| age(Utc::now(), at)))
}

pub(crate) async fn earliest(
    tx: &mut SqliteConnection,
) -> Result<Option<DateTime<Utc>>, StoreError> {
    let earliest = sqlx::query_scalar("SELECT min(fire_at) FROM outbox_timer").fetch_one(tx);
    let earliest: Option<i64> = earliest.await.map_err(|e| failed("read the timers", e))?;
    earliest.map(from_micros).transpose()
}

/// Deletes or reschedules a due timer, and returns whether it enqueued a message.
async fn handle(
    tx: &mut SqliteConnection,
    mut timer: StoredTimer,
    bytes: usize,
    scope: &str,
    now: DateTime<Utc>,
) -> Result<bool, StoreError> {
    let limit = payload_max(tx, bytes).await?;
    if bytes > limit {
        timer.problem = Some(format!(
            "payload is {bytes} bytes long, the limit is {limit}"
        ));
        timer.fire_at = now + RETRY;
        return reschedule(tx, &timer).await.map(|()| false);
    }
    if timer.cron.is_none() {
        enqueue(tx, &timer.name, timer.id, None).await?;
        return delete(tx, &timer.name).await.map(|_| true);
    }
    let next = recur(&timer, scope, now);
    if let Some((id, occurrence)) = &next.occurrence {
        enqueue(tx, &timer.name, *id, Some(occurrence)).await?;
    }
    (timer.since, timer.fire_at, timer.problem) = (next.since, next.fire_at, next.problem);
    reschedule(tx, &timer).await?;
    Ok(next.occurrence.is_some())
}

/// Invalid headers are copied as they are, so that only their message becomes dead.
async fn enqueue(
    tx: &mut SqliteConnection,
    name: &str,
    id: Uuid,
    occurrence: Option<&str>,
) -> Result<(), StoreError> {
    const COPY: &str = "INSERT INTO outbox_message \
             (id, topic, key, content_type, headers, created_at, payload) \
         SELECT ?1, topic, key, content_type, \
                CASE WHEN ?2 IS NULL OR NOT json_valid(coalesce(headers, '{}')) THEN headers \
                     ELSE json_patch(coalesce(headers, '{}'), json_object(?3, ?2)) END, \
                ?4, payload \
           FROM outbox_timer WHERE name = ?5";
    let copy = sqlx::query(COPY).bind(&id.as_bytes()[..]).bind(occurrence);
    let copy = copy.bind(OCCURRENCE_HEADER).bind(now()).bind(name);
    let copied = copy.execute(tx).await;
    copied.map(drop).map_err(|e| failed(CONTEXT, e))
}

async fn reschedule(tx: &mut SqliteConnection, timer: &StoredTimer) -> Result<(), StoreError> {
    const UPDATE: &str =
        "UPDATE outbox_timer SET since = ?, fire_at = ?, problem = ? WHERE name = ?";
    let update = sqlx::query(UPDATE)
        .bind(to_micros(timer.since))
        .bind(to_micros(timer.fire_at))
        .bind(&timer.problem)
        .bind(&timer.name);
    let updated = update.execute(tx).await;
    updated.map(drop).map_err(|e| failed(CONTEXT, e))
}
