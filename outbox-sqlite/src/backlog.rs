//! What waits at each destination, counted from a bounded part of the log.

use outbox_core::{Backlog, Sample, Seq, StoreError};
use sqlx::SqliteConnection;

use crate::error::failed;
use crate::routes::Routes;
use crate::row::{get, now, shown};

const CONTEXT: &str = "count pending messages";

/// By name. The last seq that is there, not that of the sequence, ends the log: an adopted store's sequence
/// stands far above its messages.
const DESTINATIONS: &str = "SELECT d.name, l.owner, p.cursor, \
     coalesce((SELECT max(seq) FROM outbox_message), 0), \
     (SELECT count(*) FROM outbox_delivery v WHERE v.destination = d.name AND v.state = 'dead') \
     FROM outbox_destination d JOIN outbox_lease l ON l.destination = d.name \
     JOIN outbox_progress p ON p.destination = d.name ORDER BY d.name";

const AHEAD: &str = "SELECT m.seq, m.topic, m.created_at FROM outbox_message m \
     WHERE m.seq > ? ORDER BY m.seq LIMIT ?";

/// Reads at most `rows_max` messages for each destination.
pub(crate) async fn measure(
    tx: &mut SqliteConnection,
    rows_max: u32,
) -> Result<Vec<Backlog>, StoreError> {
    let rows = sqlx::query(DESTINATIONS).fetch_all(&mut *tx).await;
    let mut backlogs = Vec::new();
    for row in rows.map_err(|e| failed(CONTEXT, e))? {
        let (cursor, last): (Seq, Seq) = (get(&row, 2)?, get(&row, 3)?);
        let name: String = get(&row, 0)?;
        let (sample, oldest) = ahead(tx, &name, (cursor, last), rows_max).await?;
        let (pending, exact) = sample.total();
        backlogs.push(Backlog {
            destination: name,
            owner: get(&row, 1)?,
            pending,
            exact,
            oldest_seconds: oldest.map(|at| now().saturating_sub(at).max(0) as f64 / 1_000_000.0),
            dead: get(&row, 4)?,
        });
    }
    Ok(backlogs)
}

/// What is found behind the cursor, and when the first of it was enqueued.
async fn ahead(
    tx: &mut SqliteConnection,
    name: &str,
    (cursor, last): (Seq, Seq),
    rows_max: u32,
) -> Result<(Sample, Option<i64>), StoreError> {
    let routes = Routes::read(tx, cursor).await?;
    let rows = sqlx::query(AHEAD).bind(cursor).bind(rows_max);
    let rows = rows.fetch_all(tx).await.map_err(|e| failed(CONTEXT, e))?;
    let positions = |to: Seq| u64::try_from(to - cursor).unwrap_or(0);
    let mut sample = Sample {
        all: positions(last),
        read: positions(last),
        found: 0,
    };
    let mut oldest = None;
    for row in &rows {
        if routes.cover_for(name, &shown(row, 1)?.unwrap_or_default(), get(row, 0)?) {
            sample.found += 1;
            oldest = oldest.or(Some(get(row, 2)?));
        }
    }
    if let (Some(row), true) = (rows.last(), rows.len() >= rows_max as usize) {
        sample.read = positions(get(row, 0)?);
    }
    Ok((sample, oldest))
}
