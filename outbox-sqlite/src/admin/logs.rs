//! Records which broker log a destination is delivered to.

use outbox_core::StoreError;
use outbox_core::store_rules::check_log;
use uuid::Uuid;

use super::request::check_name;
use crate::error::failed;
use crate::handle::{SqliteStore, commit};
use crate::read::report::relays;
use crate::schema::row::get;

/// Compares `log` with the broker log that `destination` was delivered to. Records it if none is
/// recorded, or the broker's address has changed.
pub(crate) async fn note_log(
    store: &SqliteStore,
    destination: &str,
    log: Uuid,
) -> Result<(), StoreError> {
    const NOTED: &str = "SELECT d.log, d.log_address IS json_extract(d.config, '$.broker'), l.owner \
         FROM outbox_destination d JOIN outbox_lease l ON l.destination = d.name WHERE d.name = ?";
    const NOTE: &str = "UPDATE outbox_destination \
         SET log = ?, log_address = json_extract(config, '$.broker') WHERE name = ?";
    const CONTEXT: &str = "record the broker log's identity";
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
