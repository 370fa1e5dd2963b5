//! Measures the disk use of the messages, one slice for each partition.

use std::time::Duration;

use outbox_core::store_rules::RetentionHold;
use outbox_core::{DiskSlice, DiskUse, StoreError};
use sqlx::Row;

use crate::error::OrStoreError;
use crate::schema::admin_db::AdminDb;
use crate::sql::{DISK_FIXED, DISK_HOLDS, DISK_SLICES};

const CONTEXT: &str = "measure the disk use";

pub(crate) async fn measure(db: &AdminDb<'_>) -> Result<DiskUse, StoreError> {
    let mut tx = db.begin().await?;
    let read = async {
        let mut disk = DiskUse::default();
        for row in db.query(DISK_SLICES).fetch_all(&mut *tx).await? {
            let bytes = row.try_get::<Option<i64>, _>(0)?.unwrap_or(0);
            let slice = DiskSlice::new(bytes.unsigned_abs(), row.try_get(1)?, row.try_get(2)?);
            disk.slices.push(slice);
        }
        let row = db.query(DISK_FIXED).fetch_one(&mut *tx).await?;
        disk.fixed_bytes = row.try_get::<i64, _>(0)?.unsigned_abs();
        disk.retention_min = Duration::try_from_secs_f64(row.try_get(1)?).unwrap_or_default();
        disk.has_unrouted = row.try_get(2)?;
        for row in db.query(DISK_HOLDS).fetch_all(&mut *tx).await? {
            let hold = RetentionHold::new(row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
            disk.holds.push(hold);
        }
        Ok::<_, sqlx::Error>(disk)
    };
    let disk = read.await.or_store(CONTEXT)?;
    tx.commit().await.or_store(CONTEXT)?;
    Ok(disk)
}
