//! Deletes old messages in small transactions.

use outbox_core::store_rules::RetentionWalk;
use outbox_core::{Maintained, Seq, StoreError};
use sqlx::{Connection, SqliteConnection};

use crate::error::{failed, is_busy};
use crate::limits::{RETENTION_CHUNK_MESSAGES, RETENTION_CHUNKS_MAX};

/// The walk's positions, and the seq that every destination has passed. Without a destination
/// nothing has been passed: one may still be declared. One whose cursor was deleted has passed
/// nothing.
const START: &str = "SELECT coalesce(max(retention_front), 0), coalesce(max(retention_again), 0), \
     coalesce((SELECT min(cursor) FROM outbox_progress WHERE NOT EXISTS ( \
         SELECT 1 FROM outbox_destination \
          WHERE name NOT IN (SELECT destination FROM outbox_progress))), 0) FROM outbox_store";

const STORE: &str = "UPDATE outbox_store SET retention_front = ?, retention_again = ?";

/// Advances the cutoff past the old messages of a chunk.
const CUTOFF: &str = "UPDATE outbox_store SET retention_cutoff = max(retention_cutoff, coalesce( \
     (SELECT max(created_at) + 1 FROM outbox_message \
       WHERE seq >= ?1 AND seq <= ?2 AND created_at < ?3), 0))";

/// The last seq of a chunk, and its oldest time.
const CHUNK: &str = "SELECT max(seq), min(created_at) FROM (SELECT seq, created_at \
     FROM outbox_message WHERE seq >= ? AND seq <= ? ORDER BY seq LIMIT ?)";

/// The old messages of a chunk that no record, marker or request needs. A record does not keep a
/// message that was discarded, or that expired longer ago than the retention.
macro_rules! unneeded {
    () => {
        "FROM outbox_message AS m \
         WHERE m.seq >= ?1 AND m.seq <= ?2 AND m.created_at < ?3 \
         AND NOT EXISTS (SELECT 1 FROM outbox_delivery d WHERE d.seq = m.seq \
             AND d.state <> 'discarded' \
             AND NOT (d.state = 'expired' AND coalesce(m.expires_at < ?3, 0))) \
         AND NOT EXISTS (SELECT 1 FROM outbox_parked_key k \
             WHERE k.topic = m.topic AND k.key = m.key AND k.from_seq <= m.seq) \
         AND m.seq NOT IN (SELECT j.value FROM outbox_request r, json_each(r.seqs) j)"
    };
}

const HAS_UNNEEDED: &str = concat!("SELECT EXISTS (SELECT 1 ", unneeded!(), ")");
const DELETE: &str = concat!("DELETE ", unneeded!());

/// The delivery records and the edits of those messages are deleted with them.
const DELETE_RECORDS: &str = "DELETE FROM outbox_delivery AS d \
     WHERE d.seq >= ?1 AND d.seq <= ?2 AND d.state IN ('discarded', 'expired') \
     AND NOT EXISTS (SELECT 1 FROM outbox_message m WHERE m.seq = d.seq)";
const DELETE_EDITS: &str = "DELETE FROM outbox_edited AS e \
     WHERE e.destination IN (SELECT name FROM outbox_destination) AND e.seq >= ?1 AND e.seq <= ?2 \
     AND NOT EXISTS (SELECT 1 FROM outbox_message m WHERE m.seq = e.seq)";

/// Turns the trigger of `outbox protect` off and on. It would check each row a second time.
const PRUNING: &str = "UPDATE outbox_store SET is_pruning = ?";

/// Deletes the messages from before the time `before` that every destination has passed.
pub(crate) async fn retain(
    connection: &mut SqliteConnection,
    before: i64,
    done: &mut Maintained,
) -> Result<(), StoreError> {
    let start = sqlx::query_as(START).fetch_one(&mut *connection).await;
    let (front, again, passed) = start.map_err(|e| failed("find old messages", e))?;
    let mut walk = RetentionWalk::new((front, again), passed);
    let walked = walk_on(connection, &mut walk, before, done).await;
    done.more = walk.range().is_some();
    match walked {
        Err(e) if is_busy(&e) => done.put_off += 1,
        walked => walked.map_err(|e| failed("delete old messages", e))?,
    }
    Ok(())
}

async fn walk_on(
    connection: &mut SqliteConnection,
    walk: &mut RetentionWalk,
    before: i64,
    done: &mut Maintained,
) -> sqlx::Result<()> {
    while done.partitions_emptied < RETENTION_CHUNKS_MAX
        && let Some((from, to)) = walk.range()
    {
        let chunk = sqlx::query_as(CHUNK).bind(from).bind(to);
        let chunk = chunk.bind(RETENTION_CHUNK_MESSAGES);
        let (last, oldest): (Option<Seq>, Option<i64>) = chunk.fetch_one(&mut *connection).await?;
        let has_old = oldest.is_some_and(|at| at < before);
        let deleted = match last.filter(|_| has_old) {
            Some(last) => delete(connection, (from, last), before).await?,
            None => false,
        };
        done.partitions_emptied += u32::from(deleted);
        walk.examined(last, has_old, deleted);
    }
    if let Some((front, again)) = walk.moved() {
        let store = sqlx::query(STORE).bind(front).bind(again);
        store.execute(connection).await?;
    }
    Ok(())
}

/// Deletes in one chunk, and returns whether it did. It takes the write lock only if there is
/// something to delete, and decides again under it.
async fn delete(
    connection: &mut SqliteConnection,
    (from, to): (Seq, Seq),
    before: i64,
) -> sqlx::Result<bool> {
    let any = sqlx::query_scalar::<_, bool>(HAS_UNNEEDED)
        .bind(from)
        .bind(to);
    if !any.bind(before).fetch_one(&mut *connection).await? {
        return Ok(false);
    }
    let mut tx = connection.begin_with("BEGIN IMMEDIATE").await?;
    sqlx::query(PRUNING).bind(true).execute(&mut *tx).await?;
    let cutoff = sqlx::query(CUTOFF).bind(from).bind(to).bind(before);
    cutoff.execute(&mut *tx).await?;
    let delete = sqlx::query(DELETE).bind(from).bind(to).bind(before);
    let deleted = delete.execute(&mut *tx).await?;
    sqlx::query(PRUNING).bind(false).execute(&mut *tx).await?;
    for sql in [DELETE_RECORDS, DELETE_EDITS] {
        let delete = sqlx::query(sql).bind(from).bind(to);
        delete.execute(&mut *tx).await?;
    }
    tx.commit().await?;
    Ok(deleted.rows_affected() > 0)
}
