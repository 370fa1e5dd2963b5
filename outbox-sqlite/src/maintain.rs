//! House-keeping: retention in small transactions, and the write-ahead log kept short.
//!
//! It has a connection of its own that waits for a lock 50 ms at most, and puts off what it does
//! not get; so it may run in several processes at once.

use outbox_core::{Maintained, Maintenance, Seq, StoreError};
use sqlx::{ConnectOptions, Connection, SqliteConnection};

use crate::connect::{options, wal_path};
use crate::error::{failed, is_busy};
use crate::limits::{
    HOUSEKEEPING_TIMEOUT, RELAY_ROW_AGE, RETENTION_CHUNK_MESSAGES, RETENTION_CHUNKS_MAX,
    WAL_BYTES_MAX,
};
use crate::recovery::recover;
use crate::row::{get, now};
use crate::store::SqliteStore;
use crate::{dedup, visit};

/// The oldest message, and the seq that every destination has passed. Without a destination nothing
/// has been passed: one may still be declared. One whose cursor was deleted has passed nothing.
const BOUNDS: &str = "SELECT coalesce((SELECT min(seq) FROM outbox_message), 0), \
     coalesce((SELECT min(cursor) FROM outbox_progress WHERE NOT EXISTS ( \
         SELECT 1 FROM outbox_destination \
          WHERE name NOT IN (SELECT destination FROM outbox_progress))), 0)";

/// Deletes what is old in a stretch of the log and that no row, marker or request still needs. Nobody needs what was
/// discarded, nor what expired longer ago than the retention.
const DELETE: &str = "DELETE FROM outbox_message AS m \
     WHERE m.seq >= ?1 AND m.seq <= ?2 AND m.created_at < ?3 \
     AND NOT EXISTS (SELECT 1 FROM outbox_delivery d WHERE d.seq = m.seq \
         AND d.state <> 'discarded' \
         AND NOT (d.state = 'expired' AND coalesce(m.expires_at < ?3, 0))) \
     AND NOT EXISTS (SELECT 1 FROM outbox_parked_key k \
         WHERE k.topic = m.topic AND k.key = m.key AND k.from_seq <= m.seq) \
     AND m.seq NOT IN (SELECT j.value FROM outbox_request r, json_each(r.seqs) j)";

/// The rows that said what became of those messages go with them.
const DELETE_ROWS: &str = "DELETE FROM outbox_delivery AS d \
     WHERE d.seq >= ?1 AND d.seq <= ?2 AND d.state IN ('discarded', 'expired') \
     AND NOT EXISTS (SELECT 1 FROM outbox_message m WHERE m.seq = d.seq)";

/// The end of a stretch of so many messages, and its oldest time. Read without the lock, so that a
/// stretch of young messages costs no writer anything.
const STRETCH: &str = "SELECT max(seq), min(created_at) FROM (SELECT seq, created_at \
     FROM outbox_message WHERE seq >= ? AND seq <= ? ORDER BY seq LIMIT ?)";

const GONE_RELAYS: &str = "DELETE FROM outbox_relay WHERE beat_at < ? \
     AND instance NOT IN (SELECT owner FROM outbox_lease WHERE owner IS NOT NULL)";

/// When messages were sent is asked for as long as they are there.
const OLD_HISTORY: &str = "DELETE FROM outbox_progress_history WHERE settled_at < ?";
const OLD_SENT_LATE: &str = "DELETE FROM outbox_sent_late WHERE sent_at < ?";

const OLD_ATTEMPTS: &str = "DELETE FROM outbox_attempt WHERE failed_at < ?";
const OLD_AUDIT: &str = "DELETE FROM outbox_audit WHERE at < ?";

/// What was decided is kept for at least 90 days, in microseconds.
const AUDIT_AGE_MIN: i64 = 90 * 86_400 * 1_000_000;

const OLD_EDITED: &str = "DELETE FROM outbox_edited WHERE edited_at < ? \
     AND NOT EXISTS (SELECT 1 FROM outbox_message m WHERE m.seq = outbox_edited.seq)";

/// One round. `messages` is the policy for the messages, which a size limit may have shortened.
pub(crate) async fn round(
    store: &SqliteStore,
    policy: &Maintenance,
    messages: &Maintenance,
) -> Result<Maintained, StoreError> {
    let connected = options(store.path())
        .busy_timeout(HOUSEKEEPING_TIMEOUT)
        .connect()
        .await;
    let mut connection = connected.map_err(|e| failed("open the file", e))?;
    let mut done = Maintained::default();
    recover(store, &mut connection, None).await?;
    retain(&mut connection, messages, &mut done).await?;
    let relays = now() - RELAY_ROW_AGE.as_micros() as i64;
    let sent = now().saturating_sub(micros(policy));
    for (sql, before) in [
        (GONE_RELAYS, relays),
        (visit::EXPIRED, now()),
        (OLD_HISTORY, sent),
        (OLD_SENT_LATE, sent),
        (OLD_ATTEMPTS, sent),
        (OLD_EDITED, now()),
        (
            OLD_AUDIT,
            now().saturating_sub(micros(policy).max(AUDIT_AGE_MIN)),
        ),
    ] {
        forget(&mut connection, sql, before, &mut done).await?;
    }
    dedup::prune(&mut connection, &mut done).await?;
    shorten_wal(store, &mut connection, &mut done).await?;
    connection
        .close()
        .await
        .map_err(|e| failed("close the file", e))?;
    Ok(done)
}

