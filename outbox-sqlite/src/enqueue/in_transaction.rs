//! Checks that the caller of enqueue holds the write lock.
//!
//! sqlx does not expose `sqlite3_txn_state`, and calling it directly would need `unsafe`. So a
//! second connection to the same file tries to begin a write transaction without waiting. If that
//! succeeds, the caller does not hold the lock. If it fails, some connection does. If that is not
//! the caller's, the insert either waits for the lock or fails as busy, which enqueue maps to the
//! same error. With `BEGIN IMMEDIATE` the probe never succeeds, so it blocks no writer.

use std::collections::HashMap;
use std::time::Duration;

use outbox_core::StoreError;
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{ConnectOptions, Connection, Row, SqliteConnection};
use tokio::sync::Mutex;

use crate::error::{failed, is_busy};

/// `PRAGMA synchronous` from which on a commit that returned survives power loss.
const SYNCHRONOUS_FULL: i64 = 2;

/// The most files for which a probe's connection is kept open.
const PROBES_MAX: usize = 16;

/// The probes, by file.
#[derive(Debug, Default)]
pub(crate) struct TransactionCheck {
    probes: Mutex<HashMap<String, SqliteConnection>>,
}

impl TransactionCheck {
    /// Rejects a connection that is not in a write transaction, or whose commits are not durable.
    pub(crate) async fn check(&self, tx: &mut SqliteConnection) -> Result<(), StoreError> {
        if !tx.is_in_transaction() && !in_plain_transaction(tx).await? {
            return Err(not_in_a_transaction());
        }
        let (file, synchronous) = settings(tx).await?;
        if synchronous < SYNCHRONOUS_FULL {
            return Err(not_durable(synchronous));
        }
        // A temporary or in-memory database has no file, and no second connection.
        if !file.is_empty() && self.lock_is_free(file).await? {
            return Err(not_a_writer());
        }
        Ok(())
    }

    async fn lock_is_free(&self, file: String) -> Result<bool, StoreError> {
        let mut probes = self.probes.lock().await;
        if probes.len() >= PROBES_MAX && !probes.contains_key(&file) {
            probes.clear();
        }
        if !probes.contains_key(&file) {
            let probe = connect(&file)
                .await
                .map_err(|e| failed("open the file", e))?;
            probes.insert(file.clone(), probe);
        }
        let Some(probe) = probes.get_mut(&file) else {
            return Ok(false);
        };
        let free = try_lock(probe).await;
        if free.is_err() {
            probes.remove(&file);
        }
        free.map_err(|e| failed("check the transaction", e))
    }
}

/// Returns whether the write lock was free. The lock is released, also if the future is dropped.
async fn try_lock(probe: &mut SqliteConnection) -> Result<bool, sqlx::Error> {
    match probe.begin_with("BEGIN IMMEDIATE").await {
        Ok(held) => held.rollback().await.map(|()| true),
        Err(e) if is_busy(&e) => Ok(false),
        Err(e) => Err(e),
    }
}

async fn connect(file: &str) -> Result<SqliteConnection, sqlx::Error> {
    let options = SqliteConnectOptions::new()
        .filename(file)
        .busy_timeout(Duration::ZERO);
    options.connect().await
}

/// Whether `BEGIN` was sent as a plain statement, which sqlx does not count: then a second one
/// fails.
async fn in_plain_transaction(tx: &mut SqliteConnection) -> Result<bool, StoreError> {
    if sqlx::query("BEGIN").execute(&mut *tx).await.is_err() {
        return Ok(true);
    }
    let end = sqlx::query("ROLLBACK").execute(tx).await;
    end.map(|_| false)
        .map_err(|e| failed("check the transaction", e))
}

/// File and `synchronous` of the connection.
async fn settings(tx: &mut SqliteConnection) -> Result<(String, i64), StoreError> {
    const SETTINGS: &str = "SELECT (SELECT file FROM pragma_database_list WHERE name = 'main'), \
                            (SELECT synchronous FROM pragma_synchronous)";
    let row = sqlx::query(SETTINGS).fetch_one(tx).await;
    let row = row.map_err(|e| failed("check the transaction", e))?;
    let file: Option<String> = row
        .try_get(0)
        .map_err(|e| failed("check the transaction", e))?;
    let synchronous = row
        .try_get(1)
        .map_err(|e| failed("check the transaction", e))?;
    Ok((file.unwrap_or_default(), synchronous))
}

/// The hint for a missing or deferred transaction.
const BEGIN: &str = "begin with pool.begin_with(\"BEGIN IMMEDIATE\") and enqueue inside it";

fn not_in_a_transaction() -> StoreError {
    StoreError::Refused {
        problem:
            "enqueue was called outside of a transaction: the message would be sent even if the \
             business write failed"
                .to_owned(),
        cure: BEGIN.to_owned(),
    }
}

/// The error for a deferred transaction.
pub(crate) fn not_a_writer() -> StoreError {
    StoreError::Refused {
        problem:
            "enqueue was called in a deferred transaction (a plain BEGIN): it would fail with \
                  SQLITE_BUSY_SNAPSHOT when another writer commits after its first read"
                .to_owned(),
        cure: BEGIN.to_owned(),
    }
}

fn not_durable(synchronous: i64) -> StoreError {
    StoreError::Refused {
        problem: format!(
            "enqueue was called on a connection with synchronous = {synchronous}: a power loss \
             could roll back the transaction after its message was sent"
        ),
        cure: "connect through outbox_sqlite::pool, or set PRAGMA synchronous = FULL".to_owned(),
    }
}
