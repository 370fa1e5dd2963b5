//! `cargo xtask chaos`: the outside witness, on the release binary or on any other one.

use std::process::Command;

use anyhow::Result;
use outbox_test_servers::isolation::isolate;

use crate::cargo::{Built, build, root, step};

/// The witness, and beside it the command that it tries.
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

/// Runs the witness with these arguments.
///
/// # Errors
/// When something cannot be built or started; `false` when a promise was broken.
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

/// Witness and command, in release mode; `None` when that failed.
///
/// # Errors
/// When cargo cannot be started.
pub fn build_witness() -> Result<Option<Built>> {
    build("build in release mode", &BUILD)
}
