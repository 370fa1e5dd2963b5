//! Opens connections with the pragmas that the guarantees depend on.

pub(crate) mod file_id;
pub(crate) mod library;
pub(crate) mod secure_delete;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use outbox_core::StoreError;
use sqlx::sqlite::{
    SqliteConnectOptions, SqliteJournalMode, SqlitePool, SqlitePoolOptions, SqliteSynchronous,
};
use sqlx::{ConnectOptions, Connection, SqliteConnection};

use crate::error::{MIGRATE, failed, is_busy};
use crate::limits;

/// A pool on the file at `path`, created if missing, for a service's own transactions.
///
/// What matters: `journal_mode = WAL` (readers and the writer do not wait for each other),
/// `synchronous = FULL` (a commit that returned survives power loss), foreign keys, and a
/// busy timeout. Begin with `pool.begin_with("BEGIN IMMEDIATE")`.
///
/// ```no_run
/// # async fn f() -> Result<(), Box<dyn std::error::Error>> {
/// let pool = outbox_sqlite::pool("./orders.db").await?;
/// let mut tx = pool.begin_with("BEGIN IMMEDIATE").await?;
/// let message = outbox_core::Message::json("orders.placed", "…")?;
/// outbox_sqlite::Outbox::default().enqueue(&mut tx, message).await?;
/// tx.commit().await?;
/// # Ok(()) }
/// ```
///
/// # Errors
/// [`StoreError::Refused`] when the folder does not exist; [`StoreError::Outage`] when the file
/// cannot be opened.
pub async fn pool(path: impl AsRef<Path>) -> Result<SqlitePool, StoreError> {
    let path = path.as_ref();
    check_directory(path)?;
    open_pool(options(path).create_if_missing(true), limits::POOL_MAX).await
}

/// A pool on a file that exists, for tools. Opening it creates nothing and keeps the journal mode,
/// and the file may be read-only.
///
/// # Errors
/// [`StoreError::Outage`] when the file is missing or cannot be opened.
pub async fn existing_pool(path: impl AsRef<Path>) -> Result<SqlitePool, StoreError> {
    open_pool(existing_options(path.as_ref()), limits::POOL_MAX).await
}

/// Returns whether this process cannot write the file, or cannot create its write-ahead log.
/// Opening the file to find out would drop this process's locks on it.
pub(crate) fn is_read_only(path: &Path) -> bool {
    let directory = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    let can_create = || is_writable(directory.unwrap_or(Path::new(".")));
    path.exists() && !(is_writable(path) && (wal_path(path).exists() || can_create()))
}

#[cfg(unix)]
fn is_writable(path: &Path) -> bool {
    rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok()
}

#[cfg(not(unix))]
fn is_writable(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|metadata| !metadata.permissions().readonly())
}

pub(crate) fn wal_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push("-wal");
    name.into()
}

/// The options of [`existing_pool`]. SQLite needs a write-ahead log even to read, unless the file
/// is immutable. A file without one is open nowhere, so it is immutable for a short read.
pub(crate) fn existing_options(path: &Path) -> SqliteConnectOptions {
    let is_read_only = is_read_only(path);
    let options = common_options(path).read_only(is_read_only);
    options.immutable(is_read_only && !wal_path(path).exists())
}

/// The options of writers and relays.
pub(crate) fn options(path: &Path) -> SqliteConnectOptions {
    common_options(path).journal_mode(SqliteJournalMode::Wal)
}

fn common_options(path: &Path) -> SqliteConnectOptions {
    SqliteConnectOptions::new()
        .filename(path)
        .synchronous(SqliteSynchronous::Full)
        .foreign_keys(true)
        .busy_timeout(limits::BUSY_TIMEOUT)
        .pragma("journal_size_limit", limits::WAL_BYTES_MAX.to_string())
        .row_buffer_size(limits::ROW_BUFFER)
}

/// A file is locked for a moment while it becomes a WAL file and while the last connection of
/// another process closes it; SQLite does not wait for either, whatever its timeout.
const OPEN_ATTEMPTS: u32 = 100;
const OPEN_PAUSE: Duration = Duration::from_millis(20);

