//! The status of the store and its destinations.

use outbox_core::census::Depth;
use outbox_core::{
    Counting, Destination, DestinationStatus, Reading, RelayReport, RelayStatus, Status,
    StoreError, Tally, UnroutedStatus, consumers_of, lead_of,
};
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use super::census::tallies;
use crate::error::failed;
use crate::read::report::relays;
use crate::schema::destination::config;
use crate::schema::row::get;
use crate::schema::sequence::last_seq;

const CONTEXT: &str = "read the status";

/// Everything about each destination but the counts.
const DESTINATIONS: &str = "SELECT d.config, d.paused, l.epoch, p.cursor, d.reconciled \
     FROM outbox_destination d JOIN outbox_lease l ON l.destination = d.name \
     JOIN outbox_progress p ON p.destination = d.name ORDER BY d.name";

const UNROUTED: &str = "SELECT topic, count, first, last FROM outbox_unrouted ORDER BY topic";

/// Returns a bounded reading.
pub(crate) async fn bounded(tx: &mut SqliteConnection) -> Result<Reading, StoreError> {
    reading(tx, Depth::All(Counting::Bounded)).await
}

/// Returns the status and the tallies. `tx` must be in a transaction.
pub(crate) async fn reading(
    tx: &mut SqliteConnection,
    depth: Depth,
) -> Result<Reading, StoreError> {
    let last_seq = last_seq(tx).await?;
    let relays = relays(tx).await?;
    let mut tallies = tallies(tx, depth).await?;
    let rows = sqlx::query(DESTINATIONS).fetch_all(&mut *tx).await;
    let mut destinations = Vec::new();
    for (row, tally) in rows
        .map_err(|e| failed(CONTEXT, e))?
        .iter()
        .zip(&mut tallies)
    {
        destinations.push(destination(row, tally, &relays)?);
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
    let status = Status {
        last_seq,
        destinations,
        unrouted: unrouted.collect::<Result<_, StoreError>>()?,
        consumers: consumers_of(&relays),
        relays: relays.into_iter().map(|(relay, _)| relay).collect(),
    };
    Ok(Reading::new(status, tallies))
}

fn destination(
    row: &SqliteRow,
    tally: &mut Tally,
    relays: &[(RelayStatus, RelayReport)],
) -> Result<DestinationStatus, StoreError> {
    let Destination {
        patterns, broker, ..
    } = config(get(row, 0)?)?;
    // An unreadable result counts as none.
    let reconciled =
        get::<Option<&str>>(row, 4)?.and_then(|found| serde_json::from_str(found).ok());
    Ok(DestinationStatus {
        patterns: patterns.into_iter().map(String::from).collect(),
        broker,
        paused: get(row, 1)?,
        lead: lead_of(relays, tally.owner.as_deref(), &tally.destination),
        epoch: get(row, 2)?,
        cursor: get(row, 3)?,
        ..tally.status_with(reconciled)
    })
}
