//! Settlements: one write transaction, guarded by the lease.

use outbox_core::store_rules::{cursor_went_back, error_text, is_attempt};
use outbox_core::{Exception, KeyRef, Lease, Seq, Settlement, StoreError};
use serde_json::{Value, json};
use sqlx::SqliteConnection;

use super::lease::{holds, lost};
use crate::error::{failed, other};
use crate::schema::erased::erased_among;
use crate::schema::row::{get, now, to_micros};

const IS_BEHIND: &str =
    "SELECT EXISTS (SELECT 1 FROM outbox_progress WHERE destination = ?1 AND cursor < ?2)";

/// Moves the cursor, never back.
const CURSOR: &str = "UPDATE outbox_progress SET cursor = ?2, settled_at = ?3 \
     WHERE destination = ?1 AND cursor < ?2";

/// Adds the cursor's old position to its history, unless that has an entry from the last 10 s.
const KEEP: &str = "INSERT OR IGNORE INTO outbox_progress_history (destination, settled_at, cursor) \
     SELECT destination, settled_at, cursor FROM outbox_progress p \
     WHERE destination = ?1 AND cursor < ?2 AND NOT EXISTS (SELECT 1 FROM outbox_progress_history h \
         WHERE h.destination = ?1 AND h.settled_at > ?3 - 10000000)";

const SENT_LATE: &str = "INSERT INTO outbox_sent_late (destination, seq, sent_at) \
     SELECT ?1, value ->> 0, value ->> 1 FROM json_each(?2) WHERE true \
     ON CONFLICT (destination, seq) DO UPDATE SET sent_at = excluded.sent_at";

const REMOVE: &str = "DELETE FROM outbox_delivery WHERE destination = ?1 \
     AND seq IN (SELECT value FROM json_each(?2))";

/// One statement for any number of rows. A message that only waits keeps its last error: the text
/// is [`outbox_core::WAITING_FOR_TARGET`].
const UPSERT: &str = "INSERT INTO outbox_delivery (destination, seq, topic, key, state, attempts, \
     next_attempt, last_error, redelivery, blocks_key, updated_at) \
     SELECT ?1, value ->> 0, value ->> 1, value ->> 2, value ->> 3, value ->> 4, value ->> 5, \
     value ->> 6, value ->> 7, value ->> 8, value ->> 9 FROM json_each(?2) WHERE true \
     ON CONFLICT (destination, seq) DO UPDATE SET topic = excluded.topic, key = excluded.key, \
     state = excluded.state, attempts = excluded.attempts, next_attempt = excluded.next_attempt, \
     last_error = CASE excluded.last_error \
     WHEN 'waiting for its target, which is slow or rejects other messages' \
     THEN coalesce(last_error, excluded.last_error) ELSE excluded.last_error END, \
     redelivery = excluded.redelivery, \
     blocks_key = excluded.blocks_key, updated_at = excluded.updated_at";

const ATTEMPTS: &str = "INSERT OR IGNORE INTO outbox_attempt \
     (destination, seq, number, error, redelivery, failed_at) \
     SELECT ?1, value ->> 0, value ->> 4, substr(value ->> 6, 1, 1000), value ->> 7, value ->> 9 \
     FROM json_each(?2)";

const MARK: &str = "INSERT INTO outbox_parked_key (destination, topic, key, from_seq) \
     VALUES (?, ?, ?, ?) ON CONFLICT (destination, topic, key) DO UPDATE SET from_seq = excluded.from_seq";

const UNMARK: &str =
    "DELETE FROM outbox_parked_key WHERE destination = ? AND topic = ? AND key = ?";

const QUEUED: &str = "SELECT count(*) FROM outbox_request WHERE destination = ?1 \
     AND id IN (SELECT value FROM json_each(?2))";

const APPLIED: &str = "DELETE FROM outbox_request WHERE destination = ?1 \
     AND id IN (SELECT value FROM json_each(?2))";

/// Whether there is nothing to write but perhaps the cursor. `late` has no meaning here: there are
/// no gaps.
pub(crate) fn is_empty(settlement: &Settlement) -> bool {
    settlement.upsert.is_empty()
        && settlement.remove.is_empty()
        && settlement.markers.is_empty()
        && settlement.requests.is_empty()
}

/// Fails if the stored cursor is below `settled`, where the session left it.
pub(crate) async fn check_cursor(
    tx: &mut SqliteConnection,
    destination: &str,
    settled: Seq,
) -> Result<(), StoreError> {
    let query = sqlx::query_scalar(IS_BEHIND).bind(destination.to_owned());
    let is_behind = query.bind(settled).fetch_one(tx).await;
    match is_behind.map_err(|e| failed("settle", e))? {
        true => Err(cursor_went_back()),
        false => Ok(()),
    }
}

