//! What relays report about themselves.

use outbox_core::{RelayReport, RelayStatus, StoreError};

use crate::error::other;
use crate::pool::Db;
use crate::sql::sql;

pub(crate) async fn leave(
    db: &mut Db,
    instance: &str,
    report: &RelayReport,
) -> Result<(), StoreError> {
    let report = serde_json::to_string(report).map_err(|e| other("write the report", e))?;
    let update = sql!(
        "update outbox_relay set report = {report} where instance = {instance}",
        report,
        instance
    );
    db.run(update).await.map(drop)
}

/// Removes a relay that has stopped.
pub(crate) async fn gone(db: &mut Db, instance: &str) -> Result<(), StoreError> {
    db.run(sql!(
        "delete from outbox_relay where instance = {instance}",
        instance
    ))
    .await
    .map(drop)
}

/// Returns every relay with its report. An unreadable report counts as empty.
pub(crate) async fn relays(db: &mut Db) -> Result<Vec<(RelayStatus, RelayReport)>, StoreError> {
    let query = sql!(
        "select instance, timestampdiff(microsecond, beat_at, utc_timestamp(6)) / 1e6, \
                coalesce(report, '') \
           from outbox_relay order by instance"
    );
    let rows: Vec<(String, f64, String)> = db.all(query).await?;
    let relays = rows.into_iter().map(|(instance, silent, report)| {
        let report = serde_json::from_str(&report).unwrap_or_default();
        (RelayStatus::new(instance, silent.max(0.0), &report), report)
    });
    Ok(relays.collect())
}
