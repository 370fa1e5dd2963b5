//! Records the highest seq that a relay has read, outside the database file.
//!
//! A backup that is written over the file keeps its inode and creation time, and is consistent. But
//! the seqs that were used since the backup would be used again, for other messages. So before a
//! page is returned, its highest seq is written to `<file>-witness`. A store whose sequence is
//! below that was restored from a backup, and stops until `outbox adopt`.
//!
//! Each page costs one write to the page cache. It is not synced, because it guards against a
//! manual restore, not a crash. Losing the witness disables only this check.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use outbox_core::{Seq, StoreError};

/// Digits of the largest seq: the text never gets shorter, so it is overwritten in place.
const DIGITS: usize = 19;

/// The witness of one file. It is opened for each call, so that reading creates nothing and a
/// replaced directory is followed.
#[derive(Debug)]
pub(crate) struct Witness {
    path: PathBuf,
    /// Serializes this process's calls.
    turn: Mutex<()>,
}

impl Witness {
    /// Returns the witness of the store at `store`.
    pub(crate) fn of(store: &Path) -> Self {
        let mut path = store.as_os_str().to_owned();
        path.push("-witness");
        Self {
            path: PathBuf::from(path),
            turn: Mutex::default(),
        }
    }

    /// Returns the witness of the store at `store`, and creates it if it is missing.
    pub(crate) fn open(store: &Path) -> Result<Self, StoreError> {
        let witness = Self::of(store);
        witness.create().map_err(|e| StoreError::Refused {
            problem: format!("{} cannot be written: {e}", witness.path.display()),
            cure: "give this user write permission on the directory".to_owned(),
        })?;
        Ok(witness)
    }

    fn create(&self) -> std::io::Result<File> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        options.open(&self.path)
    }

    /// Returns the highest seq that any process has read, or 0 if none is recorded.
    pub(crate) fn highest(&self) -> Result<Seq, StoreError> {
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        match File::open(&self.path).and_then(|mut file| read(&mut file)) {
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(0),
            highest => highest.map_err(|e| StoreError::Outage(Box::new(e))),
        }
    }

    /// Records that a page with seqs up to `seq` is about to be returned.
    pub(crate) fn advance(&self, seq: Seq) -> Result<(), StoreError> {
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        // Another process may have recorded a higher seq.
        let noted = self
            .create()
            .and_then(|mut file| match read(&mut file)? < seq {
                true => write(&mut file, seq),
                false => Ok(()),
            });
        noted.map_err(|e| StoreError::Outage(Box::new(e)))
    }
}

/// Content that is not a number, as after a manual edit, counts as 0.
fn read(file: &mut File) -> std::io::Result<Seq> {
    let mut text = Vec::with_capacity(DIGITS);
    file.seek(SeekFrom::Start(0))?;
    file.take(DIGITS as u64).read_to_end(&mut text)?;
    Ok(std::str::from_utf8(&text)
        .ok()
        .and_then(|t| t.parse().ok())
        .unwrap_or(0))
}

fn write(file: &mut File, seq: Seq) -> std::io::Result<()> {
    file.seek(SeekFrom::Start(0))?;
    file.write_all(format!("{seq:0DIGITS$}\n").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_seq_of_all_processes_is_kept() {
        let folder = tempfile::tempdir().expect("folder");
        let store = folder.path().join("outbox.db");
        let (a, b) = (
            Witness::open(&store).expect("open"),
            Witness::open(&store).expect("open"),
        );
        assert_eq!(a.highest().expect("read"), 0);
        a.advance(7).expect("write");
        b.advance(3).expect("write");
        assert_eq!(a.highest().expect("read"), 7);
        b.advance(Seq::MAX).expect("write");
        a.advance(8).expect("write");
        assert_eq!(a.highest().expect("read"), Seq::MAX);
        assert_eq!(
            Witness::open(&store)
                .expect("open")
                .highest()
                .expect("read"),
            Seq::MAX
        );
    }

    #[test]
    fn corrupt_witness_counts_as_zero() {
        let folder = tempfile::tempdir().expect("folder");
        let store = folder.path().join("outbox.db");
        std::fs::write(
            folder.path().join("outbox.db-witness"),
            "not a number at all",
        )
        .expect("write");
        let witness = Witness::open(&store).expect("open");
        assert_eq!(witness.highest().expect("read"), 0);
        witness.advance(5).expect("write");
        assert_eq!(witness.highest().expect("read"), 5);
    }
}
