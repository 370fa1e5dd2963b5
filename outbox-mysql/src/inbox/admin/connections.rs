//! Runs an operator's statements on a consumer's pool or a store's.

use async_trait::async_trait;
use outbox_core::{InboxAdminError, StoreError};
use sqlx::Executor;
use sqlx::mysql::{MySqlPool, MySqlRow};

use crate::error::{DEADLOCK, is_denied, is_missing, is_outage, number};
use crate::handle::MySqlStore;
use crate::sql::Sql;

/// Attempts at a statement that deadlocks. They need no pause: each waits for the winner's locks.
const ATTEMPTS: u32 = 5;

/// Runs statements outside a transaction.
#[async_trait]
pub trait Connections: Clone + Send + Sync {
    async fn attempt(&self, sql: Sql) -> Result<Vec<MySqlRow>, InboxAdminError>;

    /// Only a store has a connection to spare for this.
    async fn blockers(&self) -> Vec<outbox_core::Blocker> {
        Vec::new()
    }

    /// Runs `sql` again if the server rolls it back to end a deadlock, so it must be idempotent.
    /// Consumers lock a queued row by its position, and operators by its message's id.
    async fn rows(&self, sql: Sql) -> Result<Vec<MySqlRow>, InboxAdminError> {
        for _ in 1..ATTEMPTS {
            match self.attempt(sql.clone()).await {
                Err(InboxAdminError::Outage(cause))
                    if cause.downcast_ref().and_then(number) == Some(DEADLOCK) => {}
                result => return result,
            }
        }
        self.attempt(sql).await
    }
}

#[async_trait]
impl Connections for MySqlPool {
    async fn attempt(&self, sql: Sql) -> Result<Vec<MySqlRow>, InboxAdminError> {
        self.fetch_all(sql.into_query()).await.map_err(classify)
    }
}

#[async_trait]
impl Connections for MySqlStore {
    async fn blockers(&self) -> Vec<outbox_core::Blocker> {
        crate::connect::blockers::read(self.pool()).await
    }

    async fn attempt(&self, sql: Sql) -> Result<Vec<MySqlRow>, InboxAdminError> {
        let mut db = self
            .db("use the inbox")
            .await
            .map_err(|error| match error {
                StoreError::Outage(cause) => InboxAdminError::Outage(cause),
                error => InboxAdminError::Other(error.into()),
            })?;
        db.try_fetch(sql).await.map_err(classify)
    }
}

fn classify(error: sqlx::Error) -> InboxAdminError {
    if is_outage(&error) {
        InboxAdminError::Outage(error.into())
    } else if is_missing(&error) {
        InboxAdminError::Missing(error.into())
    } else if is_denied(&error) {
        InboxAdminError::Denied(error.into())
    } else {
        InboxAdminError::Other(error.into())
    }
}
