//! A borrowed connection, and the ways to run statements on it.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use outbox_core::StoreError;
use sqlx::mysql::MySqlRow;
use sqlx::{Either, Executor};
use tokio::sync::OwnedSemaphorePermit;

use super::setup::SessionInfo;
use super::{Pool, PooledConnection};
use crate::connect::server::Variables;
use crate::error::{failed, is_denied, is_outage, other, outage, unwritable};
use crate::limits::{PACKET_BYTES, WATCH_INTERVAL};
use crate::sql::row::Columns;
use crate::sql::{Sql, sql};

/// It is sent alone, so that a proxy can track it.
const READ_UNCOMMITTED: Sql = Sql::fixed("set transaction isolation level read uncommitted");

/// A connection from the [`Pool`]. Dropping it rolls its transaction back.
///
/// A statement that fails, or whose future is dropped, closes the connection. The server then rolls
/// back whatever was open.
pub(crate) struct Db {
    pool: Arc<Pool>,
    open: Option<PooledConnection>,
    slot: Option<OwnedSemaphorePermit>,
    found: Arc<SessionInfo>,
    in_transaction: bool,
    is_private: bool,
    outlives_errors: bool,
    context: &'static str,
}

/// Retires the pool's connections unless it is passed to `mem::forget`. If one connection had to be
/// abandoned, the others are probably dead too.
struct RetireOnDrop<'a>(&'a Pool);

impl Drop for RetireOnDrop<'_> {
    fn drop(&mut self) {
        self.0.retire_all();
    }
}

impl Db {
    pub(super) fn new(
        pool: Arc<Pool>,
        open: PooledConnection,
        slot: Option<OwnedSemaphorePermit>,
        context: &'static str,
    ) -> Self {
        Self {
            pool,
            found: open.found.clone(),
            open: Some(open),
            slot,
            in_transaction: false,
            is_private: false,
            outlives_errors: false,
            context,
        }
    }

    /// Returns the session's id in the server's process list.
    pub(crate) fn id(&self) -> u64 {
        self.found.id
    }

    /// Returns the server that the connection reached.
    pub(crate) fn server(&self) -> &str {
        &self.found.server
    }

    /// Returns the server's variables, as they were when the connection opened.
    pub(crate) fn variables(&self) -> &Variables {
        &self.found.variables
    }

    /// Reads the server's variables again.
    pub(crate) async fn read_variables(&mut self) -> Result<Variables, StoreError> {
        let mut variables = Variables::of(self.all(Variables::QUERY).await?);
        variables.is_replica = self.variables().is_replica;
        Ok(variables)
    }

    /// Replaces the pool's connections if the server's settings have changed since this one opened.
    pub(crate) fn check_settings(&self, settings: &str) -> Result<(), StoreError> {
        if settings == self.found.settings {
            return Ok(());
        }
        self.pool.retire_all();
        Err(outage(
            "the server's read-only, flush or binary log settings have changed",
        ))
    }

    pub(crate) fn check_writable(&self) -> Result<(), StoreError> {
        let Some(problem) = self.variables().unwritable() else {
            return Ok(());
        };
        // The address may lead to the primary by now.
        self.pool.retire_all();
        Err(unwritable(problem))
    }

    /// Keeps the connection from returning to the pool, because its session gets state.
    pub(crate) fn private(mut self) -> Self {
        self.is_private = true;
        self
    }

    /// Like [`Db::private`], and keeps the session when the server rejects a statement.
    pub(crate) fn outliving_errors(mut self) -> Self {
        self.outlives_errors = true;
        self.private()
    }

    /// Returns whether the connection is open, and was not retired.
    pub(crate) fn is_current(&self) -> bool {
        let generation = self.pool.state().generation;
        self.open
            .as_ref()
            .is_some_and(|open| open.generation == generation)
    }

    pub(crate) fn age(&self) -> Duration {
        self.open
            .as_ref()
            .map_or(Duration::ZERO, |open| open.since.elapsed())
    }

    /// Runs statements, and passes each row to `on_row` with the number of its result, from 0.
    /// Returns the rows affected. `Break` abandons the rest, and closes the connection.
    pub(crate) async fn stream(
        &mut self,
        sql: Sql,
        mut on_row: impl FnMut(usize, MySqlRow) -> ControlFlow<()> + Send,
    ) -> sqlx::Result<u64> {
        let mut open = self.open.take().ok_or(sqlx::Error::PoolClosed)?;
        let (retire, bytes) = (RetireOnDrop(&self.pool), sql.len());
        let work = async {
            let (mut result, mut affected) = (0, 0);
            let mut items = open.connection.fetch_many(sql.into_query());
            while let Some(item) = items.try_next().await? {
                match item {
                    Either::Left(done) => {
                        result += 1;
                        affected += done.rows_affected();
                    }
                    Either::Right(row) => {
                        if on_row(result, row).is_break() {
                            return Ok(None);
                        }
                    }
                }
            }
            Ok(Some(affected))
        };
        let done: sqlx::Result<Option<u64>> = tokio::select! {
            biased;
            done = work => done,
            why = self.pool.watch(self.found.id, &self.found.server, bytes) => Err(std::io::Error::other(why).into()),
        };
        match done.as_ref().is_err_and(is_outage) {
            true => drop(retire),
            false => std::mem::forget(retire),
        }
        match &done {
            Ok(Some(_)) => self.open = Some(open),
            Err(sqlx::Error::Database(_)) if self.outlives_errors => self.open = Some(open),
            // The caller may continue without that privilege. Statements before the denied one may
            // have left state in the session.
            Err(error) if is_denied(error) => (self.open, self.is_private) = (Some(open), true),
            // MariaDB logs a warning for each connection that is only dropped.
            Err(error @ sqlx::Error::Database(_)) if !is_outage(error) => open.close().await,
            _ => {}
        }
        done.map(Option::unwrap_or_default)
    }

