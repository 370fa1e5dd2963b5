//! A log that somebody else may have open, as it stands now, to look at.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use crate::base::error::{DiskError, OpenError};
use crate::base::layout::Layout;
use crate::base::storage::{File, Mode, Storage};
use crate::recovery::{Recovered, survey};
use crate::tables::shared::Shared;

/// How often a view is begun anew when its log goes on too fast.
const TRIES: usize = 8;

/// A storage that nothing is written to: what recovery writes is there already, or is not to be.
struct Untouched(Arc<dyn Storage>);

/// One of its files, if it is there.
struct UntouchedFile(Option<Arc<dyn File>>);

/// The same storage, of which nothing is changed.
pub(crate) fn untouched(storage: Arc<dyn Storage>) -> Arc<dyn Storage> {
    Arc::new(Untouched(storage))
}

/// The log in `layout` as it stands, to be read.
pub(crate) fn look(storage: Arc<dyn Storage>, layout: Layout) -> Result<Shared, OpenError> {
    let storage = untouched(storage);
    let seen = view(&storage, &layout)?;
    let (identity, damage) = (seen.identity, seen.damage);
    Ok(Shared::new(storage, layout, identity, seen.tables, damage))
}

/// The same of a log that could not be brought back because its disk is `full`: it can be read nevertheless, and takes
/// nothing until it is opened again.
pub(crate) fn look_at_full(
    storage: Arc<dyn Storage>,
    layout: Layout,
    full: DiskError,
) -> Result<Shared, OpenError> {
    // What was never a log is told the first reason.
    let shared = look(storage, layout).map_err(|_| full.clone())?;
    shared.fail(&full);
    Ok(shared)
}

/// Brings the log in `layout` back in memory alone. Its owner may go on meanwhile: when it has made
/// a checkpoint, this begins anew.
fn view(storage: &Arc<dyn Storage>, layout: &Layout) -> Result<Recovered, OpenError> {
    let mut last = None;
    for _ in 0..TRIES {
        match survey(storage, layout) {
            Ok((recovered, true)) => return Ok(recovered),
            Ok((_, false)) => {}
            // A file may have gone with a checkpoint; if not, it is gone the next time as well.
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

impl Storage for Untouched {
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
                Ok(Arc::new(UntouchedFile(Some(file))))
            }
            Mode::Write => match self.0.open(path, Mode::Read) {
                Ok(file) => Ok(Arc::new(UntouchedFile(Some(file)))),
                Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Arc::new(UntouchedFile(None))),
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

impl File for UntouchedFile {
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
