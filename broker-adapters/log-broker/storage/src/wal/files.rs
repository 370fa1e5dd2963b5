//! The WAL's files, which are preallocated, zero-filled and recycled.
//!
//! A file that grows costs two to five times more for each sync, because its size and its blocks
//! have to reach the disk as well. So each file is written once with zeros and synced before it is
//! used, and a file that a checkpoint has made obsolete is renamed to the next number.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use crate::base::error::{Context, DiskError};
use crate::base::layout::{Layout, wal_number};
use crate::base::storage::{File, Mode, Storage};

/// Files that are kept for use; more are removed.
const SPARES_MAX: usize = 16;
/// Bytes of zeros written at once.
const ZEROS_BYTES: usize = 1024 * 1024;

/// The WAL's files of one open log.
pub(crate) struct WalFiles {
    storage: Arc<dyn Storage>,
    layout: Layout,
    file_bytes: u64,
    /// Held while a file is made, so that the writer waits for one that is nearly there.
    pool: Mutex<FilePool>,
    wanted: Mutex<Wanted>,
    wake: Condvar,
}

#[derive(Default)]
struct FilePool {
    /// Ready, by number.
    ready: BTreeMap<u64, Arc<dyn File>>,
    /// Numbers of files whose frames are all below the last checkpoint.
    spare: Vec<u64>,
    /// The last file that was made. Files are made in order, and never a second time: that would
    /// replace the one that is written to.
    made: Option<u64>,
}

#[derive(Default)]
struct Wanted {
    number: Option<u64>,
    closed: bool,
}

impl WalFiles {
    pub fn new(storage: Arc<dyn Storage>, layout: Layout, file_bytes: u64) -> Self {
        Self {
            storage,
            layout,
            file_bytes,
            pool: Mutex::default(),
            wanted: Mutex::default(),
            wake: Condvar::new(),
        }
    }

    /// Size of each file.
    pub fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Path of the file that holds `position`.
    pub fn path_of(&self, position: u64) -> PathBuf {
        self.layout.wal_file(position / self.file_bytes)
    }

    /// The file of that number, made now if it is not there yet.
    pub fn take(&self, number: u64) -> Result<Arc<dyn File>, DiskError> {
        let mut pool = lock(&self.pool);
        match pool.ready.remove(&number) {
            Some(file) => Ok(file),
            None if pool.made >= Some(number) => {
                let path = self.layout.wal_file(number);
                self.storage.open(&path, Mode::Write).during("open", &path)
            }
            None => self.make(&mut pool, number),
        }
    }

    /// Asks the background thread to create this file.
    pub fn want(&self, number: u64) {
        lock(&self.wanted).number = Some(number);
        self.wake.notify_one();
    }

    /// Makes the file of that number ahead of its use.
    pub fn prepare(&self, number: u64) -> Result<(), DiskError> {
        let mut pool = lock(&self.pool);
        if pool.made.is_none_or(|made| made < number) {
            let file = self.make(&mut pool, number)?;
            pool.ready.insert(number, file);
        }
        Ok(())
    }

    /// Releases every file that lies wholly below `position`: nothing will read them again.
    pub fn release_below(&self, position: u64) -> Result<(), DiskError> {
        let (dir, bound) = (self.layout.wal(), position / self.file_bytes);
        // Lock before listing the directory. Otherwise a spare that is used meanwhile would be
        // listed again under its old name.
        let mut pool = lock(&self.pool);
        let names = self.storage.list(&dir).during("list", &dir)?;
        for number in names.iter().filter_map(|name| wal_number(name)) {
            if number >= bound || pool.spare.contains(&number) {
                continue;
            }
            if pool.spare.len() < SPARES_MAX {
                pool.spare.push(number);
            } else {
                let path = self.layout.wal_file(number);
                self.storage.remove(&path).during("remove", &path)?;
            }
        }
        Ok(())
    }

    /// Makes files until [`WalFiles::close`]: the body of a thread.
    pub fn run(&self) {
        while let Some(number) = self.next_wanted() {
            if let Err(error) = self.prepare(number) {
                // The writer retries this itself, and reports the error.
                tracing::warn!(%error, "failed to preallocate a WAL file");
            }
        }
    }

    /// Ends [`WalFiles::run`].
    pub fn close(&self) {
        lock(&self.wanted).closed = true;
        self.wake.notify_all();
    }

    fn next_wanted(&self) -> Option<u64> {
        let mut wanted = lock(&self.wanted);
        loop {
            if wanted.closed {
                return None;
            }
            if let Some(number) = wanted.number.take() {
                return Some(number);
            }
            wanted = self
                .wake
                .wait(wanted)
                .unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn make(&self, pool: &mut FilePool, number: u64) -> Result<Arc<dyn File>, DiskError> {
        let (path, dir) = (self.layout.wal_file(number), self.layout.wal());
        let file = match pool.spare.last() {
            Some(&spare) => {
                let from = self.layout.wal_file(spare);
                // Open first, so that a failure changes nothing.
                let file = self.storage.open(&from, Mode::Write);
                let file = file.during("open", &from)?;
                if file.len().during("measure", &from)? != self.file_bytes {
                    // The log had a different file size before a repair.
                    self.storage.remove(&from).during("remove", &from)?;
                    pool.spare.pop();
                    return self.make(pool, number);
                }
                // Its old frames name their old positions, so that they are never taken for new.
                self.storage.rename(&from, &path).during("rename", &from)?;
                pool.spare.pop();
                file
            }
            None => self.make_zeroed(&path)?,
        };
        // Before anything in it is acknowledged, its name must be durable.
        self.storage.sync_dir(&dir).during("sync", &dir)?;
        pool.made = Some(number);
        Ok(file)
    }

    fn make_zeroed(&self, path: &std::path::Path) -> Result<Arc<dyn File>, DiskError> {
        let next = self.layout.wal_next();
        let made = self.zero_fill(&next);
        if made.is_err() {
            // On a full disk, half a file would only make it fuller.
            let _ = self.storage.remove(&next);
        }
        let file = made?;
        self.storage.rename(&next, path).during("rename", &next)?;
        Ok(file)
    }

    fn zero_fill(&self, path: &std::path::Path) -> Result<Arc<dyn File>, DiskError> {
        let file = self
            .storage
            .open(path, Mode::Truncate)
            .during("create", path)?;
        let zeros = vec![0; ZEROS_BYTES.min(self.file_bytes as usize)];
        let mut position = 0;
        while position < self.file_bytes {
            let part = (self.file_bytes - position).min(zeros.len() as u64);
            file.write_at(&[IoSlice::new(&zeros[..part as usize])], position)
                .during("write", path)?;
            position += part;
        }
        file.sync().during("sync", path)?;
        Ok(file)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::disk::Disk;

    #[test]
    fn a_file_that_is_written_to_is_never_made_again() {
        let dir = tempfile::tempdir().expect("a folder");
        let layout = Layout {
            dir: dir.path().to_owned(),
        };
        Disk.create_dir(&layout.wal()).expect("created");
        let files = WalFiles::new(Arc::new(Disk), layout.clone(), 8192);
        let file = files.take(3).expect("made");
        file.write_at(&[IoSlice::new(b"frame")], 0)
            .expect("written");
        // The background thread reaches a file that the writer has already created.
        files.prepare(3).expect("nothing to do");
        files.take(3).expect("the same one");
        let stored = std::fs::read(layout.wal_file(3)).expect("readable");
        assert_eq!(stored[..5], *b"frame");
        files.prepare(4).expect("made");
        assert_eq!(
            std::fs::read(layout.wal_file(4)).expect("there").len(),
            8192
        );
    }
}
