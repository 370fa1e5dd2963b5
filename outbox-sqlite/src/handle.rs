//! The store's struct, through which the higher layers reach its connections.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use outbox_core::StoreError;
use sqlx::sqlite::SqlitePool;
use sqlx::{Sqlite, Transaction};

use crate::connect::{existing_options, is_read_only};
use crate::error::{failed, is_busy};
use crate::limits;
use crate::schema::witness::Witness;

/// A store in one SQLite file. Cheap to clone; safe from any task.
#[derive(Clone, Debug)]
pub struct SqliteStore {
    inner: Arc<Inner>,
    /// The dashboard user whom the audit log records.
    pub(crate) actor: Option<Arc<str>>,
    /// What the audit log records of a repair: its cause and its patch.
    pub(crate) audit_detail: Option<Arc<str>>,
}

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    /// One connection: settles and operators' writes wait here, in order, instead of polling for
    /// SQLite's lock.
    writer: SqlitePool,
    readers: SqlitePool,
    /// The readers must follow a write-ahead log that another process creates or removes.
    is_read_only: bool,
    /// See [`outbox_core::Store::set_name`].
    name: std::sync::OnceLock<String>,
    witness: Witness,
}

impl SqliteStore {
    pub(crate) fn new(
        path: PathBuf,
        writer: SqlitePool,
        readers: SqlitePool,
        witness: Witness,
    ) -> Self {
        let inner = Inner {
            is_read_only: is_read_only(&path),
            path,
            writer,
            readers,
            name: std::sync::OnceLock::new(),
            witness,
        };
        Self {
            inner: Arc::new(inner),
            actor: None,
            audit_detail: None,
        }
    }

    /// Sets the name, unless the store has one.
    pub(crate) fn init_name(&self, name: &str) {
        self.inner.name.get_or_init(|| name.to_owned());
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.inner.name.get().map(String::as_str)
    }

    /// The file.
    pub fn path(&self) -> &Path {
        &self.inner.path
    }

    /// Closes every connection and waits until they are; the last one to close empties the
    /// write-ahead log. Dropping the store closes them too, some time later.
    pub async fn close(&self) {
        self.inner.readers.close().await;
        self.inner.writer.close().await;
    }

    /// Returns the record of the highest seq that a relay has read.
    pub(crate) fn witness(&self) -> &Witness {
        &self.inner.witness
    }

    /// Connections for short reads.
    pub(crate) fn readers(&self) -> &SqlitePool {
        if self.inner.is_read_only {
            let options = existing_options(self.path());
            self.inner.readers.set_connect_options(options);
        }
        &self.inner.readers
    }

    /// A read transaction: every statement in it sees the same moment.
    pub(crate) async fn read(&self) -> Result<Transaction<'static, Sqlite>, StoreError> {
        let begun = self.readers().begin().await;
        begun.map_err(|e| failed("begin a read transaction", e))
    }

    /// A write transaction on the one connection for writes.
    pub(crate) async fn write(&self) -> Result<Transaction<'static, Sqlite>, StoreError> {
        // SQLite has no queue for its lock, and soon tries only every 100 ms. That misses the
        // moments between a busy service's transactions, so this tries about every millisecond.
        let begin = format!(
            "PRAGMA busy_timeout = 3; BEGIN IMMEDIATE; PRAGMA busy_timeout = {}",
            limits::BUSY_TIMEOUT.as_millis()
        );
        let began = std::time::Instant::now();
        loop {
            let begin = sqlx::AssertSqlSafe(begin.clone());
            match self.inner.writer.begin_with(begin).await {
                Err(e) if is_busy(&e) && began.elapsed() < limits::BUSY_TIMEOUT => {}
                begun => return begun.map_err(|e| failed("begin a write transaction", e)),
            }
        }
    }
}

/// Commits what [`SqliteStore::write`] began.
pub(crate) async fn commit(tx: Transaction<'static, Sqlite>) -> Result<(), StoreError> {
    tx.commit().await.map_err(|e| failed("commit", e))
}
