//! What relays report about themselves.

use outbox_core::store_rules::StoredReport;
use outbox_core::{FiringAlert, RelayReport, RelayStatus, StoreError};

use crate::connect::pool::Db;
use crate::error::other;
use crate::heartbeat::{Heartbeats, LastHeartbeat};
use crate::sql::row::get;
use crate::sql::sql;

pub(crate) async fn save(
    heartbeats: &Heartbeats,
    instance: &str,
    report: &StoredReport,
) -> Result<(), StoreError> {
    let report = serde_json::to_string(report).map_err(|e| other("write the report", e))?;
    let update = sql!(
        "update outbox_relay set report = {report} where instance = {instance}",
        report,
        instance
    );
    heartbeats.run(update).await
}

/// Returns every relay with its report.
pub(crate) async fn relays(db: &mut Db) -> Result<Vec<(RelayStatus, RelayReport)>, StoreError> {
    let relays = stored(db).await?.into_iter();
    Ok(relays.map(|(relay, one)| (relay, one.report)).collect())
}

/// Returns the alerts that live relays report.
pub(crate) async fn alerts(db: &mut Db) -> Result<Vec<FiringAlert>, StoreError> {
    let relays = stored(db).await?.into_iter();
    let alerts = relays.flat_map(|(relay, one)| one.firing(relay.silent_seconds));
    Ok(alerts.collect())
}

/// An unreadable report counts as empty.
async fn stored(db: &mut Db) -> Result<Vec<(RelayStatus, StoredReport)>, StoreError> {
    db.map(LastHeartbeat::query("coalesce(y.report, '')"), |row| {
        let (relay, json) = (
            LastHeartbeat::from_row(row)?,
            get::<String>(row, LastHeartbeat::EXTRA)?,
        );
        let one: StoredReport = serde_json::from_str(&json).unwrap_or_default();
        let silent = relay.silence().as_secs_f64();
        Ok((RelayStatus::new(relay.instance, silent, &one.report), one))
    })
    .await
}