    /// Returns the rows of all results, with the server's own error.
    pub(crate) async fn try_fetch(&mut self, sql: Sql) -> sqlx::Result<Vec<MySqlRow>> {
        let mut rows = Vec::new();
        let collect = |_, row| {
            rows.push(row);
            ControlFlow::Continue(())
        };
        self.stream(sql, collect).await?;
        Ok(rows)
    }

    /// [`Db::stream`] with a callback that can fail.
    pub(crate) async fn each(
        &mut self,
        sql: Sql,
        mut on_row: impl FnMut(usize, &MySqlRow) -> Result<ControlFlow<()>, StoreError> + Send,
    ) -> Result<u64, StoreError> {
        let mut problem = None;
        let checked = |result, row: MySqlRow| {
            on_row(result, &row).unwrap_or_else(|error| {
                problem = Some(error);
                ControlFlow::Break(())
            })
        };
        let done = self.stream(sql, checked).await;
        problem.map_or_else(|| done.map_err(|e| failed(self.context, e)), Err)
    }

    /// Returns the rows, each converted by `read`.
    pub(crate) async fn map<T: Send>(
        &mut self,
        sql: Sql,
        mut read: impl FnMut(&MySqlRow) -> Result<T, StoreError> + Send,
    ) -> Result<Vec<T>, StoreError> {
        let mut all = Vec::new();
        self.each(sql, |_, row| {
            all.push(read(row)?);
            Ok(ControlFlow::Continue(()))
        })
        .await?;
        Ok(all)
    }

    pub(crate) async fn all<T: Columns>(&mut self, sql: Sql) -> Result<Vec<T>, StoreError> {
        self.map(sql, T::read).await
    }

    pub(crate) async fn optional<T: Columns>(&mut self, sql: Sql) -> Result<Option<T>, StoreError> {
        Ok(self.all(sql).await?.into_iter().next())
    }

    pub(crate) async fn one<T: Columns>(&mut self, sql: Sql) -> Result<T, StoreError> {
        let found = self.optional(sql).await?;
        found.ok_or_else(|| other(self.context, "a query returned no row"))
    }

    /// Returns the rows that the statements matched.
    pub(crate) async fn run(&mut self, sql: Sql) -> Result<u64, StoreError> {
        self.each(sql, |_, _| Ok(ControlFlow::Continue(()))).await
    }

    /// Runs statements in as few packets as their size allows.
    pub(crate) async fn try_run_all(&mut self, statements: Vec<Sql>) -> sqlx::Result<()> {
        let (mut start, mut bytes) = (0, 0);
        for (at, statement) in statements.iter().enumerate() {
            bytes += statement.len();
            if bytes >= PACKET_BYTES || at + 1 == statements.len() {
                self.try_fetch(Sql::join(&statements[start..=at], "; ", ""))
                    .await?;
                (start, bytes) = (at + 1, 0);
            }
        }
        Ok(())
    }

    pub(crate) async fn run_all(&mut self, statements: Vec<Sql>) -> Result<(), StoreError> {
        let done = self.try_run_all(statements).await;
        done.map_err(|error| failed(self.context, error))
    }

    /// Starts a transaction at READ COMMITTED.
    pub(crate) async fn begin(&mut self) -> Result<(), StoreError> {
        self.in_transaction = true;
        self.run(sql!("start transaction")).await.map(drop)
    }

    /// Starts a transaction whose statements all see the same moment.
    pub(crate) async fn begin_snapshot(&mut self) -> Result<(), StoreError> {
        self.in_transaction = true;
        self.run(sql!("set transaction isolation level repeatable read"))
            .await?;
        let begin = sql!("start transaction with consistent snapshot");
        self.run(begin).await.map(drop)
    }

    /// Starts a transaction that also sees uncommitted rows.
    pub(crate) async fn begin_dirty(&mut self) -> Result<(), StoreError> {
        self.in_transaction = true;
        self.run(READ_UNCOMMITTED).await?;
        self.begin().await
    }

    /// Like [`Db::map`], in a transaction of its own that also sees uncommitted rows.
    pub(crate) async fn map_dirty<T: Send>(
        &mut self,
        queries: Sql,
        read: impl FnMut(&MySqlRow) -> Result<T, StoreError> + Send,
    ) -> Result<Vec<T>, StoreError> {
        self.run(READ_UNCOMMITTED).await?;
        self.map(sql!("start transaction; {queries}; commit", queries), read)
            .await
    }

    pub(crate) async fn commit(&mut self) -> Result<(), StoreError> {
        self.run(sql!("commit")).await?;
        self.in_transaction = false;
        Ok(())
    }

    /// Closes the connection, whose session has state that others must not inherit.
    pub(crate) async fn close(mut self) {
        if let Some(open) = self.open.take() {
            open.close().await;
        }
    }
}

impl Drop for Db {
    fn drop(&mut self) {
        let Some(mut open) = self.open.take().filter(|_| !self.is_private) else {
            return;
        };
        if !self.in_transaction {
            return self.pool.state().idle.push(open);
        }
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        let (pool, slot) = (self.pool.clone(), self.slot.take());
        runtime.spawn(async move {
            let rollback = open.connection.execute(sql!("rollback").into_query());
            if let Ok(Ok(_)) = tokio::time::timeout(WATCH_INTERVAL, rollback).await {
                pool.state().idle.push(open);
            }
            drop(slot);
        });
    }
}
