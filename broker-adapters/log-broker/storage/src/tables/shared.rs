//! What the threads and the handle of one open log share.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockReadGuard};
use std::time::Instant;

use tokio::sync::watch;
use uuid::Uuid;

use crate::base::error::{AppendError, Damage, DiskError};
use crate::base::layout::Layout;
use crate::base::storage::{File, Storage};
use crate::limits::{LARGE_APPENDS_OF_WAL_FILE, REFUSAL_TOLD, SYNC_BYTES};
use crate::log::watch::Watchers;
use crate::segment::buffers::Buffers;
use crate::tables::partition::SealedIndex;
use crate::tables::shares::Shares;
use crate::tables::{PendingCleanup, Tables};
use crate::writer::ENTRY_BYTES_MAX;

/// One open log.
pub(crate) struct Shared {
    pub storage: Arc<dyn Storage>,
    pub layout: Layout,
    pub identity: Identity,
    pub tables: RwLock<Tables>,
    pub dirty: Mutex<Dirty>,
    /// For reads.
    pub buffers: Arc<Buffers>,
    /// Counts what became visible, so that readers can wait for more.
    pub version: watch::Sender<u64>,
    /// The readers that wait for specific partitions.
    pub watchers: Arc<Watchers>,
    /// Found when it was opened: nothing is written then.
    pub damage: Option<Damage>,
    failed: OnceLock<Arc<str>>,
    /// When and why the disk last rejected a frame, unless one has succeeded since.
    refused: Mutex<Option<(Instant, AppendError)>>,
}

/// What a checkpoint says about the log itself.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Identity {
    pub log_id: Uuid,
    pub seed: u32,
    pub generation: u64,
    pub wal_file_bytes: u64,
}

impl Identity {
    /// Larger appends come one at a time.
    pub fn large_append_bytes(&self) -> usize {
        self.wal_file_bytes as usize / LARGE_APPENDS_OF_WAL_FILE
    }

    /// The number of entries that always fit in one frame.
    pub fn entries_at_once(&self) -> usize {
        self.wal_file_bytes as usize / 2 / ENTRY_BYTES_MAX
    }
}

/// What the next checkpoint has to sync.
#[derive(Default)]
pub(crate) struct Dirty {
    /// Segments by path, as a string because that compares faster. The handles that did the writes
    /// are kept, because only they are sure to see a write-back error.
    pub files: BTreeMap<OsString, Unsynced>,
    /// How many more a checkpoint has taken, and still holds open.
    pub being_synced: usize,
    pub dirs: BTreeSet<PathBuf>,
    /// The number of files opened for each user.
    pub opened: Shares,
    /// Indexes of segments that were closed.
    pub sealed: Vec<SealedIndex>,
    /// Files that nothing refers to any more.
    pub unneeded: Vec<PathBuf>,
    /// Directories that are empty when those are gone.
    pub unneeded_dirs: Vec<PathBuf>,
}

/// A file that was written to.
pub(crate) struct Unsynced {
    pub file: Arc<dyn File>,
    /// How much of it was written since it was last synced.
    pub bytes: u64,
}

impl Dirty {
    /// Records the written files, and returns how many await a sync. A known file keeps its older
    /// handle, which sees every error since then.
    pub fn note(
        &mut self,
        files: BTreeMap<OsString, Unsynced>,
        dirs: impl IntoIterator<Item = PathBuf>,
    ) -> usize {
        for (path, new) in files {
            let bytes = new.bytes;
            let noted = self.files.entry(path);
            noted.and_modify(|f| f.bytes += bytes).or_insert(new);
        }
        self.dirs.extend(dirs);
        self.files.len()
    }

    /// Takes the files with so much unsynced data that syncing all at once would monopolize the
    /// disk. The caller syncs them now.
    pub fn take_large(&mut self) -> Vec<(OsString, Arc<dyn File>)> {
        let files = self.files.iter_mut();
        let large = files.filter(|(_, noted)| noted.bytes >= SYNC_BYTES);
        let taken = large.map(|(path, noted)| {
            noted.bytes = 0;
            (path.clone(), noted.file.clone())
        });
        taken.collect()
    }

