//! `cargo xtask chaos`: checks the release binary, or another, against a ledger under faults.

use std::process::Command;

use anyhow::Result;
use outbox_test_servers::isolation::isolate;

use crate::cargo::{Built, build, root, step};

/// Builds the checker and the binary under test.
const BUILD: [&str; 8] = [
    "build",
    "--release",
    "-p",
    "outbox-chaos",
    "-p",
    "outbox-cli",
    "--bins",
    "--features=outbox-chaos/kafka",
];

/// Runs the checker with these arguments.
///
/// # Errors
/// When something cannot be built or started; `false` when a guarantee was violated.
pub fn run(rest: &[&str]) -> Result<bool> {
    let Some(built) = build_witness()? else {
        return Ok(false);
    };
    step(
        "chaos",
        isolate(&mut Command::new(built.program("outbox-chaos")?))
            .args(rest)
            .current_dir(root()),
    )
}

/// Builds the checker and the binary in release mode. Returns `None` if that fails.
///
/// # Errors
/// When cargo cannot be started.
pub fn build_witness() -> Result<Option<Built>> {
    build("build in release mode", &BUILD)
}
