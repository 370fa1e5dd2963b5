//! The recorders behind `cargo xtask release add`.
//!
//! In an ordinary test run they record the current binary into a temporary directory. The task
//! sets the variables below to record a release.

use std::path::PathBuf;

use super::{open, root, surface, write};

/// The binary to record.
pub fn binary() -> PathBuf {
    let named = std::env::var_os("OUTBOX_TEST_RELEASE_BINARY");
    named.map_or_else(|| env!("CARGO_BIN_EXE_outbox").into(), PathBuf::from)
}

/// The source tree from which that binary was built.
pub fn source() -> PathBuf {
    std::env::var_os("OUTBOX_TEST_RELEASE_SOURCE").map_or_else(root, PathBuf::from)
}

fn directory(temporary: &tempfile::TempDir) -> PathBuf {
    let named = std::env::var_os("OUTBOX_TEST_RELEASE_INTO");
    named.map_or_else(|| temporary.path().to_owned(), PathBuf::from)
}

#[test]
fn recorded_fixtures_match_their_ledger() {
    let temporary = tempfile::tempdir().expect("a directory");
    let directory = directory(&temporary);
    write::fixtures(binary(), &directory);
    open::check(&directory);
}

#[test]
fn recorded_surface_has_facts_of_every_kind() {
    let temporary = tempfile::tempdir().expect("a directory");
    let lines: String = surface::current()
        .iter()
        .flat_map(|f| [f.as_str(), "\n"])
        .collect();
    std::fs::write(directory(&temporary).join(surface::SNAPSHOT), &lines).expect("written");
    for kind in surface::KINDS {
        assert!(lines.lines().any(|line| line.starts_with(kind)), "{kind}");
    }
}
