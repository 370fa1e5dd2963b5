//! `cargo xtask test`: everything that must hold.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::cargo::{Built, Program, build, cargo, patiently, step};
use crate::lanes::{self, Job};
use crate::runner::{Ran, Show, run_tests};
use crate::totals::Totals;
use crate::{chaos, fuzz, setup, siege};

/// Test binaries of the tests package that run once more on the newest PostgreSQL, and on any that is asked for.
const OF_STORE: [&str; 2] = ["store", "postgres"];
/// Seconds for each fuzz target beside the tests.
const FUZZ_SECONDS: u32 = 10;
/// What `with_postgres` calls the newest PostgreSQL that is supported.
const NEWEST: &str = "newest";

/// Format, all tests, those of the store again on the newest PostgreSQL, lints, docs, the short runs of the
/// outside witness and of the siege, and each fuzz target for a few seconds.
///
/// # Errors
/// When a step could not be started; `false` when one failed.
pub fn everything() -> Result<bool> {
    setup::provide()?;
    let mut passed = step("format", &mut cargo(["fmt", "--all", "--check"]))?;
    passed &= step(
        "format of the fuzz targets",
        &mut cargo([
            "fmt",
            "--manifest-path",
            "log-broker/fuzz/Cargo.toml",
            "--check",
        ]),
    )?;
    let Some(built) = build_tests()? else {
        return report(Totals::default(), false);
    };
    let all = tests(&built).map(|tests| Job { tests, major: None });
    let again = of_store(&built).map(|tests| Job {
        tests,
        major: Some(NEWEST),
    });
    let jobs = again.chain(all).collect();
    let (ran, beside) = std::thread::scope(|scope| {
        let beside = scope.spawn(in_the_time_that_tests_leave);
        let ran = lanes::run(&built, jobs);
        let beside = beside.join();
        (
            ran,
            beside.unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        )
    });
    let (steps_passed, examples) = beside?;
    passed &= steps_passed;
    let mut totals = Totals::default();
    for ran in ran?.into_iter().chain([examples]) {
        passed &= ran.code == Some(0);
        totals += ran.totals;
    }
    passed &= chaos::run_short(&built)?;
    passed &= siege::run_short(&built)?;
    let fuzzed = fuzz::run(None, FUZZ_SECONDS)?;
    passed &= fuzzed.is_some_and(|fuzzed| fuzzed.failed == 0);
    totals += fuzzed.unwrap_or_default();
    report(totals, passed)
}

/// What only compiles runs beside the tests, which mostly wait. One after another: cargo locks its folder.
fn in_the_time_that_tests_leave() -> Result<(bool, Ran)> {
    let lints = [
        "clippy",
        "--workspace",
        "--all-targets",
        "--",
        "-D",
        "warnings",
    ];
    let mut passed = step("lints", &mut patiently(&cargo(lints)))?;
    let mut docs = cargo(["doc", "--workspace", "--no-deps"]);
    docs.env("RUSTDOCFLAGS", "-D warnings");
    passed &= step("docs", &mut patiently(&docs))?;
    let examples = run_tests(
        "examples in the documentation",
        &mut patiently(&cargo(["test", "--workspace", "--no-fail-fast", "--doc"])),
        Show::SuiteBySuite,
    )?;
    passed &= step(
        "build the fuzz targets",
        &mut patiently(&fuzz::build_all()?),
    )?;
    Ok((passed, examples))
}

/// One suite: a test binary such as `cli`, or a package such as `core`. On the machine's own PostgreSQL, or on that of
/// another `major` version.
///
/// # Errors
/// When there is no such suite, or something could not be started; `false` when a test failed.
pub fn suite(name: &str, major: Option<&str>) -> Result<bool> {
    let (known, name) = (suites()?, without_prefix(name));
    if !known.contains(name) {
        let known: Vec<String> = known.into_iter().collect();
        bail!(
            "there is no suite {name:?}; there are: {}",
            known.join(", ")
        );
    }
    setup::provide()?;
    let Some(built) = build_tests()? else {
        return report(Totals::default(), false);
    };
    let selected =
        tests(&built).filter(|tests| tests.name == name || without_prefix(&tests.package) == name);
    one_by_one(&built, selected, major)
}

/// The store's suites on another `major` version of PostgreSQL.
///
/// # Errors
/// When something could not be started; `false` when a test failed.
pub fn on_major(major: &str) -> Result<bool> {
    setup::provide()?;
    match build_tests()? {
        Some(built) => one_by_one(&built, of_store(&built), Some(major)),
        None => report(Totals::default(), false),
    }
}

fn one_by_one<'a>(
    built: &Built,
    selected: impl Iterator<Item = &'a Program>,
    major: Option<&str>,
) -> Result<bool> {
    let (mut totals, mut passed) = (Totals::default(), true);
    let own = match major {
        None => Some(lanes::own_server(built)?),
        Some(_) => None,
    };
    for tests in selected {
        let ran = match &own {
            Some(server) => Some(lanes::run_one(tests, server, "", Show::Live)?),
            None => lanes::run_on(built, tests, major.unwrap_or(NEWEST), Show::Live)?,
        };
        passed &= ran.is_some_and(|ran| ran.code == Some(0));
        totals += ran.map_or_else(Totals::default, |ran| ran.totals);
    }
    report(totals, passed)
}

/// Everything is built once, by the same arguments for every run.
fn build_tests() -> Result<Option<Built>> {
    build("build the tests", &["test", "--workspace", "--no-run"])
}

fn tests(built: &Built) -> impl Iterator<Item = &Program> {
    built.0.iter().filter(|program| program.is_test)
}

fn of_store(built: &Built) -> impl Iterator<Item = &Program> {
    tests(built)
        .filter(|tests| tests.package == "outbox-tests" && OF_STORE.contains(&tests.name.as_str()))
}

/// The runner's own summary, last and alone on its line.
#[allow(
    clippy::print_stdout,
    reason = "the summary is what this program is for"
)]
pub fn report(totals: Totals, passed: bool) -> Result<bool> {
    println!("{totals}");
    if !passed {
        eprintln!("xtask: FAILED");
    }
    Ok(passed)
}

/// What [`suite`] can run: the packages, without `outbox-`, and their test binaries.
fn suites() -> Result<BTreeSet<String>> {
    let mut asked: Command = cargo(["metadata", "--no-deps", "--format-version", "1"]);
    let output = asked.output().context("failed to run cargo metadata")?;
    let metadata: serde_json::Value =
        serde_json::from_slice(&output.stdout).context("failed to read cargo metadata")?;
    let mut names = BTreeSet::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        names.extend(
            package["name"]
                .as_str()
                .map(|name| without_prefix(name).to_owned()),
        );
        for target in package["targets"].as_array().into_iter().flatten() {
            if target["kind"][0] == "test" {
                names.extend(target["name"].as_str().map(str::to_owned));
            }
        }
    }
    Ok(names)
}

fn without_prefix(package: &str) -> &str {
    package.strip_prefix("outbox-").unwrap_or(package)
}
