//! Opens and migrates the store, and implements its ports.

mod admin;
pub(crate) mod migrate;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use outbox_core::census::Depth;
use outbox_core::store_rules::StoredReport;
use outbox_core::{
    Backlog, Beat, Board, Counting, FiringAlert, InboxAdmin, Lease, LeaseRow, Maintained,
    Maintenance, RelayReport, Session, Store, StoreError, Tally,
};
use sqlx::sqlite::{SqlitePool, SqliteRow};
use sqlx::{Row, Sqlite, SqliteConnection, Transaction};

use crate::admin::{census, disk, maintain};
use crate::connect::{check_folder, existing_options, is_read_only, library, open_pool, options};
use crate::enqueue::timers;
use crate::error::{failed, is_busy};
use crate::inbox::SqliteInbox;
use crate::limits;
use crate::read::report;
use crate::read::session::SqliteSession;
use crate::schema::identity;
use crate::schema::row::{get, now};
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
    /// See [`Store::set_name`].
    name: std::sync::OnceLock<String>,
    witness: Witness,
}

impl SqliteStore {
    /// Opens the file at `path`, creating it if it is missing. The schema is made by
    /// [`migrate`](outbox_core::Admin::migrate).
    ///
    /// # Errors
    /// [`StoreError::Refused`] when the folder does not exist or the file is something else;
    /// [`StoreError::Outage`] when it cannot be opened.
    pub async fn open(path: impl AsRef<Path>) -> Result<Self, StoreError> {
        let path = path.as_ref().to_owned();
        check_folder(&path)?;
        let writer = open_pool(options(&path).create_if_missing(true), 1).await?;
        let readers = open_pool(options(&path), limits::READERS_MAX).await?;
        let witness = Witness::open(&path)?;
        Ok(Self::new(path, writer, readers, witness))
    }

    /// Opens a store that exists, for tools and for a relay that serves many. Opening it creates
    /// and changes nothing, and the file may be read-only.
    ///
    /// # Errors
    /// As [`SqliteStore::open`], and [`StoreError::Schema`] if the file is not migrated.
    pub async fn open_existing(path: impl AsRef<Path>) -> Result<Self, StoreError> {
        let path = path.as_ref().to_owned();
        let writer = open_pool(existing_options(&path), 1).await?;
        let readers = open_pool(existing_options(&path), limits::READERS_MAX).await?;
        let witness = Witness::of(&path);
        let store = Self::new(path, writer, readers, witness);
        migrate::check_version(&mut *store.read().await?).await?;
        Ok(store)
    }

