//! The alerts that have fired and are not resolved.

use async_trait::async_trait;
use outbox_core::{OpenAlert, OpenAlerts, StoreError};

use crate::error::failed;
use crate::handle::{SqliteStore, commit};

const READ: &str = "read the open alerts";
const SAVE: &str = "save the open alerts";

#[async_trait]
#[outbox_macros::outline]
impl OpenAlerts for SqliteStore {
    async fn read_alerts(&self) -> Result<Vec<OpenAlert>, StoreError> {
        let query = sqlx::query_scalar("SELECT alert FROM outbox_open_alert LIMIT 10000");
        let rows = query.fetch_all(self.readers()).await;
        let rows: Vec<String> = rows.map_err(|e| failed(READ, e))?;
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
        const PUT: &str = "INSERT OR REPLACE INTO outbox_open_alert (id, alert) VALUES (?, ?)";
        const DELETE: &str = "DELETE FROM outbox_open_alert WHERE id = ?";
        let mut tx = self.write().await?;
        for alert in fired {
            let query = sqlx::query(PUT).bind(alert.id()).bind(alert.encode());
            query.execute(&mut *tx).await.map_err(|e| failed(SAVE, e))?;
        }
        for alert in resolved {
            let query = sqlx::query(DELETE).bind(alert.id());
            query.execute(&mut *tx).await.map_err(|e| failed(SAVE, e))?;
        }
        commit(tx).await
    }
}
