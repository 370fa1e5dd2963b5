//! Checks for destinations that no relay serves. Their messages wait, and retention cannot delete
//! them.

use outbox_core::{Finding, Severity, StoreError};
use sqlx::PgConnection;

use super::{bad, count, duration, ok};
use crate::admin::operate::served;
use crate::schema::admin_db::AdminDb;

/// Relays hand a destination over within seconds.
const IDLE_SECONDS_MAX: f64 = 60.0;

/// A longer pause is reported, because pauses are meant to be temporary.
const PAUSE_SECONDS_MAX: f64 = 86_400.0;

pub(super) async fn destinations(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Finding, StoreError> {
    let check = "destinations";
    let all = served(db, tx).await?;
    let idle = |seconds_max: f64, paused: bool| {
        let wanted = all.iter().filter(move |d| d.paused == paused);
        let idle = wanted.filter_map(|d| Some((d, d.idle_seconds?)));
        idle.filter(|(_, seconds)| *seconds > seconds_max)
            .max_by(|a, b| a.1.total_cmp(&b.1))
    };
    if let Some((one, seconds)) = idle(IDLE_SECONDS_MAX, false) {
        let name = &one.name;
        return Ok(bad(
            Severity::Warning,
            check,
            format!(
                "no relay has served destination {name:?} for {}: no running relay has it in its \
                 configuration. Its messages are waiting, and retention cannot delete them",
                duration(seconds)
            ),
            format!(
                "start a relay with {name:?} in its configuration. If it has a new name there, \
                 run `outbox destination rename {name} NEW`. If it is no longer needed, run \
                 `outbox destination remove {name}`"
            ),
        ));
    }
    if let Some((one, seconds)) = idle(PAUSE_SECONDS_MAX, true) {
        let name = &one.name;
        return Ok(bad(
            Severity::Warning,
            check,
            format!(
                "destination {name:?} has been paused for {}, and retention cannot delete its \
                 messages",
                duration(seconds)
            ),
            format!("run `outbox destination resume {name}`, or remove the destination"),
        ));
    }
    Ok(ok(
        check,
        format!(
            "{}, all served or recently paused",
            count(all.len(), "destination")
        ),
    ))
}
