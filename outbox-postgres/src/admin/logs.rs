//! Records which bundled log a destination delivers to, because the same address names a different
//! log on each machine.

use outbox_core::StoreError;
use outbox_core::store_rules::check_log;
use sqlx::Row;
use uuid::Uuid;

use super::request::require_destination;
use crate::error::OrStoreError;
use crate::schema::admin_db::AdminDb;
use crate::sql::{ADMIN_LOG, ADMIN_LOG_NOTE};

const CONTEXT: &str = "record the broker log's identity";

/// Compares `log` with the recorded one. Records it if there is none, or if the address has
/// changed.
pub(crate) async fn note(db: &AdminDb<'_>, destination: &str, log: Uuid) -> Result<(), StoreError> {
    let mut tx = db.begin().await?;
    require_destination(db, &mut tx, destination).await?;
    // If another relay records its log first, the next iteration compares with that one.
    loop {
        let row = db.query(ADMIN_LOG).bind(destination);
        let row = row.fetch_one(&mut *tx).await.or_store(CONTEXT)?;
        let noted: Option<Uuid> = row.try_get(0).or_store(CONTEXT)?;
        let same_address: bool = row.try_get(1).or_store(CONTEXT)?;
        let leader: Option<String> = row.try_get(2).or_store(CONTEXT)?;
        if !check_log(destination, log, noted, same_address, leader.as_deref())? {
            return Ok(());
        }
        let write = db.query(ADMIN_LOG_NOTE).bind(destination).bind(log);
        let written = write.bind(noted).execute(&mut *tx).await;
        if written.or_store(CONTEXT)?.rows_affected() == 1 {
            return tx.commit().await.or_store(CONTEXT);
        }
    }
}
