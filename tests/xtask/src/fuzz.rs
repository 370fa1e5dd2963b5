//! `cargo xtask fuzz [TARGET] [--seconds N]`: runs the fuzz targets on the stable toolchain.
//!
//! The fuzz crate also works with cargo-fuzz, but does not need it. Its `--sanitizer none` only
//! sets compiler flags, and the targets bound their own allocations.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail};
use outbox_test_servers::downloads::target_folder;

use crate::cargo::{cargo, root, step};
use crate::totals::Totals;

/// Every target, with its longest input in bytes.
const TARGETS: [(&str, u32); 5] = [
    ("request", 4_096),
    ("connection", 4_096),
    ("rights", 4_096),
    ("batch", 16_384),
    ("storage", 512),
];

/// The default number of seconds for each target.
pub const SECONDS: u32 = 60;

/// What cargo-fuzz builds with, without a sanitizer.
const FLAGS: &str = "--cfg fuzzing -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
                     -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
                     -Cllvm-args=-sanitizer-coverage-pc-table \
                     -Cllvm-args=-sanitizer-coverage-trace-compares -Cdebug-assertions";

/// Runs one target, or all, each for `seconds`. New inputs stay in the fuzz crate's `target/found`,
/// and the next run starts from them.
pub fn run(only: Option<&str>, seconds: u32) -> Result<Option<Totals>> {
    let targets: Vec<_> = TARGETS
        .into_iter()
        .filter(|(name, _)| only.is_none_or(|only| only == *name))
        .collect();
    if targets.is_empty() {
        let names = TARGETS.map(|(name, _)| name).join(", ");
        bail!(
            "no fuzz target {:?}: there are {names}",
            only.unwrap_or_default()
        );
    }
    let host = host()?;
    let mut build = build(&host)?;
    for (name, _) in &targets {
        build.args(["--bin", name]);
    }
    if !step("build the fuzz targets", &mut build)? {
        return Ok(None);
    }
    let mut totals = Totals::default();
    for (name, longest) in targets {
        let program = built_in()?.join(&host).join("release").join(name);
        match fuzz(&program, name, longest, seconds)? {
            true => totals.passed += 1,
            false => totals.failed += 1,
        }
    }
    Ok(Some(totals))
}

/// Inside the workspace's target directory, so that one cache holds every build.
fn built_in() -> Result<PathBuf> {
    Ok(target_folder()?.join("fuzz"))
}

fn build(host: &str) -> Result<Command> {
    let mut build = cargo([
        "build",
        "--release",
        "--manifest-path",
        "broker-adapters/log-broker/fuzz/Cargo.toml",
    ]);
    // Named, so that build scripts are not instrumented.
    build
        .args(["--target", host, "--target-dir"])
        .arg(built_in()?);
    build.env("RUSTFLAGS", FLAGS);
    Ok(build)
}

/// The platform that is compiled for.
fn host() -> Result<String> {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let said = Command::new(rustc)
        .arg("-vV")
        .output()
        .context("run rustc")?;
    let said = String::from_utf8_lossy(&said.stdout).into_owned();
    let host = said.lines().find_map(|line| line.strip_prefix("host: "));
    Ok(host.context("rustc does not say its host")?.to_owned())
}

fn fuzz(program: &Path, name: &str, longest: u32, seconds: u32) -> Result<bool> {
    eprintln!("xtask: fuzz {name} for {seconds} s");
    let (found, artifacts) = (
        root()
            .join("broker-adapters/log-broker/fuzz/target/found")
            .join(name),
        root()
            .join("broker-adapters/log-broker/fuzz/artifacts")
            .join(name),
    );
    for folder in [&found, &artifacts] {
        std::fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;
    }
    let started = Instant::now();
    let mut child = Command::new(program)
        .arg(&found)
        .arg(
            root()
                .join("broker-adapters/log-broker/fuzz/corpus")
                .join(name),
        )
        .arg(format!("-max_total_time={seconds}"))
        .arg(format!("-max_len={longest}"))
        .arg(format!("-artifact_prefix={}/", artifacts.display()))
        .args(["-timeout=30", "-rss_limit_mb=4096", "-print_final_stats=1"])
        .current_dir(root())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("run {}", program.display()))?;
    let (mut tail, mut executed) = (Vec::new(), None);
    for line in BufReader::new(child.stderr.take().context("no output")?).lines() {
        let line = line?;
        if let Some(units) = line.strip_prefix("stat::number_of_executed_units:") {
            executed = Some(units.trim().to_owned());
        }
        tail.push(line);
    }
    let status = child.wait()?;
    let executed = executed.unwrap_or_else(|| "an unknown number of".to_owned());
    eprintln!(
        "xtask: fuzz {name}: {executed} inputs, {status}, {:.0} s",
        started.elapsed().as_secs_f64()
    );
    if !status.success() {
        let from = tail.len().saturating_sub(60);
        eprintln!("{}", tail[from..].join("\n"));
        eprintln!(
            "xtask: the input is in {}; {} INPUT runs it again",
            artifacts.display(),
            program.display()
        );
    }
    Ok(status.success())
}
