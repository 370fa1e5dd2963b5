//! `cargo xtask siege`: hostile clients against the broker, beside honest ones who must not notice.

use std::process::Command;

use anyhow::Result;
use outbox_test_servers::isolation::isolate;

use crate::cargo::{Built, root, step};
use crate::chaos;

/// Runs a siege with these arguments, against the release binary or any other one.
///
/// # Errors
/// When something cannot be built or started; `false` when honest users noticed too much.
pub fn run(rest: &[&str]) -> Result<bool> {
    match chaos::build_witness()? {
        Some(built) => lay(&built, rest),
        None => Ok(false),
    }
}

/// What runs beside the tests: how fast honest users are served says little where others build and test.
const SHORT: [&str; 3] = ["--lenient", "--seconds", "15"];

/// The short run, with the programs that were built for the tests.
///
/// # Errors
/// When it cannot be started; `false` when something was lost, or the broker ended or grew.
pub fn run_short(built: &Built) -> Result<bool> {
    lay(built, &SHORT)
}

fn lay(built: &Built, arguments: &[&str]) -> Result<bool> {
    step(
        "siege",
        isolate(&mut Command::new(built.program("outbox-chaos")?))
            .arg("siege")
            .args(arguments)
            .current_dir(root()),
    )
}
