//! `cargo xtask siege`: measures well-behaved clients of the broker beside hostile ones.

use std::process::Command;

use anyhow::Result;
use outbox_test_servers::isolation::isolate;

use crate::cargo::{root, step};
use crate::chaos;

/// Runs a siege with these arguments, against the release binary or any other one.
///
/// # Errors
/// When something cannot be built or started; `false` when well-behaved clients missed a target.
pub fn run(rest: &[&str]) -> Result<bool> {
    let Some(built) = chaos::build_witness()? else {
        return Ok(false);
    };
    step(
        "siege",
        isolate(&mut Command::new(built.program("outbox-chaos")?))
            .arg("siege")
            .args(rest)
            .current_dir(root()),
    )
}