    fn new(path: PathBuf, writer: SqlitePool, readers: SqlitePool, witness: Witness) -> Self {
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

    pub(crate) fn name(&self) -> Option<&str> {
        self.inner.name.get().map(String::as_str)
    }

    /// The file.
    pub fn path(&self) -> &Path {
        &self.inner.path
    }

    /// Returns the inbox in the same file, over the store's connections.
    pub fn inbox(&self) -> SqliteInbox {
        SqliteInbox::new(self.readers().clone())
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

/// Whether `lease` is (still) held.
pub(crate) async fn holds(tx: &mut SqliteConnection, lease: &Lease) -> Result<bool, StoreError> {
    const HELD: &str =
        "SELECT 1 FROM outbox_lease WHERE destination = ? AND owner = ? AND epoch = ?";
    let held = sqlx::query(HELD)
        .bind(lease.destination.clone())
        .bind(lease.owner.clone())
        .bind(lease.epoch)
        .fetch_optional(tx)
        .await;
    held.map(|row| row.is_some())
        .map_err(|e| failed("check the lease", e))
}

/// The error for a relay that has lost `lease`.
pub(crate) fn lost(lease: &Lease) -> StoreError {
    StoreError::LeaseLost {
        destination: lease.destination.clone(),
        epoch: lease.epoch,
    }
}

/// Returns the last committed seq. A rollback also rolls the sequence back.
pub(crate) async fn last_seq(connection: &mut SqliteConnection) -> Result<i64, StoreError> {
    const LAST: &str = "SELECT coalesce(CAST(seq AS integer), 0) FROM sqlite_sequence WHERE name = 'outbox_message'";
    let row = sqlx::query(LAST).fetch_optional(connection).await;
    let row = row.map_err(|e| failed("read the last seq", e))?;
    row.map_or(Ok(0), |row| get(&row, 0))
}

#[async_trait]
#[outbox_macros::outline]
impl Store for SqliteStore {
    async fn check(&self) -> Result<(), StoreError> {
        let mut tx = self.read().await?;
        migrate::check_version(&mut tx).await?;
        let row = sqlx::query("PRAGMA journal_mode").fetch_one(&mut *tx).await;
        let mode: String = row
            .and_then(|r| r.try_get(0))
            .map_err(|e| failed("read the journal mode", e))?;
        if mode != "wal" {
            return Err(StoreError::Refused {
                problem: format!(
                    "journal_mode is {mode}: readers and writers would block each other"
                ),
                cure: "PRAGMA journal_mode = WAL, on a local file system".to_owned(),
            });
        }
        let version = library::version(&mut tx).await?;
        if !library::is_sound(&version) {
            return Err(StoreError::Refused {
                problem: format!(
                    "SQLite {version} can lose committed transactions at a checkpoint"
                ),
                cure: library::CURE.to_owned(),
            });
        }
        Ok(())
    }

    async fn beat(&self, instance: &str) -> Result<Board, StoreError> {
        const BEAT: &str = "INSERT INTO outbox_relay (instance, beat, beat_at) VALUES (?, 1, ?) \
             ON CONFLICT (instance) DO UPDATE SET beat = beat + 1, beat_at = excluded.beat_at";
        let mut tx = self.write().await?;
        let beat = sqlx::query(BEAT).bind(instance.to_owned()).bind(now());
        beat.execute(&mut *tx)
            .await
            .map_err(|e| failed("beat", e))?;
        let board = board(&mut tx).await?;
        commit(tx).await?;
        Ok(board)
    }

    async fn report(&self, instance: &str, report: &RelayReport) -> Result<(), StoreError> {
        self.report_with_alerts(instance, report, &[]).await
    }

    async fn report_with_alerts(
        &self,
        instance: &str,
        report: &RelayReport,
        alerts: &[FiringAlert],
    ) -> Result<(), StoreError> {
        let report = &StoredReport::new(report, alerts);
        report::leave(self, instance, report).await
    }

    async fn backlogs(&self) -> Result<Vec<Backlog>, StoreError> {
        let tallies = census::tallies(&mut *self.read().await?, Depth::Records).await?;
        Ok(tallies.into_iter().map(Backlog::from).collect())
    }

    async fn tallies(&self) -> Result<Vec<Tally>, StoreError> {
        census::tallies(&mut *self.read().await?, Depth::All(Counting::Bounded)).await
    }

    async fn claim(&self, seen: &LeaseRow, instance: &str) -> Result<Option<Lease>, StoreError> {
        const CLAIM: &str = "UPDATE outbox_lease SET owner = ?, epoch = epoch + 1, changed_at = ? \
             WHERE destination = ? AND epoch = ? AND owner IS ? AND NOT (SELECT d.paused \
             FROM outbox_destination d WHERE d.name = destination) RETURNING epoch";
        let mut tx = self.write().await?;
        let claimed = sqlx::query(CLAIM)
            .bind(instance.to_owned())
            .bind(now())
            .bind(seen.destination.clone())
            .bind(seen.epoch)
            .bind(seen.owner.clone())
            .fetch_optional(&mut *tx)
            .await
            .map_err(|e| failed("claim the lease", e))?;
        let Some(row) = claimed else {
            return Ok(None);
        };
        let epoch = get(&row, 0)?;
        commit(tx).await?;
        Ok(Some(Lease {
            destination: seen.destination.clone(),
            owner: instance.to_owned(),
            epoch,
        }))
    }

    async fn release(&self, lease: &Lease) -> Result<(), StoreError> {
        const RELEASE: &str = "UPDATE outbox_lease SET owner = NULL, changed_at = ? \
             WHERE destination = ? AND owner = ? AND epoch = ?";
        let mut tx = self.write().await?;
        let release = sqlx::query(RELEASE)
            .bind(now())
            .bind(lease.destination.clone())
            .bind(lease.owner.clone())
            .bind(lease.epoch);
        release
            .execute(&mut *tx)
            .await
            .map_err(|e| failed("release the lease", e))?;
        commit(tx).await
    }

    async fn leave(&self, instance: &str) -> Result<(), StoreError> {
        report::gone(self, instance).await
    }

    async fn open(&self, lease: &Lease) -> Result<Box<dyn Session>, StoreError> {
        Ok(Box::new(SqliteSession::open(self.clone(), lease).await?))
    }

    async fn maintain(&self, policy: &Maintenance) -> Result<Maintained, StoreError> {
        maintain::round(self, policy, policy).await
    }

    async fn maintain_within(
        &self,
        policy: &Maintenance,
        max_bytes: u64,
    ) -> Result<Maintained, StoreError> {
        let disk = disk::measure(self).await?;
        maintain::round(self, policy, &disk.fit(policy, max_bytes)).await
    }

    fn set_name(&self, name: &str) {
        self.inner.name.get_or_init(|| name.to_owned());
    }

    async fn fire_timers(&self) -> Result<outbox_core::FiredTimers, StoreError> {
        timers::fire(self).await
    }

    async fn close(&self) {
        Self::close(self).await;
    }

    fn admin_port(&self) -> Option<Arc<dyn outbox_core::Admin>> {
        Some(Arc::new(self.clone()))
    }

    fn inbox_port(&self) -> Option<Arc<dyn InboxAdmin>> {
        Some(Arc::new(self.inbox()))
    }
}

/// Reads all heartbeats and leases.
async fn board(tx: &mut SqliteConnection) -> Result<Board, StoreError> {
    const BEATS: &str = "SELECT instance, beat FROM outbox_relay ORDER BY instance";
    const LEASES: &str = "SELECT l.destination, l.owner, l.epoch, d.paused, d.control_version \
         FROM outbox_lease l JOIN outbox_destination d ON d.name = l.destination \
         ORDER BY l.destination";
    let beats = sqlx::query(BEATS).fetch_all(&mut *tx).await;
    let leases = sqlx::query(LEASES).fetch_all(tx).await;
    let beats = beats.map_err(|e| failed("read the heartbeats", e))?;
    let leases = leases.map_err(|e| failed("read the leases", e))?;
    let beat = |row: &SqliteRow| {
        Ok(Beat {
            instance: get(row, 0)?,
            beat: get(row, 1)?,
        })
    };
    let lease = |row: &SqliteRow| {
        Ok(LeaseRow {
            destination: get(row, 0)?,
            owner: get(row, 1)?,
            epoch: get(row, 2)?,
            paused: get(row, 3)?,
            control_version: get(row, 4)?,
        })
    };
    Ok(Board {
        instances: beats.iter().map(beat).collect::<Result<_, StoreError>>()?,
        leases: leases
            .iter()
            .map(lease)
            .collect::<Result<_, StoreError>>()?,
        now: None,
    })
}

/// The store's id, with the recorded and the actual identity of its file.
#[derive(Debug, PartialEq)]
pub(crate) struct Home {
    pub(crate) store_id: String,
    /// Identity of the file as stored.
    pub(crate) stored: String,
    /// Identity of the file as found.
    pub(crate) found: String,
}

impl Home {
    /// Reads the store's record, and examines the file.
    pub(crate) async fn read(
        store: &SqliteStore,
        tx: &mut SqliteConnection,
    ) -> Result<Self, StoreError> {
        let row = sqlx::query("SELECT store_id, file FROM outbox_store")
            .fetch_optional(tx)
            .await;
        let row = row.map_err(|e| failed("read the store's identity", e))?;
        let text = |at| row.as_ref().map_or(Ok(String::new()), |row| get(row, at));
        Ok(Self {
            store_id: text(0)?,
            stored: text(1)?,
            found: identity::of_file(store.path())?,
        })
    }

    /// Returns whether this is the file that the store has recorded.
    pub(crate) fn is_home(&self) -> bool {
        self.stored == self.found
    }

    /// Describes how the file differs from the recorded one.
    pub(crate) fn problem(&self) -> String {
        if self.stored.is_empty() {
            return "the row of table outbox_store was deleted, so this may be a copy".to_owned();
        }
        format!(
            "store {} was created in file {}, but this is a different file, {}",
            self.store_id, self.stored, self.found
        )
    }

    /// The error of a copy that would publish.
    pub(crate) fn foreign(&self, destination: &str) -> StoreError {
        StoreError::Foreign {
            destination: destination.to_owned(),
            problem: self.problem(),
        }
    }
}
