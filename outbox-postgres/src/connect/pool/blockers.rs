//! Asks for blocking sessions while every connection of the pool may be waiting for them.

use std::time::Duration;

use outbox_core::Blocker;
use sqlx::{Connection, Executor};

use super::Pool;
use crate::connect::blockers;
use crate::connect::server_settings::BEGIN;

const TIMEOUT: Duration = Duration::from_secs(3);

impl Pool {
    /// Uses the slot of the pool's check. The caller's own call reports an unavailable server.
    pub(crate) async fn blockers(&self, schema: &str) -> Vec<Blocker> {
        let _slot = self.0.checking.lock().await;
        // A connection that hangs must not keep that check from noticing a failover.
        let found = tokio::time::timeout(TIMEOUT, self.ask_blockers(schema)).await;
        found.ok().flatten().unwrap_or_default()
    }

    async fn ask_blockers(&self, schema: &str) -> Option<Vec<Blocker>> {
        let (mut connection, _) = self.connector().connect().await.ok()?;
        connection.execute(BEGIN).await.ok()?;
        let found = blockers::read(&mut connection, schema).await;
        // A pooler discards a server connection that is left in a transaction.
        connection.execute("rollback").await.ok();
        connection.close().await.ok();
        found.ok()
    }
}
