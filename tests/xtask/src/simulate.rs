//! `cargo xtask simulate`: the relay's simulation, for as many seeds or as long as asked.

use std::process::Command;

use anyhow::Result;

use crate::cargo::{INCREMENTAL, build, step};

/// An optimized build, in which a seed is about 20 times as fast.
const BUILD: [&str; 7] = [
    "test",
    "--release",
    "--package=outbox-relay",
    "--no-run",
    "--test",
    "simulation",
    INCREMENTAL,
];

/// Returns the test's environment variables, or `None` if the arguments are invalid.
pub fn settings(words: &[&str]) -> Option<Vec<(&'static str, u64)>> {
    let settings = words.chunks(2).map(|pair| {
        let name = match pair[0] {
            "--seeds" => "OUTBOX_SIMULATE_SEEDS",
            "--seconds" => "OUTBOX_SIMULATE_SECONDS",
            "--seed" => "OUTBOX_TEST_SEED",
            _ => return None,
        };
        Some((name, pair.get(1)?.parse().ok()?))
    });
    settings.collect()
}

/// Runs the random simulation, and returns whether every seed passed.
///
/// # Errors
/// If cargo or the test cannot be started.
pub fn run(settings: &[(&str, u64)]) -> Result<bool> {
    let Some(built) = build("build the simulation", &BUILD)? else {
        return Ok(false);
    };
    let mut command = Command::new(&built.tests("outbox-relay:simulation")?.file);
    // The simulations of pipelined calls, of one store and of many.
    command.args([
        "random_runs_keep_the_guarantees",
        "--test-threads=1",
        "--nocapture",
    ]);
    command.envs(settings.iter().map(|(name, n)| (name, n.to_string())));
    step("simulate", &mut command)
}
