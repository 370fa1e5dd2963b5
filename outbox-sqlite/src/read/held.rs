//! Detects the deletion of the records and markers that block a session's keys ([`HeldKeys`]).

use std::time::Instant;

use outbox_core::store_rules::HeldKeys;
use outbox_core::{BlockedKey, Seq, Settlement, StoreError};
use sqlx::SqliteConnection;

use crate::error::failed;

const CONTEXT: &str = "check the blocked keys";

macro_rules! blockers {
    ($columns:literal) => {
        concat!(
            "SELECT ",
            $columns,
            " FROM outbox_delivery WHERE destination = ? AND key IS NOT NULL AND blocks_key \
             AND state IN ('retrying', 'dead')"
        )
    };
}

const MARKERS: &str = "SELECT count(*) FROM outbox_parked_key WHERE destination = ?";

/// Loads the records that block `keys`.
pub(crate) async fn load(
    tx: &mut SqliteConnection,
    destination: &str,
    keys: &[BlockedKey],
) -> Result<HeldKeys, StoreError> {
    let query = sqlx::query_scalar(blockers!("seq")).bind(destination.to_owned());
    let blockers: Vec<Seq> = query.fetch_all(tx).await.map_err(|e| failed(CONTEXT, e))?;
    Ok(HeldKeys::new(keys, blockers))
}

/// Fails if a blocking record is gone. Most calls run no statement.
pub(crate) async fn check(
    connection: &mut SqliteConnection,
    destination: &str,
    held: &mut HeldKeys,
) -> Result<(), StoreError> {
    if !held.is_due(Instant::now()) {
        return Ok(());
    }
    let stored = count(connection, blockers!("count(*)"), destination).await?;
    held.check(stored, Instant::now())
}

/// Returns `settlement` with every marker of the session, if one is gone.
pub(crate) async fn restore(
    tx: &mut SqliteConnection,
    destination: &str,
    held: &HeldKeys,
    settlement: &Settlement,
) -> Result<Option<Settlement>, StoreError> {
    if !held.has_markers() {
        return Ok(None);
    }
    Ok(held.restore(count(tx, MARKERS, destination).await?, settlement))
}

async fn count(
    connection: &mut SqliteConnection,
    sql: &'static str,
    destination: &str,
) -> Result<u64, StoreError> {
    let query = sqlx::query_scalar(sql).bind(destination.to_owned());
    let count = query.fetch_one(connection).await;
    count.map_err(|e| failed(CONTEXT, e))
}
