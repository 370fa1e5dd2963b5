//! `cargo xtask chaos`: the outside witness, on the release binary or on any other one.

use std::process::Command;

use anyhow::Result;
use outbox_test_servers::isolation::isolate;

use crate::cargo::{Built, build, root, step};
use crate::runner::{Show, run_tests};

/// The witness, and beside it the command that it tries.
const BUILD: [&str; 7] = [
    "build",
    "--release",
    "-p",
    "outbox-chaos",
    "-p",
    "outbox-cli",
    "--bins",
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

/// The arguments of each chaos run in the default test run.
pub const DEFAULT: &[&str] = &["--seconds 5 --messages 10000 --destinations 2"];

/// The same for `--long`: every scenario, many stores, and MySQL with a failover and a crash.
pub const LONG: &[&str] = &[
    "--all --restores --random --seconds 10 --messages 20000 --jobs 4",
    "--stores 12 --seconds 6 --destinations 2",
    "--store mysql --seconds 10",
];

/// Performs `runs` with the programs that were built for the tests.
///
/// # Errors
/// When the witness cannot be started; `false` when a guarantee was broken.
pub fn run_as_tests(built: &Built, runs: &[&str]) -> Result<bool> {
    let mut passed = true;
    for arguments in runs {
        let mut command = Command::new(built.program("outbox-chaos")?);
        isolate(&mut command)
            .args(arguments.split(' '))
            .current_dir(root());
        passed &=
            run_tests(&format!("chaos {arguments}"), &mut command, Show::Live)?.code == Some(0);
    }
    Ok(passed)
}
