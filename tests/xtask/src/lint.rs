//! `cargo xtask lint`: rustfmt and clippy, on all Rust code of the workspace.

use anyhow::Result;

use crate::cargo::{BROKERS, DOCKER, cargo, run_build, step, with_clippy};

/// Returns whether the code is formatted and has no warning.
pub fn run() -> Result<bool> {
    let fuzz = [
        "fmt",
        "--manifest-path=broker-adapters/log-broker/fuzz/Cargo.toml",
        "--check",
    ];
    let formatted = step("format", &mut cargo(["fmt", "--all", "--check"]))?
        & step("format of the fuzz targets", &mut cargo(fuzz))?;
    // Unlike `cargo clippy`, this leaves metadata that the API check reuses.
    let mut check = cargo([
        "check",
        "--workspace",
        "--all-targets",
        "--keep-going",
        BROKERS,
        DOCKER,
    ]);
    let Some(checked) = run_build("clippy", with_clippy(&mut check))? else {
        return Ok(false);
    };
    eprintln!("xtask: clippy: {} warnings", checked.warnings.len());
    Ok(formatted && checked.warnings.is_empty())
}
