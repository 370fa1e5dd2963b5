//! The status of the store and its destinations.

use outbox_core::{
    Backlog, Destination, DestinationStatus, RelayReport, RelayStatus, Status, StoreError,
    UnroutedStatus, consumers_of, lead_of,
};
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use crate::backlog::measure;
use crate::error::failed;
use crate::limits::BACKLOG_ROWS_ASKED;
use crate::opening::config;
use crate::report::relays;
use crate::row::get;
use crate::store::last_seq;

const CONTEXT: &str = "read the status";

/// Everything about each destination but the counts.
const DESTINATIONS: &str = "SELECT d.config, d.paused, l.owner, l.epoch, p.cursor, \
     (SELECT count(*) FROM outbox_parked_key k WHERE k.destination = d.name), \
     (SELECT count(*) FROM (SELECT v.topic, v.key FROM outbox_delivery v \
       WHERE v.destination = d.name AND v.key IS NOT NULL AND (v.state IN ('retrying', 'parked') \
         OR (v.state = 'dead' AND v.blocks_key)) \
       UNION SELECT k.topic, k.key FROM outbox_parked_key k WHERE k.destination = d.name)), \
     d.reconciled \
     FROM outbox_destination d JOIN outbox_lease l ON l.destination = d.name \
     JOIN outbox_progress p ON p.destination = d.name ORDER BY d.name";

const COUNTS: &str = "SELECT sum(state = 'retrying'), sum(state = 'parked'), \
     sum(state = 'scheduled'), sum(state = 'dead'), sum(state = 'expired') \
     FROM outbox_delivery WHERE destination = ?";

const UNROUTED: &str = "SELECT topic, count, first, last FROM outbox_unrouted ORDER BY topic";

/// The store at a glance.
pub(crate) async fn status(tx: &mut SqliteConnection) -> Result<Status, StoreError> {
    let last_seq = last_seq(tx).await?;
    let relays = relays(tx).await?;
    let backlogs = measure(tx, BACKLOG_ROWS_ASKED).await?;
    let rows = sqlx::query(DESTINATIONS).fetch_all(&mut *tx).await;
    let mut destinations = Vec::new();
    for (row, backlog) in rows.map_err(|e| failed(CONTEXT, e))?.iter().zip(backlogs) {
        destinations.push(destination(tx, row, backlog, &relays).await?);
    }
    let unrouted = sqlx::query(UNROUTED)
        .fetch_all(tx)
        .await
        .map_err(|e| failed(CONTEXT, e))?;
    let unrouted = unrouted.iter().map(|row| {
        Ok(UnroutedStatus {
            topic: get(row, 0)?,
            count: get(row, 1)?,
            first: get(row, 2)?,
            last: get(row, 3)?,
        })
    });
    Ok(Status {
        last_seq,
        destinations,
        unrouted: unrouted.collect::<Result<_, StoreError>>()?,
        consumers: consumers_of(&relays),
        relays: relays.into_iter().map(|(relay, _)| relay).collect(),
    })
}

async fn destination(
    tx: &mut SqliteConnection,
    row: &SqliteRow,
    backlog: Backlog,
    relays: &[(RelayStatus, RelayReport)],
) -> Result<DestinationStatus, StoreError> {
    let Destination {
        name,
        patterns,
        broker,
        ..
    } = config(get(row, 0)?)?;
    let counts = sqlx::query(COUNTS).bind(name.clone()).fetch_one(tx).await;
    let counts = counts.map_err(|e| failed(CONTEXT, e))?;
    let count = |at| Ok::<u64, StoreError>(get::<Option<u64>>(&counts, at)?.unwrap_or(0));
    Ok(DestinationStatus {
        patterns: patterns.into_iter().map(String::from).collect(),
        broker,
        paused: get(row, 1)?,
        lead: lead_of(relays, backlog.owner.as_deref(), &name),
        owner: backlog.owner,
        epoch: get(row, 3)?,
        cursor: get(row, 4)?,
        pending: backlog.pending,
        pending_exact: backlog.exact,
        oldest_pending_seconds: backlog.oldest_seconds,
        gaps: 0,
        retrying: count(0)?,
        parked: count(1)?,
        parked_keys: get(row, 5)?,
        blocked_keys: get(row, 6)?,
        scheduled: count(2)?,
        dead: count(3)?,
        expired: count(4)?,
        // One that cannot be read is none.
        reconciled: get::<Option<&str>>(row, 7)?.and_then(|found| serde_json::from_str(found).ok()),
        name,
    })
}
