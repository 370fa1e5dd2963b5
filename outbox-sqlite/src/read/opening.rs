//! What a session starts from.

use outbox_core::store_rules::blocked_keys;
use outbox_core::{BlockedKey, KeyRef, Lease, Opened, Seq, StoreError};
use sqlx::SqliteConnection;

use super::lease::{holds, lost};
use super::recovery::{SequenceState, went_back};
use crate::error::failed;
use crate::handle::SqliteStore;
use crate::schema::destination::config;
use crate::schema::identity::Identity;
use crate::schema::preconditions;
use crate::schema::row::get;
use crate::schema::version::check_version;

const CONTEXT: &str = "open the session";

/// The declaration, the control version, the cursor, and the publisher name that brokers see.
const DESTINATION: &str = "SELECT d.config, d.control_version, p.cursor, d.publisher \
     FROM outbox_destination d JOIN outbox_progress p ON p.destination = d.name WHERE d.name = ?";

/// Counts the delivery records that have a next attempt.
const WAITING: &str = "SELECT count(*) FROM outbox_delivery WHERE destination = ? \
     AND state IN ('retrying', 'scheduled')";

/// Keys with rows that block or wait: topic, key, blockers, parked.
const KEYS: &str = "SELECT topic, key, sum(state <> 'parked'), sum(state = 'parked') \
     FROM outbox_delivery WHERE destination = ? AND key IS NOT NULL \
     AND (state = 'parked' OR (blocks_key AND state IN ('retrying', 'dead'))) GROUP BY topic, key";

const MARKERS: &str = "SELECT topic, key, from_seq FROM outbox_parked_key WHERE destination = ?";

/// Verifies the lease, the file and the sequence, and loads the destination's state. `tx` must not
/// have read yet.
pub(crate) async fn load(
    store: &SqliteStore,
    tx: &mut SqliteConnection,
    lease: &Lease,
) -> Result<Opened, StoreError> {
    // Read before `tx` takes its snapshot, because other sessions keep advancing the witness.
    let highest_read = store.witness().highest()?;
    check_version(tx).await?;
    if !holds(tx, lease).await? {
        return Err(lost(lease));
    }
    let identity = Identity::read(store.path(), tx).await?;
    if !identity.is_same_file() {
        return Err(identity.foreign(&lease.destination));
    }
    preconditions::check_rows(tx, &lease.destination).await?;
    let row = sqlx::query(DESTINATION)
        .bind(lease.destination.clone())
        .fetch_one(&mut *tx)
        .await;
    let row = row.map_err(|e| failed(CONTEXT, e))?;
    let cursor = get(&row, 2)?;
    let last_seq = check_sequence(tx, lease, highest_read).await?;
    Ok(Opened {
        destination: config(get(&row, 0)?)?,
        incarnation: identity.store_id,
        publisher: get(&row, 3)?,
        cursor,
        last_seq,
        waiting: waiting(tx, &lease.destination).await?,
        keys: keys(tx, &lease.destination).await?,
        control_version: get(&row, 1)?,
    })
}

/// Returns the last seq that was taken. Rejects a file that a backup was written over: its new
/// messages would take seqs that a broker has seen.
async fn check_sequence(
    tx: &mut SqliteConnection,
    lease: &Lease,
    high_water: Seq,
) -> Result<Seq, StoreError> {
    let sequence = SequenceState::read(tx).await?;
    if sequence.needs_repair() {
        return Err(went_back());
    }
    let last = sequence.last;
    if last >= high_water {
        return Ok(last);
    }
    Err(StoreError::SequenceBehind {
        destination: lease.destination.clone(),
        last,
        high_water,
        cure: RESTORED.to_owned(),
    })
}

/// The hint for a file whose sequence is below its witness. Advancing only the sequence would let
/// it publish under a store id that brokers know for other messages.
pub(crate) const RESTORED: &str =
    "the store was overwritten with a backup. To make it the authoritative one, run `outbox adopt`";

async fn waiting(tx: &mut SqliteConnection, destination: &str) -> Result<u64, StoreError> {
    let row = sqlx::query(WAITING)
        .bind(destination.to_owned())
        .fetch_one(tx)
        .await;
    get(&row.map_err(|e| failed(CONTEXT, e))?, 0)
}

async fn keys(tx: &mut SqliteConnection, destination: &str) -> Result<Vec<BlockedKey>, StoreError> {
    let rows = sqlx::query(KEYS)
        .bind(destination.to_owned())
        .fetch_all(&mut *tx)
        .await;
    let markers = sqlx::query(MARKERS)
        .bind(destination.to_owned())
        .fetch_all(tx)
        .await;
    let (mut records, mut marked) = (Vec::new(), Vec::new());
    for row in rows.map_err(|e| failed(CONTEXT, e))? {
        let key = key_ref(get(&row, 0)?, get(&row, 1)?);
        records.push((key, get(&row, 2)?, get(&row, 3)?));
    }
    for row in markers.map_err(|e| failed(CONTEXT, e))? {
        marked.push((key_ref(get(&row, 0)?, get(&row, 1)?), get(&row, 2)?));
    }
    Ok(blocked_keys(records, marked))
}

fn key_ref(topic: &str, key: &str) -> KeyRef {
    KeyRef {
        topic: topic.into(),
        key: key.into(),
    }
}
