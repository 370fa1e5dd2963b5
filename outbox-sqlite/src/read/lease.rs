//! Heartbeats and leases.

use outbox_core::{Beat, Board, Lease, LeaseRow, StoreError};
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use crate::error::failed;
use crate::handle::{SqliteStore, commit};
use crate::schema::row::{get, now};

pub(crate) async fn beat(store: &SqliteStore, instance: &str) -> Result<Board, StoreError> {
    const BEAT: &str = "INSERT INTO outbox_relay (instance, beat, beat_at) VALUES (?, 1, ?) \
         ON CONFLICT (instance) DO UPDATE SET beat = beat + 1, beat_at = excluded.beat_at";
    let mut tx = store.write().await?;
    let beat = sqlx::query(BEAT).bind(instance.to_owned()).bind(now());
    beat.execute(&mut *tx)
        .await
        .map_err(|e| failed("beat", e))?;
    let board = board(&mut tx).await?;
    commit(tx).await?;
    Ok(board)
}

pub(crate) async fn claim(
    store: &SqliteStore,
    seen: &LeaseRow,
    instance: &str,
) -> Result<Option<Lease>, StoreError> {
    const CLAIM: &str = "UPDATE outbox_lease SET owner = ?, epoch = epoch + 1, changed_at = ? \
         WHERE destination = ? AND epoch = ? AND owner IS ? AND NOT (SELECT d.paused \
         FROM outbox_destination d WHERE d.name = destination) RETURNING epoch";
    let mut tx = store.write().await?;
    let claimed = sqlx::query(CLAIM)
        .bind(instance.to_owned())
        .bind(now())
        .bind(seen.destination.clone())
        .bind(seen.epoch)
        .bind(seen.owner.clone())
        .fetch_optional(&mut *tx)
        .await
        .map_err(|e| failed("claim the lease", e))?;
    let Some(row) = claimed else {
        return Ok(None);
    };
    let epoch = get(&row, 0)?;
    commit(tx).await?;
    Ok(Some(Lease {
        destination: seen.destination.clone(),
        owner: instance.to_owned(),
        epoch,
    }))
}

pub(crate) async fn release(store: &SqliteStore, lease: &Lease) -> Result<(), StoreError> {
    const RELEASE: &str = "UPDATE outbox_lease SET owner = NULL, changed_at = ? \
         WHERE destination = ? AND owner = ? AND epoch = ?";
    let mut tx = store.write().await?;
    let release = sqlx::query(RELEASE)
        .bind(now())
        .bind(lease.destination.clone())
        .bind(lease.owner.clone())
        .bind(lease.epoch);
    release
        .execute(&mut *tx)
        .await
        .map_err(|e| failed("release the lease", e))?;
    commit(tx).await
}

/// Whether `lease` is (still) held.
pub(crate) async fn holds(tx: &mut SqliteConnection, lease: &Lease) -> Result<bool, StoreError> {
    const HELD: &str =
        "SELECT 1 FROM outbox_lease WHERE destination = ? AND owner = ? AND epoch = ?";
    let held = sqlx::query(HELD)
        .bind(lease.destination.clone())
        .bind(lease.owner.clone())
        .bind(lease.epoch)
        .fetch_optional(tx)
        .await;
    held.map(|row| row.is_some())
        .map_err(|e| failed("check the lease", e))
}

/// The error for a relay that has lost `lease`.
pub(crate) fn lost(lease: &Lease) -> StoreError {
    StoreError::LeaseLost {
        destination: lease.destination.clone(),
        epoch: lease.epoch,
    }
}

/// Reads all heartbeats and leases.
async fn board(tx: &mut SqliteConnection) -> Result<Board, StoreError> {
    const BEATS: &str = "SELECT instance, beat FROM outbox_relay ORDER BY instance";
    const LEASES: &str = "SELECT l.destination, l.owner, l.epoch, d.paused, d.control_version \
         FROM outbox_lease l JOIN outbox_destination d ON d.name = l.destination \
         ORDER BY l.destination";
    let beats = sqlx::query(BEATS).fetch_all(&mut *tx).await;
    let leases = sqlx::query(LEASES).fetch_all(tx).await;
    let beats = beats.map_err(|e| failed("read the heartbeats", e))?;
    let leases = leases.map_err(|e| failed("read the leases", e))?;
    let beat = |row: &SqliteRow| {
        Ok(Beat {
            instance: get(row, 0)?,
            beat: get(row, 1)?,
        })
    };
    let lease = |row: &SqliteRow| {
        Ok(LeaseRow {
            destination: get(row, 0)?,
            owner: get(row, 1)?,
            epoch: get(row, 2)?,
            paused: get(row, 3)?,
            control_version: get(row, 4)?,
        })
    };
    Ok(Board {
        instances: beats.iter().map(beat).collect::<Result<_, StoreError>>()?,
        leases: leases
            .iter()
            .map(lease)
            .collect::<Result<_, StoreError>>()?,
        now: None,
    })
}
