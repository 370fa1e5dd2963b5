//! What relays say of themselves, and which logs they deliver to.

use outbox_core::store_rules::check_log;
use outbox_core::{Reconciled, RelayReport, RelayStatus, StoreError};
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;
use uuid::Uuid;

use crate::admin::request::check_name;
use crate::error::{failed, other};
use crate::row::{get, now};
use crate::store::{SqliteStore, commit};

/// Leaves what `instance` says of itself.
pub(crate) async fn leave(
    store: &SqliteStore,
    instance: &str,
    report: &RelayReport,
) -> Result<(), StoreError> {
    const REPORT: &str = "UPDATE outbox_relay SET report = ? WHERE instance = ?";
    let report = serde_json::to_string(report).map_err(|e| other("write the report", e))?;
    let mut tx = store.write().await?;
    let left = sqlx::query(REPORT).bind(report).bind(instance.to_owned());
    left.execute(&mut *tx)
        .await
        .map_err(|e| failed("report", e))?;
    commit(tx).await
}

/// Takes `instance` off the board: it will not beat again.
pub(crate) async fn gone(store: &SqliteStore, instance: &str) -> Result<(), StoreError> {
    const GONE: &str = "DELETE FROM outbox_relay WHERE instance = ?";
    let mut tx = store.write().await?;
    let gone = sqlx::query(GONE).bind(instance.to_owned());
    gone.execute(&mut *tx)
        .await
        .map_err(|e| failed("leave", e))?;
    commit(tx).await
}

/// Every relay with what it says of itself. A report that cannot be read is none.
pub(crate) async fn relays(
    tx: &mut SqliteConnection,
) -> Result<Vec<(RelayStatus, RelayReport)>, StoreError> {
    const RELAYS: &str = "SELECT instance, beat_at, report FROM outbox_relay ORDER BY instance";
    let rows = sqlx::query(RELAYS).fetch_all(tx).await;
    let now = now();
    let relay = |row: &SqliteRow| {
        let silent: i64 = now - get::<i64>(row, 1)?;
        let report: RelayReport = serde_json::from_str(get(row, 2)?).unwrap_or_default();
        let silent = silent.max(0) as f64 / 1_000_000.0;
        Ok((RelayStatus::new(get(row, 0)?, silent, &report), report))
    };
    let rows = rows.map_err(|e| failed("read the relays", e))?;
    rows.iter().map(relay).collect()
}

/// Compares `log` with the one that `destination` was delivered to, or notes it when there is none or the
/// address is another.
pub(crate) async fn note_log(
    store: &SqliteStore,
    destination: &str,
    log: Uuid,
) -> Result<(), StoreError> {
    const NOTED: &str = "SELECT d.log, d.log_address IS json_extract(d.config, '$.broker'), l.owner \
         FROM outbox_destination d JOIN outbox_lease l ON l.destination = d.name WHERE d.name = ?";
    const NOTE: &str = "UPDATE outbox_destination \
         SET log = ?, log_address = json_extract(config, '$.broker') WHERE name = ?";
    const CONTEXT: &str = "note which log it is";
    let mut tx = store.write().await?;
    check_name(&mut tx, destination).await?;
    let row = sqlx::query(NOTED).bind(destination.to_owned());
    let row = row.fetch_one(&mut *tx).await;
    let row = row.map_err(|e| failed(CONTEXT, e))?;
    let noted: Option<&[u8]> = get(&row, 0)?;
    let noted = noted.and_then(|bytes| Uuid::from_slice(bytes).ok());
    let (same_address, owner): (bool, Option<String>) = (get(&row, 1)?, get(&row, 2)?);
    let relays = relays(&mut tx).await?;
    let is_alive = |owner: &String| relays.iter().any(|(r, _)| r.alive && r.instance == *owner);
    let leader = owner.filter(is_alive);
    if !check_log(destination, log, noted, same_address, leader.as_deref())? {
        return Ok(());
    }
    let note = sqlx::query(NOTE)
        .bind(log.as_bytes().to_vec())
        .bind(destination.to_owned());
    note.execute(&mut *tx)
        .await
        .map_err(|e| failed(CONTEXT, e))?;
    commit(tx).await
}

/// Keeps what was found when the ledgers of `destination` were compared.
pub(crate) async fn note_reconciled(
    store: &SqliteStore,
    destination: &str,
    found: &Reconciled,
) -> Result<(), StoreError> {
    const NOTE: &str = "UPDATE outbox_destination SET reconciled = ? WHERE name = ?";
    const CONTEXT: &str = "note what was found";
    let found = serde_json::to_string(found).map_err(|e| other(CONTEXT, e))?;
    let mut tx = store.write().await?;
    check_name(&mut tx, destination).await?;
    let note = sqlx::query(NOTE).bind(found).bind(destination.to_owned());
    let noted = note.execute(&mut *tx).await;
    noted.map_err(|e| failed(CONTEXT, e))?;
    commit(tx).await
}
