//! The short connections of a visitor, which leave nothing open at the server.

use std::sync::{Mutex, MutexGuard, PoisonError};

use outbox_core::StoreError;
use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection, PgConnection};
use tokio::time::Instant;

use super::REUSE_MAX;
use crate::connect::{Connector, pooler};

/// Opens connections to one database.
#[derive(Debug)]
pub(super) struct Endpoint {
    connector: Connector,
    declares_pooler: bool,
    /// When it was last tested for a pooler, and whether it has one.
    detected: Mutex<Option<(Instant, bool)>>,
}

/// A connection that ends with [`Endpoint::close`].
pub(super) struct ShortConnection {
    pub(super) connection: PgConnection,
    pub(super) options: PgConnectOptions,
    began: Instant,
}

impl Endpoint {
    pub(super) fn new(connector: Connector, is_pooled: bool) -> Self {
        Self {
            declares_pooler: is_pooled || connector.declares_pooler(),
            connector: connector.for_short_connections(),
            detected: Mutex::default(),
        }
    }

    pub(super) async fn open(&self) -> Result<ShortConnection, StoreError> {
        let began = Instant::now();
        let (connection, options) = self.connector.connect().await?;
        Ok(ShortConnection {
            connection,
            options,
            began,
        })
    }

    /// Closes a connection that is in no transaction.
    pub(super) async fn close(&self, mut short: ShortConnection) {
        if self.has_pooler(&mut short).await {
            pooler::release(&self.connector, vec![short.connection], short.began, 1).await;
        } else {
            short.connection.close().await.ok();
        }
    }

    async fn has_pooler(&self, short: &mut ShortConnection) -> bool {
        if self.declares_pooler {
            return true;
        }
        let recent = self.detected().filter(|(at, _)| at.elapsed() < REUSE_MAX);
        if let Some((_, has_pooler)) = recent {
            return has_pooler;
        }
        let found = pooler::is_behind_pooler(&mut short.connection, &short.options).await;
        *self.detected() = found.as_ref().ok().map(|found| (Instant::now(), *found));
        found.unwrap_or(false)
    }

    fn detected(&self) -> MutexGuard<'_, Option<(Instant, bool)>> {
        self.detected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
