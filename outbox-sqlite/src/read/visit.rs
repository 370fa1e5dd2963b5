//! Visits: one short connection that checks an idle store for work.

use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{Seq, StoreError, Visit, Visitable, Visited, Visitor};
use sqlx::sqlite::SqliteRow;
use sqlx::{Connection, SqliteConnection};

use super::recovery::SequenceState;
use crate::connect::visiting;
use crate::enqueue::timers;
use crate::error::{failed, is_busy};
use crate::schema::destination::config;
use crate::schema::row::{get, now};
use crate::schema::version::check_version;

const CONTEXT: &str = "visit the store";

/// For each destination: its declaration and lease, its cursor, the next due time, whether a
/// request or a free key waits, whether messages wait, and the dead ones. As for a session, a
/// record without its message is never sent.
const DESTINATIONS: &str = "SELECT o.config, o.paused, l.owner, p.cursor, \
     (SELECT d.next_attempt FROM outbox_delivery d CROSS JOIN outbox_message m ON m.seq = d.seq \
       WHERE d.destination = o.name AND d.next_attempt IS NOT NULL \
         AND d.state IN ('retrying', 'scheduled') ORDER BY d.next_attempt LIMIT 1), \
     EXISTS (SELECT 1 FROM outbox_request WHERE destination = o.name) \
     OR EXISTS (SELECT 1 FROM ( \
             SELECT topic, key FROM outbox_delivery \
              WHERE destination = o.name AND state = 'parked' GROUP BY topic, key \
             HAVING max(seq) IN (SELECT seq FROM outbox_message) \
             UNION ALL SELECT topic, key FROM outbox_parked_key WHERE destination = o.name) k \
          WHERE NOT EXISTS (SELECT 1 FROM outbox_delivery WHERE blocks_key \
            AND destination = o.name AND state = 'retrying' AND topic = k.topic AND key = k.key) \
            AND NOT EXISTS (SELECT 1 FROM outbox_delivery WHERE blocks_key \
            AND destination = o.name AND state = 'dead' AND topic = k.topic AND key = k.key)), \
     EXISTS (SELECT 1 FROM outbox_parked_key WHERE destination = o.name) \
     OR EXISTS (SELECT 1 FROM outbox_delivery WHERE destination = o.name AND state = 'retrying') \
     OR EXISTS (SELECT 1 FROM outbox_delivery WHERE destination = o.name AND state = 'parked'), \
     (SELECT count(*) FROM (SELECT 1 FROM outbox_delivery \
       WHERE destination = o.name AND state = 'dead' LIMIT 1000)) \
     FROM outbox_destination o LEFT JOIN outbox_lease l ON l.destination = o.name \
     LEFT JOIN outbox_progress p ON p.destination = o.name ORDER BY o.name";

const VISITORS: &str = "SELECT instance, max(?1 - visited_at, 0), valid_for FROM outbox_visit \
     WHERE ?1 - visited_at < valid_for ORDER BY instance";

const RECORD: &str = "REPLACE INTO outbox_visit (instance, visited_at, valid_for) VALUES (?, ?, ?)";

const WITHDRAW: &str = "DELETE FROM outbox_visit WHERE instance = ?";

/// Deletes the records that have expired at a time.
pub(crate) const EXPIRED: &str = "DELETE FROM outbox_visit WHERE ? - visited_at >= valid_for";

/// Checks a store for work. It keeps no file open between visits.
#[derive(Clone, Debug)]
pub struct SqliteVisitor {
    path: PathBuf,
}

impl SqliteVisitor {
    /// Does not open the file. A visit never creates it.
    pub fn new(path: impl AsRef<Path>) -> Self {
        let path = path.as_ref().to_owned();
        Self { path }
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Visitable for SqliteVisitor {
    async fn visit(&self, instance: &str, valid_for: Duration) -> Result<Visit, StoreError> {
        let mut connection = visiting(&self.path).await?;
        let visit = visit(&mut connection, instance, valid_for).await;
        let closed = connection.close().await;
        visit.and_then(|visit| closed.map(|()| visit).map_err(|e| failed(CONTEXT, e)))
    }
}

async fn visit(
    connection: &mut SqliteConnection,
    instance: &str,
    valid_for: Duration,
) -> Result<Visit, StoreError> {
    let mut visit = Visit::default();
    let mut tx = connection.begin().await.map_err(|e| failed(CONTEXT, e))?;
    check_version(&mut tx).await?;
    visit.destinations = destinations(&mut tx).await?;
    visit.visitors = visitors(&mut tx).await?;
    visit.timer_in = timers::next_in(&mut tx).await?;
    tx.rollback().await.map_err(|e| failed(CONTEXT, e))?;
    visit.visitors.retain(|one| one.instance != instance);
    let record = if valid_for.is_zero() {
        sqlx::query(WITHDRAW).bind(instance)
    } else {
        let own = Visitor::new(instance.to_owned(), Duration::ZERO, valid_for);
        visit.visitors.push(own);
        let micros = i64::try_from(valid_for.as_micros()).unwrap_or(i64::MAX);
        sqlx::query(RECORD).bind(instance).bind(now()).bind(micros)
    };
    match record.execute(connection).await {
        // A writer holds the lock. The next visit writes the record.
        Err(error) if !is_busy(&error) => Err(failed(CONTEXT, error)),
        _ => Ok(visit),
    }
}

async fn destinations(tx: &mut SqliteConnection) -> Result<Vec<Visited>, StoreError> {
    let sequence = SequenceState::read(tx).await?;
    let rows = sqlx::query(DESTINATIONS).fetch_all(tx).await;
    let now = now();
    let visited = |row: &SqliteRow| {
        let mut one = Visited::new(config(get(row, 0)?)?);
        (one.paused, one.owner) = (get(row, 1)?, get(row, 2)?);
        let due: Option<i64> = get(row, 4)?;
        one.due_in = due.map(|due| micros(due.saturating_sub(now)));
        one.has_work = sequence.needs_repair()
            || get::<Option<Seq>>(row, 3)? != Some(sequence.last)
            || one.due_in == Some(Duration::ZERO)
            || get(row, 5)?;
        (one.has_waiting, one.dead) = (get(row, 6)?, get(row, 7)?);
        Ok(one)
    };
    let rows = rows.map_err(|e| failed(CONTEXT, e))?;
    rows.iter().map(visited).collect()
}

/// Returns the relays whose visit is still valid.
pub(crate) async fn visitors(tx: &mut SqliteConnection) -> Result<Vec<Visitor>, StoreError> {
    let rows = sqlx::query_as(VISITORS).bind(now()).fetch_all(tx).await;
    let rows: Vec<(String, i64, i64)> = rows.map_err(|e| failed("read the visits", e))?;
    let visitor = |(name, age, valid_for)| Visitor::new(name, micros(age), micros(valid_for));
    Ok(rows.into_iter().map(visitor).collect())
}

fn micros(micros: i64) -> Duration {
    Duration::from_micros(micros.max(0).unsigned_abs())
}
