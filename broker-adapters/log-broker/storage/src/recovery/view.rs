//! A read-only snapshot of a log that another process may have open.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use crate::base::error::{DiskError, OpenError};
use crate::base::layout::Layout;
use crate::base::storage::{File, Mode, Storage};
use crate::recovery::{Recovered, survey};
use crate::tables::shared::Shared;

/// Attempts at a view while concurrent checkpoints invalidate it.
const TRIES: usize = 8;

/// A storage that ignores writes. What recovery would write is either already there or unwanted.
struct ReadOnlyStorage(Arc<dyn Storage>);

/// One of its files, if it is there.
struct ReadOnlyFile(Option<Arc<dyn File>>);

/// Wraps `storage` to ignore writes.
pub(crate) fn read_only(storage: Arc<dyn Storage>) -> Arc<dyn Storage> {
    Arc::new(ReadOnlyStorage(storage))
}

/// Opens a read-only view of the log in `layout`.
pub(crate) fn open_view(storage: Arc<dyn Storage>, layout: Layout) -> Result<Shared, OpenError> {
    let storage = read_only(storage);
    let seen = view(&storage, &layout)?;
    let (identity, damage) = (seen.identity, seen.damage);
    Ok(Shared::new(storage, layout, identity, seen.tables, damage))
}

/// Opens a view of a log whose recovery failed on a `full` disk. It serves reads, and rejects
/// appends until it is reopened.
pub(crate) fn open_view_on_full_disk(
    storage: Arc<dyn Storage>,
    layout: Layout,
    full: DiskError,
) -> Result<Shared, OpenError> {
    // If no log was ever created, report the original error.
    let shared = open_view(storage, layout).map_err(|_| full.clone())?;
    shared.fail(&full);
    Ok(shared)
}

/// Recovers the log in `layout` only in memory. Starts again if its owner writes a checkpoint
/// meanwhile.
fn view(storage: &Arc<dyn Storage>, layout: &Layout) -> Result<Recovered, OpenError> {
    let mut last = None;
    for _ in 0..TRIES {
        match survey(storage, layout) {
            Ok((recovered, true)) => return Ok(recovered),
            Ok((_, false)) => {}
            // A checkpoint may have removed a file. Otherwise the error recurs on the next attempt.
            Err(error) => last = Some(error),
        }
    }
    Err(last.unwrap_or_else(|| {
        let busy = io::Error::from(io::ErrorKind::ResourceBusy);
        DiskError::new("read", &layout.state(), busy).into()
    }))
}

fn refused() -> io::Error {
    io::ErrorKind::ReadOnlyFilesystem.into()
}

impl Storage for ReadOnlyStorage {
    fn create_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.list(dir)
    }

    fn open(&self, path: &Path, mode: Mode) -> io::Result<Arc<dyn File>> {
        match mode {
            Mode::Truncate => Err(refused()),
            Mode::Read => {
                let file = self.0.open(path, Mode::Read)?;
                Ok(Arc::new(ReadOnlyFile(Some(file))))
            }
            Mode::Write => match self.0.open(path, Mode::Read) {
                Ok(file) => Ok(Arc::new(ReadOnlyFile(Some(file)))),
                Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Arc::new(ReadOnlyFile(None))),
                Err(e) => Err(e),
            },
        }
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        Err(refused())
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        Err(refused())
    }

    fn remove_dir(&self, _: &Path) -> io::Result<()> {
        Err(refused())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, _: &Path) -> io::Result<Box<dyn Send + Sync>> {
        Err(refused())
    }
}

impl File for ReadOnlyFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let file = self.0.as_ref();
        file.map_or(Ok(0), |file| file.read_at(buf, position))
    }

    /// The owner wrote it before it wrote the WAL.
    fn write_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(refused())
    }

    fn len(&self) -> io::Result<u64> {
        self.0.as_ref().map_or(Ok(0), |file| file.len())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
