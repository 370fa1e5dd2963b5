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

/// What runs beside the tests: every scenario, and a little at random, in less than 90 s.
const SHORT: [&str; 9] = [
    "--all",
    "--restores",
    "--random",
    "--seconds",
    "10",
    "--messages",
    "20000",
    "--jobs",
    "4",
];

/// A short run with many stores.
const SHORT_STORES: [&str; 6] = ["--stores", "12", "--seconds", "6", "--destinations", "2"];

/// The short runs, with the programs that were built for the tests.
///
/// # Errors
/// When the witness cannot be started; `false` when a promise was broken.
pub fn run_short(built: &Built) -> Result<bool> {
    let mut passed = true;
    for (name, arguments) in [
        ("chaos", &SHORT[..]),
        ("chaos with many stores", &SHORT_STORES),
    ] {
        let mut command = Command::new(built.program("outbox-chaos")?);
        isolate(&mut command).args(arguments).current_dir(root());
        passed &= run_tests(name, &mut command, Show::Live)?.code == Some(0);
    }
    Ok(passed)
}

/// A short random run on MySQL, with a failover and a crash. It takes about a minute.
///
/// # Errors
/// When the witness cannot be started; `false` when a guarantee was broken.
pub fn run_short_on_mysql(built: &Built) -> Result<bool> {
    step(
        "chaos on MySQL",
        isolate(&mut Command::new(built.program("outbox-chaos")?))
            .args(["--store", "mysql", "--seconds", "10"])
            .current_dir(root()),
    )
}
