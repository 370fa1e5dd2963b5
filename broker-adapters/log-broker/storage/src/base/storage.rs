//! The port to the disk, so that tests can cut the power, tear a write or flip a bit.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

use crate::limits;

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// To read; it must exist.
    Read,
    /// To read and write; created empty when it does not exist.
    Write,
    /// To read and write; emptied when it exists.
    Truncate,
}

/// A tree of files.
///
/// Names become durable only with [`Storage::sync_dir`] of their directory, contents only with
/// [`File::sync`].
pub trait Storage: Send + Sync + 'static {
    /// Creates a directory and those above it. Existing ones are fine.
    ///
    /// # Errors
    /// Any I/O error.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;

    /// The names in a directory, in any order; nothing when it does not exist.
    ///
    /// # Errors
    /// Any I/O error.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Opens a file.
    ///
    /// # Errors
    /// Any I/O error.
    fn open(&self, path: &Path, mode: Mode) -> io::Result<Arc<dyn File>>;

    /// Gives a file another name in the same directory, replacing what was there.
    ///
    /// # Errors
    /// Any I/O error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// Any I/O error; `NotFound` if the file does not exist.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Removes an empty directory.
    ///
    /// # Errors
    /// Any I/O error; `NotFound` if the directory does not exist.
    fn remove_dir(&self, dir: &Path) -> io::Result<()>;

    /// Most files that are open for appends, not counting those that wait for a checkpoint.
    fn open_files_max(&self) -> usize {
        limits::OPEN_SEGMENTS
    }

    /// Most files that stay open until the next checkpoint. Exceeding half of this starts a
    /// checkpoint. Until it ends, a server's users cannot append to files that are not open yet.
    fn waiting_files_max(&self) -> usize {
        self.open_files_max()
    }

    /// Makes the names in a directory durable.
    ///
    /// # Errors
    /// Any I/O error. It is then unknown which names are durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Locks the file at `path` against every other opener until the guard is dropped.
    ///
    /// # Errors
    /// `WouldBlock` if the lock is already held.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>>;
}

/// One open file. Reads and writes name their position, so that it can be shared.
pub trait File: Send + Sync {
    /// Reads up to `buf.len()` bytes from `position`; fewer only at the end of the file.
    ///
    /// # Errors
    /// Any I/O error.
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize>;

    /// Writes all of `parts`, one after the other, from `position` on.
    ///
    /// # Errors
    /// Any I/O error. Any part of the data may have been written.
    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()>;

    /// Truncates the file, or extends it with zeros.
    ///
    /// # Errors
    /// Any I/O error.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Its size in bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn len(&self) -> io::Result<u64>;

    /// Whether it has no bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Makes the contents durable (`fdatasync`).
    ///
    /// # Errors
    /// Any I/O error. It is then unknown what is on disk, even if a second call succeeds.
    fn sync(&self) -> io::Result<()>;

    /// The file descriptor, if the OS can send ranges of the file directly to a socket.
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

/// Whether an error means that the disk is full, which may be temporary.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Whether the process or the OS has reached its open-file limit. Only opening a file fails this
/// way, so nothing has changed and a retry may succeed.
pub(crate) fn is_out_of_files(error: &io::Error) -> bool {
    use rustix::io::Errno;
    let code = error.raw_os_error();
    [Errno::MFILE, Errno::NFILE]
        .map(|e| Some(e.raw_os_error()))
        .contains(&code)
}

/// Reads a file whole, as long as it is not larger than `limit`.
pub(crate) fn read_all(file: &dyn File, limit: u64) -> io::Result<Vec<u8>> {
    let len = file.len()?;
    if len > limit {
        let text = format!("the file has {len} bytes, more than the limit of {limit}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    let mut buf = vec![0; len as usize];
    let read = file.read_at(&mut buf, 0)?;
    buf.truncate(read);
    Ok(buf)
}
