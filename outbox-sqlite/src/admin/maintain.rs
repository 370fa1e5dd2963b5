//! Maintenance: retention in small transactions, and truncation of the write-ahead log.
//!
//! Its own connection waits at most 50 ms for a lock, and defers a step that does not get it. So
//! several processes can run it at once.

use outbox_core::{Maintained, Maintenance, StoreError};
use sqlx::{ConnectOptions, Connection, SqliteConnection};

use super::dedup::prune;
use super::retention::retain;
use crate::connect::{options, wal_path};
use crate::error::{failed, is_busy};
use crate::handle::SqliteStore;
use crate::limits::{HOUSEKEEPING_TIMEOUT, RELAY_ROW_AGE, WAL_BYTES_MAX};
use crate::read::recovery::recover;
use crate::read::visit;
use crate::schema::row::{get, now};

const GONE_RELAYS: &str = "DELETE FROM outbox_relay WHERE beat_at < ? \
     AND instance NOT IN (SELECT owner FROM outbox_lease WHERE owner IS NOT NULL)";

/// Send times are kept as long as their messages.
const OLD_HISTORY: &str = "DELETE FROM outbox_progress_history \
     WHERE destination IN (SELECT name FROM outbox_destination) AND settled_at < ?";
const OLD_SENT_LATE: &str = "DELETE FROM outbox_sent_late WHERE sent_at < ?";

const OLD_ATTEMPTS: &str = "DELETE FROM outbox_attempt WHERE failed_at < ?";
const OLD_AUDIT: &str = "DELETE FROM outbox_audit WHERE at < ?";

/// Audit records are kept for at least 90 days. In microseconds.
const AUDIT_AGE_MIN: i64 = 90 * 86_400 * 1_000_000;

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
    if messages.removes {
        let before = now().saturating_sub(micros(messages));
        retain(&mut connection, before, &mut done).await?;
    }
    let relays = now() - RELAY_ROW_AGE.as_micros() as i64;
    let sent = now().saturating_sub(micros(policy));
    for (sql, before) in [
        (GONE_RELAYS, relays),
        (visit::EXPIRED, now()),
        (OLD_HISTORY, sent),
        (OLD_SENT_LATE, sent),
        (OLD_ATTEMPTS, sent),
        (
            OLD_AUDIT,
            now().saturating_sub(micros(policy).max(AUDIT_AGE_MIN)),
        ),
    ] {
        delete_before(&mut connection, sql, before, &mut done).await?;
    }
    prune(&mut connection, &mut done).await?;
    shorten_wal(store, &mut connection, &mut done).await?;
    connection
        .close()
        .await
        .map_err(|e| failed("close the file", e))?;
    Ok(done)
}

/// Returns the retention in microseconds. It is unlimited in a round that must delete nothing.
fn micros(policy: &Maintenance) -> i64 {
    match policy.removes {
        true => i64::try_from(policy.retention.as_micros()).unwrap_or(i64::MAX),
        false => i64::MAX,
    }
}

/// Runs one of the statements that delete records from before the time `before`.
async fn delete_before(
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

/// SQLite's automatic checkpoint cannot restart the write-ahead log while a reader uses it, and
/// with many readers one always does. This checkpoint waits for a moment without readers.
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
