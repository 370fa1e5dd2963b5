//! `cargo xtask bench NAME`: the benchmarks set up what they need themselves.

use std::process::Command;

use anyhow::Result;
use outbox_test_servers::isolation::isolate;

use crate::cargo::{Built, build, root, step};

/// Every benchmark selects these, so that their features agree and they share one build.
const PACKAGES: [&str; 3] = ["outbox-bench", "outbox-cli", "outbox-conformance"];

/// Builds `programs` in release mode. Returns `None` if that fails.
pub fn build_release(programs: &[&str]) -> Result<Option<Built>> {
    let mut arguments = vec!["build", "--release"];
    arguments.extend(PACKAGES.iter().flat_map(|name| ["--package", name]));
    arguments.extend(programs.iter().flat_map(|name| ["--bin", name]));
    build("build in release mode", &arguments)
}

/// Runs one benchmark in release mode; its last line is one JSON object.
pub fn run(name: &str, rest: &[&str]) -> Result<bool> {
    // Not by `cargo run`: it would select other features, and build everything again.
    let Some(built) = build_release(&["outbox", "outbox-bench"])? else {
        return Ok(false);
    };
    let mut bench = if ["anti_join", "handlers"].contains(&name) {
        let mut python = Command::new("python3");
        python.env("PYTHONPATH", "tests/bench/handlers");
        python.args([&format!("tests/bench/{name}"), "--binary"]);
        python.arg(built.program("outbox")?);
        python
    } else {
        let mut program = Command::new(built.program("outbox-bench")?);
        program.arg(name);
        program
    };
    step(
        &format!("bench {name}"),
        isolate(&mut bench).args(rest).current_dir(root()),
    )
}
