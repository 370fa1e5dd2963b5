//! The alerts that have fired and are not resolved.

use async_trait::async_trait;
use outbox_core::{OpenAlert, OpenAlerts, StoreError};
use sqlx::Row;

use crate::error::OrStoreError;
use crate::handle::PostgresStore;
use crate::sql::{OPEN_ALERTS, OPEN_ALERTS_SAVE};

const READ: &str = "read the open alerts";
const SAVE: &str = "save the open alerts";

#[async_trait]
#[outbox_macros::outline]
impl OpenAlerts for PostgresStore {
    async fn read_alerts(&self) -> Result<Vec<OpenAlert>, StoreError> {
        let db = self.admin_db();
        let rows = db.fetch(db.query(OPEN_ALERTS), READ).await?;
        let rows: sqlx::Result<Vec<String>> = rows.iter().map(|row| row.try_get(0)).collect();
        let rows = rows.or_store(READ)?;
        Ok(rows
            .iter()
            .filter_map(|row| OpenAlert::decode(row))
            .collect())
    }

    async fn save_alerts(
        &self,
        fired: &[OpenAlert],
        resolved: &[OpenAlert],
    ) -> Result<(), StoreError> {
        let db = self.admin_db();
        let ids = |alerts: &[OpenAlert]| Vec::from_iter(alerts.iter().map(OpenAlert::id));
        let query = db
            .query(OPEN_ALERTS_SAVE)
            .bind(ids(resolved))
            .bind(ids(fired));
        let query = query.bind(Vec::from_iter(fired.iter().map(OpenAlert::encode)));
        db.fetch(query, SAVE).await.map(drop)
    }
}
