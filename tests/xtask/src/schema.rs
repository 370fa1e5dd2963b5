//! `cargo xtask schema`: writes the files that follow from `migrations/schema`.
//!
//! The tests in `migrations/src/derive/` check those files, and a variable makes them write.

use std::process::{Command, Stdio};

use anyhow::Result;

use crate::cargo::{SHARED_FEATURES, cargo, step};

/// Writes the crate's sources, and then what the crate produces when it is compiled from them.
///
/// # Errors
/// If Cargo cannot be started; `false` if a change cannot be derived.
pub fn run() -> Result<bool> {
    let write = |what, name| step(what, test(name).env("OUTBOX_TEST_SCHEMA_WRITE", "1"));
    Ok(write("derive the migrations", "sources_are_current")?
        && write("derive the checksums and scripts", "outputs_are_current")?)
}

/// Returns the command that runs one of those tests.
pub fn test(name: &str) -> Command {
    let mut command = cargo(["test", "--quiet", "--package=outbox-migrations", "--lib"]);
    command
        .args(SHARED_FEATURES)
        .args([name, "--", "--nocapture"]);
    command.stdout(Stdio::null());
    command
}
