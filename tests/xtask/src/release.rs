//! `cargo xtask release add`: records what a release stores and offers.
//!
//! The recorders are tests in `tests/cli/releases/` and `migrations/src/derive/`. Variables point
//! them at the release's binary and at a directory that is kept.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::cargo::{BROKERS, SHARED_FEATURES, cargo, root, run_build, step};
use crate::git::git;
use crate::runner::output;
use crate::{api, record, schema};

/// Holds the records of all interfaces, and one directory of data per release.
pub const DIRECTORY: &str = "tests/releases";
/// Files that the recorders must write, and that go into the release's directory.
const FIXTURES: [&str; 5] = [
    "ledger.json",
    "log.tar.xz",
    "mysql.sql.xz",
    "postgres.sql.xz",
    "sqlite.db.xz",
];
/// File name of the recorders' snapshot, and of the record to which it is appended.
const SURFACE: &str = "surface.txt";
/// File name of the last release's schema, from which `cargo xtask schema` derives a migration.
const SCHEMA: &str = "schema.txt";

#[derive(Debug, Default, PartialEq, Eq)]
struct Arguments {
    commit: Option<String>,
    binary: Option<PathBuf>,
    into: Option<PathBuf>,
}

impl Arguments {
    fn parse(mut words: &[&str]) -> Result<Self> {
        let mut parsed = Self::default();
        while let [word, rest @ ..] = words {
            words = rest;
            let path = match *word {
                "--binary" => &mut parsed.binary,
                "--into" => &mut parsed.into,
                commit if parsed.commit.is_none() && !commit.starts_with('-') => {
                    parsed.commit = Some(commit.to_owned());
                    continue;
                }
                _ => bail!("unexpected argument {word:?}. Hint: run cargo xtask for the usage"),
            };
            let [value, rest @ ..] = words else {
                bail!("{word} needs a path");
            };
            *path = Some(std::path::absolute(value)?);
            words = rest;
        }
        Ok(parsed)
    }
}

/// Writes the fixtures of a commit (default `HEAD`) into a new directory, and appends its new facts
/// to the records.
///
/// # Errors
/// If the directory exists or a step fails. Nothing is written before every step has passed.
pub fn add(words: &[&str]) -> Result<bool> {
    let arguments = Arguments::parse(words)?;
    let commit = format!(
        "{}^{{commit}}",
        arguments.commit.as_deref().unwrap_or("HEAD")
    );
    let commit = output(git().args(["rev-parse", "--verify", "--short=8", &commit]))?;
    let releases = arguments.into.unwrap_or_else(|| root().join(DIRECTORY));
    let into = releases.join(&commit);
    ensure!(
        !into.exists(),
        "{} exists, and a recorded release is never replaced. Hint: pass --into DIRECTORY",
        into.display()
    );
    let target = api::target_directory()?;
    let work = target.join("releases").join(&commit);
    if work.exists() {
        std::fs::remove_dir_all(&work)?;
    }
    let recorded = work.join("recorded");
    std::fs::create_dir_all(&recorded)?;

    let source = source(&commit, &work)?;
    let binary = match arguments.binary {
        Some(binary) => binary,
        None => build_binary(&source, &target, &work)?,
    };
    let version = output(Command::new(&binary).arg("--version"))?;
    eprintln!("xtask: recording {version} as {commit}");
    run_recorders(&binary, &source, &recorded)?;
    let surface = std::fs::read_to_string(recorded.join(SURFACE))?;
    let surface = record::append(&read_record(&releases, SURFACE)?, &commit, &surface);
    let api = api::snapshot(&source)?;
    let api = api::append(&read_record(&releases, api::SNAPSHOT)?, &commit, &api);

    std::fs::create_dir_all(&into)?;
    for file in FIXTURES {
        std::fs::copy(recorded.join(file), into.join(file))?;
    }
    std::fs::copy(recorded.join(SCHEMA), releases.join(SCHEMA))?;
    std::fs::write(releases.join(SURFACE), surface)?;
    std::fs::write(releases.join(api::SNAPSHOT), api)?;
    std::fs::remove_dir_all(&work)?;
    eprintln!("xtask: wrote {}", into.display());
    Ok(true)
}

/// Returns the text of a record, which is empty before the first release.
fn read_record(releases: &Path, name: &str) -> Result<String> {
    match std::fs::read_to_string(releases.join(name)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        text => text.with_context(|| format!("failed to read {name}")),
    }
}

/// Returns a directory with the commit's files: the working tree if it has them, else an export.
fn source(commit: &str, work: &Path) -> Result<PathBuf> {
    if output(git().args(["diff", "--name-only", commit, "--"]))?.is_empty() {
        return Ok(root().to_owned());
    }
    let (archive, source) = (work.join("source.tar"), work.join("source"));
    std::fs::create_dir(&source)?;
    output(git().args(["archive", commit, "--output"]).arg(&archive))?;
    // Cargo compares modification times, so the files must be newer than any earlier build.
    let mut tar = Command::new("tar");
    output(tar.arg("-xmf").arg(archive).current_dir(&source))?;
    Ok(source)
}

/// Makes a Cargo command build the workspace in `source`, reusing the dependencies in `target`.
pub fn build_in(command: &mut Command, source: &Path, target: &Path) {
    command.current_dir(source).env("CARGO_TARGET_DIR", target);
    if source != root() {
        // Cargo would take another commit's artifacts for those of the working tree. It names them
        // differently under a wrapper, and `env` is a wrapper that changes nothing.
        command.env("RUSTC_WORKSPACE_WRAPPER", "env");
    }
}

/// Builds `outbox` with every adapter and copies it, because the next build replaces it.
fn build_binary(source: &Path, target: &Path, work: &Path) -> Result<PathBuf> {
    let mut command = cargo(["build", "--bin=outbox", BROKERS]);
    command.args(SHARED_FEATURES);
    build_in(&mut command, source, target);
    ensure!(step("build the release", &mut command)?, "the build failed");
    let copy = work.join("outbox");
    std::fs::copy(target.join("debug/outbox"), &copy)?;
    Ok(copy)
}

fn run_recorders(binary: &Path, source: &Path, into: &Path) -> Result<()> {
    let mut build = cargo(["test", "--no-run", "--test=cli", BROKERS]);
    let built = run_build("build the recorders", build.args(SHARED_FEATURES))?;
    let built = built.context("the build failed")?;
    let tests = built.tests("outbox-cli:cli")?;
    let mut command = Command::new(&tests.file);
    command
        .arg("releases::recording::")
        .current_dir(&tests.folder)
        .env("OUTBOX_TEST_RELEASE_BINARY", binary);
    for mut recorder in [command, schema::test("recorded_schema_needs_no_migration")] {
        recorder
            .env("OUTBOX_TEST_RELEASE_SOURCE", source)
            .env("OUTBOX_TEST_RELEASE_INTO", into);
        ensure!(step("record", &mut recorder)?, "recording failed");
    }
    for file in FIXTURES.into_iter().chain([SURFACE, SCHEMA]) {
        ensure!(into.join(file).exists(), "the recorders wrote no {file}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_parsed_in_any_order() {
        let parsed = Arguments::parse(&["--into", "/a", "v1", "--binary", "/b"]).expect("valid");
        let expected = Arguments {
            commit: Some("v1".to_owned()),
            binary: Some("/b".into()),
            into: Some("/a".into()),
        };
        assert_eq!(parsed, expected);
        for wrong in [&["--into"][..], &["v1", "v2"], &["--force"]] {
            assert!(Arguments::parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
