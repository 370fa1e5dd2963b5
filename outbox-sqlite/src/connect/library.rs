//! Checks the linked SQLite library. A service may link another version than the bundled one.

use sqlx::SqliteConnection;

use crate::error::failed;

/// The hint for a version that can lose commits.
pub(crate) const UPGRADE_HINT: &str = "link SQLite 3.51.3 or newer: libsqlite3-sys 0.37 bundles it unless \
     its `unbundled` feature is enabled";

/// The version of the library.
pub(crate) async fn version(
    connection: &mut SqliteConnection,
) -> Result<String, outbox_core::StoreError> {
    let version = sqlx::query_scalar("SELECT sqlite_version()").fetch_one(connection);
    version
        .await
        .map_err(|e| failed("read SQLite's version", e))
}

/// Returns whether `version` has the fix for <https://www.sqlite.org/wal.html#walresetbug>. Without
/// it, a checkpoint can skip a transaction that restarted the write-ahead log meanwhile.
pub(crate) fn has_wal_reset_fix(version: &str) -> bool {
    let mut parts = version.split('.').map(|part| part.parse().unwrap_or(0));
    let mut part = || parts.next().unwrap_or(0_u32);
    match (part(), part(), part()) {
        // The fix was backported to two older release lines.
        (3, 44, patch) => patch >= 6,
        (3, 50, patch) => patch >= 7,
        version => version >= (3, 51, 3),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_without_the_wal_reset_fix_are_detected() {
        for sound in ["3.44.6", "3.50.7", "3.51.3", "3.53.0", "4.0.0"] {
            assert!(has_wal_reset_fix(sound), "{sound}");
        }
        for unsound in ["3.7.0", "3.44.5", "3.45.3", "3.50.6", "3.51.2", "?"] {
            assert!(!has_wal_reset_fix(unsound), "{unsound}");
        }
    }
}