/// Writes `settlement` if `lease` is held; else nothing.
pub(crate) async fn write(
    tx: &mut SqliteConnection,
    lease: &Lease,
    settlement: &Settlement,
    read_to: Seq,
) -> Result<(), StoreError> {
    if !holds(tx, lease).await? {
        return Err(lost(lease));
    }
    if settlement.through > read_to {
        let (through, destination) = (settlement.through, &lease.destination);
        let text = format!(
            "the cursor of {destination:?} cannot move to {through}: the last page ended at \
                 {read_to}"
        );
        return Err(other("settle", text));
    }
    let erased = erased_among(tx, &settlement.possibly_erased()).await?;
    let discarding = settlement.discarding_erased(&erased);
    let settlement = discarding.as_ref().unwrap_or(settlement);
    let destination = &lease.destination;
    check_still_queued(tx, destination, &settlement.requests).await?;
    move_cursor(tx, destination, settlement.through).await?;
    let sent_at = now();
    let sent: Vec<_> = settlement.remove.iter().map(|seq| (seq, sent_at)).collect();
    list(tx, SENT_LATE, destination, &sent).await?;
    list(tx, REMOVE, destination, &settlement.remove).await?;
    let rows: Vec<Value> = settlement.upsert.iter().map(values).collect();
    list(tx, UPSERT, destination, &rows).await?;
    let failures = settlement.upsert.iter().zip(&rows);
    let failures = failures.filter_map(|(row, values)| is_attempt(row).then_some(values));
    list(tx, ATTEMPTS, destination, &failures.collect::<Vec<_>>()).await?;
    for (key, from) in &settlement.markers {
        mark(tx, destination, key, *from).await?;
    }
    list(tx, APPLIED, destination, &settlement.requests).await
}

/// Fails if an operator has cancelled one of `requests`. The relay then reads them again.
async fn check_still_queued(
    tx: &mut SqliteConnection,
    destination: &str,
    requests: &[i64],
) -> Result<(), StoreError> {
    if requests.is_empty() {
        return Ok(());
    }
    let json = serde_json::to_string(requests).map_err(|e| other("settle", e))?;
    let queued = sqlx::query(QUEUED).bind(destination.to_owned()).bind(json);
    let queued = queued.fetch_one(tx).await;
    let queued: i64 = get(&queued.map_err(|e| failed("settle", e))?, 0)?;
    match queued == requests.len() as i64 {
        true => Ok(()),
        false => Err(other(
            "settle",
            "an operator request was cancelled in the meantime",
        )),
    }
}

async fn move_cursor(
    tx: &mut SqliteConnection,
    destination: &str,
    through: Seq,
) -> Result<(), StoreError> {
    for sql in [KEEP, CURSOR] {
        let moved = sqlx::query(sql).bind(destination.to_owned());
        let moved = moved.bind(through).bind(now()).execute(&mut *tx).await;
        moved.map_err(|e| failed("settle", e))?;
    }
    Ok(())
}

/// Runs `sql` with `items` as one JSON array; nothing for none.
async fn list<T: serde::Serialize>(
    tx: &mut SqliteConnection,
    sql: &'static str,
    destination: &str,
    items: &[T],
) -> Result<(), StoreError> {
    if items.is_empty() {
        return Ok(());
    }
    let json = serde_json::to_string(items).map_err(|e| other("settle", e))?;
    let run = sqlx::query(sql)
        .bind(destination.to_owned())
        .bind(json)
        .execute(tx)
        .await;
    run.map(drop).map_err(|e| failed("settle", e))
}

/// The columns of a row, in the order of [`UPSERT`].
fn values(row: &Exception) -> Value {
    json!([
        row.seq,
        &*row.topic,
        row.key.as_deref(),
        row.state.as_str(),
        row.attempts,
        row.next_attempt.map(to_micros),
        row.last_error.as_deref().map(error_text),
        row.redelivery,
        row.blocks_key,
        now(),
    ])
}

async fn mark(
    tx: &mut SqliteConnection,
    destination: &str,
    key: &KeyRef,
    from: Option<Seq>,
) -> Result<(), StoreError> {
    let sql = if from.is_some() { MARK } else { UNMARK };
    let mut query = sqlx::query(sql)
        .bind(destination.to_owned())
        .bind(key.topic.to_string())
        .bind(key.key.to_string());
    if let Some(from) = from {
        query = query.bind(from);
    }
    query
        .execute(tx)
        .await
        .map(drop)
        .map_err(|e| failed("settle", e))
}