/// Opens a pool of at most `max` connections. A connection is replaced only if SQLite rolls its
/// transaction back by itself, or if the file is replaced.
pub(crate) async fn open_pool(
    options: SqliteConnectOptions,
    max: u32,
) -> Result<SqlitePool, StoreError> {
    let file = Arc::new(OpenFile::new(options.get_filename()));
    let watched = file.clone();
    let pool = SqlitePoolOptions::new()
        .max_connections(max)
        .idle_timeout(None)
        .max_lifetime(None)
        // A connection to a local file cannot drop between two statements.
        .test_before_acquire(false)
        // If SQLite rolls a transaction back by itself (full disk, I/O error), sqlx still counts it
        // as open, and never begins another on that connection.
        .before_acquire(move |connection, opened| {
            let free = !connection.is_in_transaction() && watched.is_current(opened.age);
            Box::pin(async move { Ok(free) })
        })
        .acquire_timeout(limits::BUSY_TIMEOUT + Duration::from_secs(5));
    let opened = retry_open(|| pool.clone().connect_with(options.clone())).await;
    file.note_creation();
    opened
}

/// How long a visit waits for a writer before it skips its record.
const VISIT_TIMEOUT: Duration = Duration::from_millis(100);

/// Opens the connection of a visit. It creates nothing and keeps the journal mode. Its commits are
/// not flushed, so it holds the write lock only for a moment.
pub(crate) async fn visiting(path: &Path) -> Result<SqliteConnection, StoreError> {
    let refused = |problem: &str, cure: String| {
        let problem = format!("{} {problem}", path.display());
        Err(StoreError::Refused { problem, cure })
    };
    if !path.is_file() {
        let cure = format!("correct the path, or {MIGRATE} to create the file");
        return refused("does not exist, or is not a file", cure);
    }
    if is_read_only(path) {
        let cure = "give this user write permission on the file and its directory";
        return refused("cannot be written", cure.to_owned());
    }
    let options = common_options(path)
        .synchronous(SqliteSynchronous::Normal)
        .busy_timeout(VISIT_TIMEOUT);
    retry_open(|| options.connect()).await
}

async fn retry_open<T, F>(open: impl Fn() -> F) -> Result<T, StoreError>
where
    F: Future<Output = sqlx::Result<T>>,
{
    let mut attempts = 1..OPEN_ATTEMPTS;
    loop {
        match open().await {
            Err(e) if is_busy(&e) && attempts.next().is_some() => {}
            opened => return opened.map_err(|e| failed("open the file", e)),
        }
        tokio::time::sleep(OPEN_PAUSE).await;
    }
}

/// The file at a pool's path. A connection keeps the file that it opened, so after a replacement it
/// would commit to a file that no relay reads.
struct OpenFile {
    path: PathBuf,
    /// A connection to an immutable file never sees a change.
    is_read_only: bool,
    /// The file's identity, and when it was first seen.
    seen: Mutex<(Option<String>, Instant)>,
}

impl OpenFile {
    fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            is_read_only: is_read_only(path),
            seen: Mutex::new((file_id::of_file(path).ok(), Instant::now())),
        }
    }

    fn note_creation(&self) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.0 = seen.0.take().or_else(|| file_id::of_file(&self.path).ok());
    }

    /// Returns whether a connection of this `age` may be used again.
    fn is_current(&self, age: Duration) -> bool {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let opened = seen.0.as_deref();
        if let Some(found) = opened.and_then(|opened| file_id::replaced(&self.path, opened)) {
            *seen = (Some(found), Instant::now());
        }
        !self.is_read_only && age <= seen.1.elapsed()
    }
}

/// Reports a missing directory with a hint, instead of SQLite's "unable to open database file".
pub(crate) fn check_directory(path: &Path) -> Result<(), StoreError> {
    let directory = match path.parent() {
        Some(directory) if !directory.as_os_str().is_empty() => directory,
        _ => return Ok(()),
    };
    if directory.is_dir() {
        return Ok(());
    }
    Err(StoreError::Refused {
        problem: format!(
            "directory {} does not exist (needed for {})",
            directory.display(),
            path.display()
        ),
        cure: format!("mkdir -p {}", directory.display()),
    })
}
