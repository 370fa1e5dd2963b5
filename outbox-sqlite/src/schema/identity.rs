//! Distinguishes a store from its copy.
//!
//! A copy of the file has the same destinations, cursors and leases. If it published too, every
//! message would be sent twice, and its new messages would have seqs that the original also uses.
//! So beside its random `store_id`, the store records its file's inode and creation time.
//!
//! - `cp`, a restored backup, a dump, `VACUUM INTO` or another machine changes one of them. The
//!   store stops with [`StoreError::Foreign`], and loses nothing. `outbox adopt` gives it a new
//!   `store_id`, and it resumes from the copied cursors.
//! - `mv` within a file system keeps the inode, and the store continues.
//! - A reboot or a remount keeps both. It changes the device number, which is therefore left out.
//! - A backup written over the file (`cp backup.db outbox.db`) keeps both, but [`crate::schema::witness`]
//!   detects that the sequence moved backwards.
//! - **Not detected:** a clone of the whole disk, and a backup written over both the file and its
//!   witness. The bundled log detects these by the messages' ids and rejects the store that
//!   publishes second, so nothing is lost. Run `outbox adopt` on a cloned disk before its relay.
//!
//! On a file system without creation times, only the inode is compared.

use std::path::Path;
use std::time::UNIX_EPOCH;

use outbox_core::StoreError;

/// The identity of the file at `path`, as one printable word.
pub(crate) fn of_file(path: &Path) -> Result<String, StoreError> {
    let metadata = std::fs::metadata(path).map_err(|e| StoreError::Outage(Box::new(e)))?;
    let born = metadata
        .created()
        .ok()
        .and_then(|t| t.duration_since(UNIX_EPOCH).ok())
        .map_or_else(|| "unknown".to_owned(), |d| d.as_nanos().to_string());
    Ok(format!("inode-{}-born-{born}", inode(&metadata)))
}

/// Returns the identity of the file at `path` if it is no longer `opened`. A path without a file
/// has no other identity.
pub(crate) fn replaced(path: &Path, opened: &str) -> Option<String> {
    of_file(path).ok().filter(|found| found != opened)
}

#[cfg(unix)]
fn inode(metadata: &std::fs::Metadata) -> u64 {
    std::os::unix::fs::MetadataExt::ino(metadata)
}

/// Other systems compare only the creation time.
#[cfg(not(unix))]
fn inode(_: &std::fs::Metadata) -> u64 {
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_another_file_and_a_moved_file_is_the_same() {
        let folder = tempfile::tempdir().expect("folder");
        let [a, b, c] = ["a", "b", "c"].map(|name| folder.path().join(name));
        std::fs::write(&a, "x").expect("write");
        let home = of_file(&a).expect("identity");
        std::fs::copy(&a, &b).expect("copy");
        assert_ne!(of_file(&b).expect("identity"), home);
        std::fs::rename(&a, &c).expect("move");
        assert_eq!(of_file(&c).expect("identity"), home);
        std::fs::write(&c, "longer than before").expect("write");
        assert_eq!(of_file(&c).expect("identity"), home);
        assert!(matches!(of_file(&a), Err(StoreError::Outage(_))));
    }
}
