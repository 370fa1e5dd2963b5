//! What relays report about themselves.

use outbox_core::store_rules::StoredReport;
use outbox_core::{FiringAlert, RelayReport, RelayStatus, StoreError};
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use crate::error::{failed, other};
use crate::handle::{SqliteStore, commit};
use crate::schema::row::{get, now};

/// Stores the report of `instance`.
pub(crate) async fn save(
    store: &SqliteStore,
    instance: &str,
    report: &StoredReport,
) -> Result<(), StoreError> {
    const REPORT: &str = "UPDATE outbox_relay SET report = ? WHERE instance = ?";
    let report = serde_json::to_string(report).map_err(|e| other("write the report", e))?;
    let mut tx = store.write().await?;
    let update = sqlx::query(REPORT).bind(report).bind(instance.to_owned());
    update
        .execute(&mut *tx)
        .await
        .map_err(|e| failed("report", e))?;
    commit(tx).await
}

/// Removes a relay that has stopped.
pub(crate) async fn remove(store: &SqliteStore, instance: &str) -> Result<(), StoreError> {
    const REMOVE: &str = "DELETE FROM outbox_relay WHERE instance = ?";
    let mut tx = store.write().await?;
    let remove = sqlx::query(REMOVE).bind(instance.to_owned());
    remove
        .execute(&mut *tx)
        .await
        .map_err(|e| failed("leave", e))?;
    commit(tx).await
}

/// Returns every relay with its report.
pub(crate) async fn relays(
    tx: &mut SqliteConnection,
) -> Result<Vec<(RelayStatus, RelayReport)>, StoreError> {
    let relays = stored(tx).await?.into_iter();
    Ok(relays.map(|(relay, one)| (relay, one.report)).collect())
}

/// Returns the alerts that live relays report.
pub(crate) async fn alerts(tx: &mut SqliteConnection) -> Result<Vec<FiringAlert>, StoreError> {
    let relays = stored(tx).await?.into_iter();
    let alerts = relays.flat_map(|(relay, one)| one.firing(relay.silent_seconds));
    Ok(alerts.collect())
}

/// An unreadable report counts as empty.
async fn stored(tx: &mut SqliteConnection) -> Result<Vec<(RelayStatus, StoredReport)>, StoreError> {
    const RELAYS: &str = "SELECT instance, beat_at, report FROM outbox_relay ORDER BY instance";
    let rows = sqlx::query(RELAYS).fetch_all(tx).await;
    let now = now();
    let relay = |row: &SqliteRow| {
        let silent: i64 = now - get::<i64>(row, 1)?;
        let one: StoredReport = serde_json::from_str(get(row, 2)?).unwrap_or_default();
        let silent = silent.max(0) as f64 / 1_000_000.0;
        Ok((RelayStatus::new(get(row, 0)?, silent, &one.report), one))
    };
    let rows = rows.map_err(|e| failed("read the relays", e))?;
    rows.iter().map(relay).collect()
}