/// The retention; in a round that may not remove what is older, one that nothing is older than.
fn micros(policy: &Maintenance) -> i64 {
    match policy.removes {
        true => i64::try_from(policy.retention.as_micros()).unwrap_or(i64::MAX),
        false => i64::MAX,
    }
}

/// Deletes chunk after chunk below every cursor, from the oldest message on.
async fn retain(
    connection: &mut SqliteConnection,
    policy: &Maintenance,
    done: &mut Maintained,
) -> Result<(), StoreError> {
    let row = sqlx::query(BOUNDS).fetch_one(&mut *connection).await;
    let row = row.map_err(|e| failed("find old messages", e))?;
    let (mut from, passed): (Seq, Seq) = (get(&row, 0)?, get(&row, 1)?);
    let before = now().saturating_sub(micros(policy));
    done.more = true;
    while done.partitions_emptied < RETENTION_CHUNKS_MAX {
        let Some(to) = stretch(connection, from, passed, before).await? else {
            done.more = false;
            break;
        };
        match delete(connection, from, to, before).await {
            Ok(0) => {}
            Ok(_) => done.partitions_emptied += 1,
            Err(e) if is_busy(&e) => {
                done.put_off += 1;
                break;
            }
            Err(e) => return Err(failed("delete old messages", e)),
        }
        from = to + 1;
    }
    Ok(())
}

/// Where the next stretch ends; `None` when there is none, or all of it is young: times grow with
/// the seq, and after a clock was set back what is behind goes a round later.
async fn stretch(
    connection: &mut SqliteConnection,
    from: Seq,
    passed: Seq,
    before: i64,
) -> Result<Option<Seq>, StoreError> {
    let row = sqlx::query(STRETCH)
        .bind(from)
        .bind(passed)
        .bind(RETENTION_CHUNK_MESSAGES)
        .fetch_one(connection)
        .await;
    let row = row.map_err(|e| failed("find old messages", e))?;
    let (end, oldest): (Option<Seq>, Option<i64>) = (get(&row, 0)?, get(&row, 1)?);
    Ok(end.filter(|_| oldest.is_some_and(|at| at < before)))
}

/// One chunk in one transaction. What it reads beside the log it reads under the lock, so a row or
/// request that is written meanwhile is seen or comes after.
async fn delete(
    connection: &mut SqliteConnection,
    from: Seq,
    to: Seq,
    before: i64,
) -> Result<u64, sqlx::Error> {
    let mut tx = connection.begin_with("BEGIN IMMEDIATE").await?;
    let deleted = sqlx::query(DELETE)
        .bind(from)
        .bind(to)
        .bind(before)
        .execute(&mut *tx)
        .await?;
    sqlx::query(DELETE_ROWS)
        .bind(from)
        .bind(to)
        .execute(&mut *tx)
        .await?;
    tx.commit().await?;
    Ok(deleted.rows_affected())
}

/// Deletes rows beside the log that were written before a time.
async fn forget(
    connection: &mut SqliteConnection,
    sql: &'static str,
    before: i64,
    done: &mut Maintained,
) -> Result<(), StoreError> {
    match sqlx::query(sql).bind(before).execute(connection).await {
        Ok(_) => Ok(()),
        Err(e) if is_busy(&e) => {
            done.put_off += 1;
            Ok(())
        }
        Err(e) => Err(failed("delete old records", e)),
    }
}

/// The checkpoint that SQLite makes by itself cannot start the log again while some reader is in
/// it, and there is always one when there are many. This one waits for a moment without.
async fn shorten_wal(
    store: &SqliteStore,
    connection: &mut SqliteConnection,
    done: &mut Maintained,
) -> Result<(), StoreError> {
    if wal_bytes(store) <= WAL_BYTES_MAX {
        return Ok(());
    }
    let row = sqlx::query("PRAGMA wal_checkpoint(TRUNCATE)")
        .fetch_one(connection)
        .await;
    match row {
        Ok(row) => done.put_off += u32::from(get::<i64>(&row, 0)? != 0),
        Err(e) if is_busy(&e) => done.put_off += 1,
        Err(e) => return Err(failed("truncate the write-ahead log", e)),
    }
    Ok(())
}

/// Size of the write-ahead log; 0 when there is none.
pub(crate) fn wal_bytes(store: &SqliteStore) -> u64 {
    std::fs::metadata(wal_path(store.path())).map_or(0, |m| m.len())
}
