//! Checks the current binary against every release in `tests/releases`. See the README there.

mod attempts;
mod capture;
mod features;
mod kafka;
mod ledger;
mod open;
mod queue;
mod recording;
mod rig;
mod surface;
mod write;

use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Runs `check` on the directory of every release, even after it has failed on one.
fn for_each_release(check: fn(&Path)) {
    let entries = std::fs::read_dir(root().join("tests/releases")).expect("the releases");
    let entries = entries.map(|entry| entry.expect("an entry").path());
    let mut releases: Vec<_> = entries.filter(|path| path.is_dir()).collect();
    assert!(!releases.is_empty(), "tests/releases has no release");
    releases.sort();
    releases.retain(|release| {
        eprintln!("checking {}", release.display());
        std::panic::catch_unwind(|| check(release)).is_err()
    });
    assert!(releases.is_empty(), "failed for {releases:?}");
}

#[test]
fn data_of_every_release_opens_intact() {
    for_each_release(open::check);
}

#[test]
fn surface_of_every_release_is_kept() {
    surface::check(&root().join("tests/releases"));
}