    /// How many files are open for checkpoints.
    pub fn open_files(&self) -> usize {
        self.files.len() + self.being_synced
    }

    /// All of it, for a checkpoint.
    pub fn take_to_sync(&mut self) -> Self {
        let taken = std::mem::take(self);
        self.being_synced = taken.files.len();
        taken
    }

    /// Restores the remaining work of a checkpoint that failed after syncing its files.
    pub fn put_back(&mut self, older: Self) {
        self.dirs.extend(older.dirs);
        self.sealed.extend(older.sealed);
        self.unneeded.extend(older.unneeded);
        self.unneeded_dirs.extend(older.unneeded_dirs);
    }

    /// Notes what an applied frame left to do.
    pub fn note_cleanup(&mut self, pending_cleanup: PendingCleanup) {
        self.sealed.extend(pending_cleanup.sealed);
        self.unneeded.extend(pending_cleanup.unneeded);
        self.unneeded_dirs.extend(pending_cleanup.unneeded_dirs);
    }
}

impl Shared {
    pub fn new(
        storage: Arc<dyn Storage>,
        layout: Layout,
        identity: Identity,
        tables: Tables,
        damage: Option<Damage>,
    ) -> Self {
        Self {
            storage,
            layout,
            identity,
            tables: RwLock::new(tables),
            dirty: Mutex::default(),
            buffers: Arc::default(),
            version: watch::Sender::new(0),
            watchers: Arc::default(),
            damage,
            failed: OnceLock::new(),
            refused: Mutex::default(),
        }
    }

    /// The tables, to read. Readers hold them for microseconds only, never while they touch a
    /// file; only the writer thread, the only one that changes them, may.
    pub fn tables(&self) -> RwLockReadGuard<'_, Tables> {
        self.tables.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the tables.
    pub fn update(&self, change: impl FnOnce(&mut Tables) -> PendingCleanup) -> PendingCleanup {
        change(&mut self.tables.write().unwrap_or_else(PoisonError::into_inner))
    }

    pub fn dirty(&self) -> MutexGuard<'_, Dirty> {
        self.dirty.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops the log permanently, because after this error it is unknown what is durable.
    pub fn fail(&self, error: &DiskError) -> AppendError {
        let text = self.failed.get_or_init(|| {
            tracing::error!(
                %error,
                "the log stopped after a disk error: it cannot determine which writes are durable"
            );
            error.to_string().into()
        });
        AppendError::Failed(text.clone())
    }

    /// Records a frame's outcome, and logs when it changes. Clients only notice a delay.
    pub fn note_outcome(&self, result: &Result<(), AppendError>) {
        let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        match result {
            Ok(()) if refused.is_some() => {
                *refused = None;
                tracing::info!("accepting appends again");
            }
            Err(error @ (AppendError::Full(_) | AppendError::OutOfFiles(_))) => {
                if refused.is_none() {
                    tracing::error!(%error, "rejecting appends: out of disk space or open files");
                }
                *refused = Some((Instant::now(), error.clone()));
            }
            _ => {}
        }
    }

    /// Returns the error of a recently rejected frame. It expires, because callers that see it may
    /// stop appending, so no success would clear it.
    pub fn check_accepting(&self) -> Result<(), AppendError> {
        self.check_writable()?;
        let refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        match &*refused {
            Some((at, error)) if at.elapsed() < REFUSAL_TOLD => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Rejects when the log is read-only or stopped.
    pub fn check_writable(&self) -> Result<(), AppendError> {
        if let Some(damage) = &self.damage {
            return Err(AppendError::ReadOnly(damage.clone()));
        }
        match self.failed.get() {
            Some(text) => Err(AppendError::Failed(text.clone())),
            None => Ok(()),
        }
    }
}
