//! A pool for drivers whose transactions cannot outlive a borrowed connection.

use std::future::Future;
use std::sync::Mutex;

use crate::handler::lock;
use crate::{Database, Driver, DriverError, Reply};

/// A connection that begins and ends its own transactions. Dropping it must close it.
pub trait Transactional: Driver + 'static {
    /// Begins a transaction.
    fn begin_transaction(&mut self) -> Reply<'_, ()> {
        self.execute("begin")
    }

    /// Commits it, or rolls it back.
    fn end_transaction(&mut self, commit: bool) -> Reply<'_, ()> {
        self.execute(if commit { "commit" } else { "rollback" })
    }
}

/// The [`Database`] for Diesel and tokio-postgres. A handler gets the connection itself, inside a
/// transaction. It opens a connection whenever none is idle, so a consumer has about one for each
/// worker.
pub struct Connections<C> {
    connect: Box<dyn Fn() -> Reply<'static, C> + Send + Sync>,
    idle: Mutex<Vec<C>>,
}

impl<C> std::fmt::Debug for Connections<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connections").finish_non_exhaustive()
    }
}

impl<C: Transactional> Connections<C> {
    /// `connect` opens a connection.
    pub fn new<F, Fut, E>(connect: F) -> Self
    where
        F: Fn() -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<C, E>> + Send + 'static,
        E: Into<DriverError>,
    {
        Self {
            connect: Box::new(move || {
                let connecting = connect();
                Box::pin(async move { connecting.await.map_err(Into::into) })
            }),
            idle: Mutex::default(),
        }
    }

    fn take(&self) -> Option<C> {
        lock(&self.idle).pop()
    }

    fn end(&self, mut connection: C, commit: bool) -> Reply<'_, ()> {
        Box::pin(async move {
            connection.end_transaction(commit).await?;
            lock(&self.idle).push(connection);
            Ok(())
        })
    }
}

impl<C: Transactional> Database for Connections<C> {
    type Transaction = C;

    fn begin(&self) -> Reply<'_, C> {
        Box::pin(async move {
            // The server may have closed an idle connection.
            while let Some(mut idle) = self.take() {
                if idle.begin_transaction().await.is_ok() {
                    return Ok(idle);
                }
            }
            let mut connection = (self.connect)().await?;
            connection.begin_transaction().await?;
            Ok(connection)
        })
    }

    fn commit(&self, connection: C) -> Reply<'_, ()> {
        self.end(connection, true)
    }

    fn rollback(&self, connection: C) -> Reply<'_, ()> {
        self.end(connection, false)
    }
}
