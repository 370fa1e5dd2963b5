//! Builds the executables of one suite, and no others.

use std::process::Command;
use std::sync::LazyLock;

use anyhow::{Context, Result};

use super::{FILE, Suite, Tests};
use crate::cargo::{self, BROKERS, Built, DOCKER, INCREMENTAL, SHARED_FEATURES, metadata, root};

/// Whether a Docker engine runs. The tests then build its client.
pub(super) static HAS_DOCKER: LazyLock<bool> = LazyLock::new(|| {
    let output = Command::new("docker").arg("version").output();
    output.is_ok_and(|output| output.status.success())
});

/// A target of a package in the workspace.
pub(super) struct Target {
    pub(super) package: String,
    /// `lib` for a library.
    pub(super) name: String,
    /// `lib`, `bin`, `test` or `example`, as in Cargo's flags.
    pub(super) kind: String,
    pub(super) has_tests: bool,
}

/// Returns every target of the workspace.
pub(super) fn targets() -> Result<Vec<Target>> {
    let (metadata, mut all) = (metadata(root())?, Vec::new());
    for package in metadata["packages"].as_array().into_iter().flatten() {
        for target in package["targets"].as_array().into_iter().flatten() {
            all.push(Target {
                package: package["name"].as_str().unwrap_or_default().to_owned(),
                name: cargo::target_name(target).unwrap_or_default().to_owned(),
                kind: target["kind"][0].as_str().unwrap_or_default().to_owned(),
                has_tests: target["test"] == true,
            });
        }
    }
    Ok(all)
}

/// Returns the targets that hold the suite's Rust tests, and those of its programs.
pub(super) fn resolve<'a>(suite: &Suite, all: &'a [Target]) -> Result<[Vec<&'a Target>; 2]> {
    let tests = suite.tests.iter().filter_map(Tests::cargo_target);
    let tests = tests.map(|(package, name)| {
        all.iter()
            .find(|one| one.has_tests && one.package == package && one.name == name)
            .with_context(|| format!("{FILE} names {package}:{name}, which has no tests"))
    });
    let programs = (suite.programs.iter().map(String::as_str))
        .chain(suite.has_pytest().then_some("outbox"))
        .chain((!suite.tests.is_empty()).then_some("with_postgres"));
    let programs = programs.map(|name| {
        all.iter()
            .find(|one| one.name == name && one.kind != "test")
            .with_context(|| format!("{FILE} names {name}, which is no program or example"))
    });
    Ok([
        tests.collect::<Result<_>>()?,
        programs.collect::<Result<_>>()?,
    ])
}

/// Builds the suite's tests and programs.
pub(super) fn build(suite: &Suite, is_incremental: bool) -> Result<Built> {
    let all = targets()?;
    let [tests, programs] = resolve(suite, &all)?;
    // `--lib` applies to every selected package, so unit tests need a command of their own.
    let (unit, others): (Vec<_>, Vec<_>) = tests.into_iter().partition(|one| one.kind == "lib");
    let mut built = Built::default();
    for (what, verb, targets) in [
        ("build the tests", "test --no-run", others),
        ("build the unit tests", "test --no-run --lib", unit),
        ("build the programs", "build", programs),
    ] {
        if targets.is_empty() {
            continue;
        }
        let mut command = cargo::cargo(verb.split(' ').chain(SHARED_FEATURES));
        command.args(suite.brokers.then_some(BROKERS));
        command.args((suite.docker || *HAS_DOCKER).then_some(DOCKER));
        command.args(is_incremental.then_some(INCREMENTAL));
        for target in targets {
            command.args(["--package", &target.package]);
            if target.kind != "lib" {
                command.arg(format!("--{}={}", target.kind, target.name));
            }
        }
        let more = cargo::run_build(what, &mut command)?.context("the build failed")?;
        built.crates.extend(more.crates);
        built.programs.extend(more.programs);
    }
    Ok(built)
}
