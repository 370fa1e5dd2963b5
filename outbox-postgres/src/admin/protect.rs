//! Creates and drops the triggers that guard unsent messages (`12_unsent.sql` of the schema).

use std::time::Duration;

use outbox_core::StoreError;
use sqlx::{AssertSqlSafe, Row};

use crate::connect::lock_wait::{LockWait, is_lock_timeout};
use crate::error::OrStoreError;
use crate::schema::admin_db::AdminDb;
use crate::sql::PROTECT;

const CONTEXT: &str = "change the protection of unsent messages";

/// How long the tables' locks are retried.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(30);

/// Returns whether it changed anything.
pub(crate) async fn set(db: &AdminDb<'_>, wanted: bool) -> Result<bool, StoreError> {
    let mut wait = LockWait::new(LOCK_WAIT_MAX);
    loop {
        let mut tx = db.begin().await?;
        let timeout = sqlx::raw_sql(AssertSqlSafe(wait.statement()));
        timeout.execute(&mut *tx).await.or_store(CONTEXT)?;
        match db.query(PROTECT).bind(wanted).fetch_one(&mut *tx).await {
            Err(error) if is_lock_timeout(&error) => tx.rollback().await.or_store(CONTEXT)?,
            row => {
                let changed = row.and_then(|row| row.try_get(0)).or_store(CONTEXT)?;
                return tx.commit().await.or_store(CONTEXT).map(|()| changed);
            }
        }
        if !wait.retry().await {
            return Err(StoreError::Refused {
                problem: format!(
                    "open transactions have held the message table for {LOCK_WAIT_MAX:?}"
                ),
                cure: "end them (`outbox doctor` shows the oldest), and run `outbox protect` again"
                    .to_owned(),
            });
        }
    }
}
