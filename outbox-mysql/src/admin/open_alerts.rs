//! The alerts that have fired and are not resolved.

use async_trait::async_trait;
use outbox_core::{OpenAlert, OpenAlerts, StoreError};

use crate::handle::MySqlStore;
use crate::sql::row::get;
use crate::sql::{Sql, sql};

const READ: &str = "read the open alerts";
const SAVE: &str = "save the open alerts";

#[async_trait]
#[outbox_macros::outline]
impl OpenAlerts for MySqlStore {
    async fn read_alerts(&self) -> Result<Vec<OpenAlert>, StoreError> {
        let query = sql!("select alert from outbox_open_alert limit 10000");
        let mut db = self.db(READ).await?;
        let rows = db.map(query, |row| get::<String>(row, 0)).await?;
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
        let put = fired.iter().map(|alert| {
            sql!(
                "replace into outbox_open_alert (id, alert) values ({id}, {json})",
                id = alert.id(),
                json = alert.encode()
            )
        });
        let delete = resolved.iter().map(|alert| {
            sql!(
                "delete from outbox_open_alert where id = {id}",
                id = alert.id()
            )
        });
        let statements = Sql::join(put.chain(delete), "; ", "do 0");
        self.db(SAVE).await?.run(statements).await.map(drop)
    }
}
