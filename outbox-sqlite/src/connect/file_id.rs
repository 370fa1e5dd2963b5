//! Identifies a file by its inode and creation time.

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
        let identity = of_file(&a).expect("identity");
        std::fs::copy(&a, &b).expect("copy");
        assert_ne!(of_file(&b).expect("identity"), identity);
        std::fs::rename(&a, &c).expect("move");
        assert_eq!(of_file(&c).expect("identity"), identity);
        std::fs::write(&c, "longer than before").expect("write");
        assert_eq!(of_file(&c).expect("identity"), identity);
        assert!(matches!(of_file(&a), Err(StoreError::Outage(_))));
    }
}
