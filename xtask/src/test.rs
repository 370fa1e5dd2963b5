//! `cargo xtask test`: the quick loop, the default run, and `--all`.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use outbox_test_servers::isolation::isolate;

use crate::cargo::{
    Built, INCREMENTAL, Program, build, build_linted, cargo, metadata, patiently, root, step,
    with_clippy,
};
use crate::changes::{self, Scope};
use crate::lanes::{self, Job, LANES, LONG_LANES};
use crate::runner::{Ran, Show, run_tests};
use crate::tiers::{self, LONG, NOT_QUICK, ON_NEWEST, QUICK_BUILD, SAMPLES, Test, Tier};
use crate::totals::Totals;
use crate::{api, chaos, clients, failures, fuzz, pytest, setup, siege};

/// Test binaries of the tests package that run once more on the newest PostgreSQL, and on any that is asked for.
const OF_STORE: [&str; 1] = ["postgres"];
/// Always the whole workspace: another selection would rebuild the dependencies.
const WORKSPACE: [&str; 4] = [
    "test",
    "--workspace",
    "--no-run",
    "--features=outbox-cli/test-brokers,outbox-test-features/brokers",
];
/// Seconds for each fuzz target in `--all`.
const FUZZ_SECONDS: u32 = 10;
/// What `with_postgres` calls the newest PostgreSQL that is supported.
const NEWEST: &str = "newest";

/// The result of the steps that have run so far.
#[derive(Debug, Default)]
struct Outcome {
    totals: Totals,
    failed: bool,
}

impl Outcome {
    fn step(&mut self, passed: bool) {
        self.failed |= !passed;
    }

    fn tests(&mut self, ran: impl IntoIterator<Item = Ran>) {
        for ran in ran {
            self.step(ran.code == Some(0));
            self.totals += ran.totals;
        }
    }

    fn report(self) -> Result<bool> {
        report(self.totals, !self.failed)
    }
}

/// The tests of the core, the PostgreSQL and SQLite stores and the relay. Needs only Rust and PostgreSQL.
///
/// # Errors
/// When a step could not be started; `false` when one failed.
pub fn quick() -> Result<bool> {
    let started = Instant::now();
    let arguments: Vec<&str> = QUICK_BUILD
        .split_whitespace()
        .chain([INCREMENTAL])
        .collect();
    let Some(built) = build("build the quick tests", &arguments)? else {
        return report(Totals::default(), false);
    };
    let all = tiers::list(built.tests())?;
    tiers::check(NOT_QUICK, &all)?;
    let mut jobs = Job::select(&all, |test| test.tier() == Tier::Quick);
    jobs.iter_mut().for_each(Job::shorten);
    let mut outcome = Outcome::default();
    outcome.tests(lanes::run(&built, jobs, LANES)?);
    let left_out = all.iter().filter(|test| test.tier() > Tier::Quick).count();
    eprintln!("xtask: {left_out} tests of these suites are left to the longer runs");
    took("the quick loop", started);
    outcome.report()
}

/// What [`run`] runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Run {
    /// What CI runs.
    Default,
    /// Only what the default run leaves out.
    Long,
    /// Both.
    All,
}

/// The default run, the long suites, or both. With `since`, only the suites that the changes since
/// that commit can affect.
///
/// # Errors
/// When a step could not be started; `false` when one failed.
pub fn run(which: Run, since: Option<&str>) -> Result<bool> {
    let started = Instant::now();
    let changed = since.map(changes::files_since).transpose()?;
    setup::provide()?;
    let mut outcome = Outcome::default();
    outcome.step(check_format()?);
    let Some((built, warnings)) = build_linted("build and lint the tests", &WORKSPACE)? else {
        return report(Totals::default(), false);
    };
    match warnings {
        0 => eprintln!("xtask: lints: ok"),
        _ => {
            eprintln!("xtask: lints: FAILED ({warnings} warnings above)");
            failures::note("lints", Vec::new());
        }
    }
    outcome.step(warnings == 0);
    let mut all = tiers::list(built.tests())?;
    tiers::check(&[LONG, ON_NEWEST, SAMPLES].concat(), &all)?;
    let scope = match changed {
        Some(files) => Scope::affected_by(&files, &built)?,
        None => Scope::Everything,
    };
    eprintln!("xtask: selected: {scope}");
    all.retain(|test| scope.has_tests(test.program));
    if which != Run::Long {
        default_suites(which, &built, &all, &scope, &mut outcome)?;
        took("the Rust workspace", started);
        pytest_suites(&built, &pytest::DEFAULT, &scope, &mut outcome)?;
        took("the default run", started);
    }
    if which == Run::Default {
        let long = all.iter().filter(|test| test.tier() == Tier::Long).count();
        let on_newest = all.iter().filter(|test| is_on_newest(test)).count();
        eprintln!(
            "xtask: left to --all: {long} long tests, the pytest suites' long tests, the chaos \
             scenarios, the siege, fuzzing, \
             and all but {on_newest} tests on the newest PostgreSQL"
        );
    } else {
        long_suites(&built, &all, &scope, &mut outcome)?;
        took("the run with the long suites", started);
    }
    outcome.report()
}

/// Whether the default run repeats `test` on the newest PostgreSQL.
fn is_on_newest(test: &Test<'_>) -> bool {
    test.tier() < Tier::Long && test.is_in(ON_NEWEST)
}

fn took(what: &str, started: Instant) {
    let seconds = started.elapsed().as_secs();
    eprintln!("xtask: {what} took {} min {} s", seconds / 60, seconds % 60);
}

fn check_format() -> Result<bool> {
    let fuzz = "log-broker/fuzz/Cargo.toml";
    let workspace = step("format", &mut cargo(["fmt", "--all", "--check"]))?;
    let mut fuzz = cargo(["fmt", "--manifest-path", fuzz, "--check"]);
    Ok(step("format of the fuzz targets", &mut fuzz)? && workspace)
}

/// Every test that is not long, some again on the newest PostgreSQL, the static checks, and a short
/// chaos run.
fn default_suites(
    which: Run,
    built: &Built,
    all: &[Test<'_>],
    scope: &Scope,
    outcome: &mut Outcome,
) -> Result<()> {
    let mut jobs = Job::select(all, |test| test.tier() < Tier::Long);
    let again = Job::select(all, is_on_newest);
    jobs.extend(again.into_iter().map(|job| job.on(NEWEST)));
    if which == Run::Default {
        jobs.iter_mut().for_each(Job::shorten);
    }
    let (ran, (checks_passed, examples)) = beside_tests(built, jobs, LANES, static_checks)?;
    outcome.step(checks_passed);
    outcome.tests(ran.into_iter().chain([examples]));
    if scope.has("chaos") {
        outcome.step(chaos::run_as_tests(built, chaos::DEFAULT)?);
    }
    Ok(())
}

/// The long tests, the rest of the store's on the newest PostgreSQL, the chaos scenarios, a
/// short siege of the bundled broker, and each fuzz target.
fn long_suites(
    built: &Built,
    all: &[Test<'_>],
    scope: &Scope,
    outcome: &mut Outcome,
) -> Result<()> {
    let mut jobs = Job::select(all, |test| test.tier() == Tier::Long);
    let again = Job::select(all, |test| is_of_store(test.program) && !is_on_newest(test));
    jobs.extend(again.into_iter().map(|job| job.on(NEWEST)));
    let build_fuzzers = || {
        if !scope.has("fuzz") {
            return Ok(true);
        }
        step(
            "build the fuzz targets",
            &mut patiently(&fuzz::build_all()?),
        )
    };
    let (ran, fuzzers_built) = beside_tests(built, jobs, LONG_LANES, build_fuzzers)?;
    outcome.step(fuzzers_built);
    outcome.tests(ran);
    pytest_suites(built, &pytest::LONG, scope, outcome)?;
    if scope.has("chaos") {
        outcome.step(chaos::run_as_tests(built, chaos::LONG)?);
        outcome.step(siege::run_short(built)?);
    }
    if scope.has("fuzz") {
        let fuzzed = fuzz::run(None, FUZZ_SECONDS)?;
        outcome.step(fuzzed.is_some_and(|fuzzed| fuzzed.failed == 0));
        outcome.totals += fuzzed.unwrap_or_default();
    }
    Ok(())
}

fn pytest_suites(
    built: &Built,
    arguments: &[&str],
    scope: &Scope,
    outcome: &mut Outcome,
) -> Result<()> {
    if scope.has("clients") {
        outcome.tests([clients::run(built, arguments, Show::Live)?]);
    }
    for suite in pytest::SUITES.into_iter().filter(|suite| scope.has(suite)) {
        outcome.tests([pytest::run(built, suite, arguments, Show::Live)?]);
    }
    Ok(())
}

/// Runs `compile` at the same time as `jobs`, which mostly wait for servers.
fn beside_tests<T: Send>(
    built: &Built,
    jobs: Vec<Job<'_>>,
    lanes: usize,
    compile: impl FnOnce() -> Result<T> + Send,
) -> Result<(Vec<Ran>, T)> {
    std::thread::scope(|scope| {
        let compiled = scope.spawn(compile);
        let ran = lanes::run(built, jobs, lanes);
        let compiled = compiled.join();
        let compiled = compiled.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        Ok((ran?, compiled?))
    })
}

/// Docs, the Rust API and doc tests, one at a time: cargo locks its target directory.
fn static_checks() -> Result<(bool, Ran)> {
    let passed = api::check(|docs| patiently(&docs))?;
    let mut doc_tests = cargo(["test", "--workspace", "--no-fail-fast", "--doc"]);
    let examples = run_tests(
        "examples in the documentation",
        &mut patiently(with_clippy(&mut doc_tests)),
        Show::SuiteBySuite,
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
    let selected = built
        .tests()
        .filter(|tests| tests.name == name || without_prefix(&tests.package) == name);
    one_by_one(&built, selected, major)
}

/// The random DBA test with the range `seeds`, on every server.
///
/// # Errors
/// When something could not be started; `false` when a seed failed.
pub fn dba(seeds: &str) -> Result<bool> {
    setup::provide()?;
    let mut outcome = Outcome::default();
    let Some(built) = build_tests()? else {
        return report(Totals::default(), false);
    };
    let test = built.tests().find(|tests| tests.name == "dba");
    let test = test.context("cargo built no dba test")?;
    let server = lanes::own_server(&built)?;
    let mut command = Command::new(&test.file);
    command.arg("--nocapture").env("OUTBOX_DBA_SEEDS", seeds);
    server.serve(isolate(&mut command).current_dir(&test.folder));
    outcome.tests([run_tests("DBA operations", &mut command, Show::Live)?]);
    outcome.report()
}

/// The client packages and the docs site, or one of [`pytest::SUITES`]. `arguments` go to pytest.
///
/// # Errors
/// When something could not be started; `false` when a test failed.
pub fn with_pytest(suite: &str, arguments: &[&str]) -> Result<bool> {
    setup::provide()?;
    let mut outcome = Outcome::default();
    match build_tests()? {
        Some(built) => outcome.tests([match suite {
            "clients" => clients::run(&built, arguments, Show::Live)?,
            _ => pytest::run(&built, suite, arguments, Show::Live)?,
        }]),
        None => outcome.step(false),
    }
    outcome.report()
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
        let job = Job::new(tests);
        let ran = match &own {
            Some(server) => Some(lanes::run_one(&job, server, "", Show::Live)?),
            None => lanes::run_on(built, &job, major.unwrap_or(NEWEST), Show::Live)?,
        };
        passed &= ran.is_some_and(|ran| ran.code == Some(0));
        totals += ran.map_or_else(Totals::default, |ran| ran.totals);
    }
    report(totals, passed)
}

/// The build for single suites, which is repeated after each edit.
fn build_tests() -> Result<Option<Built>> {
    let arguments = [&WORKSPACE[..], &[INCREMENTAL]].concat();
    build("build the tests", &arguments)
}

fn of_store(built: &Built) -> impl Iterator<Item = &Program> {
    built.tests().filter(|tests| is_of_store(tests))
}

fn is_of_store(tests: &Program) -> bool {
    tests.package == "outbox-tests" && OF_STORE.contains(&tests.name.as_str())
}

/// The runner's own summary, last and alone on its line.
#[allow(
    clippy::print_stdout,
    reason = "the summary is what this program is for"
)]
pub fn report(totals: Totals, passed: bool) -> Result<bool> {
    failures::repeat();
    println!("{totals}");
    if !passed {
        eprintln!("xtask: FAILED");
    }
    Ok(passed)
}

/// What [`suite`] can run: the packages, without `outbox-`, and their test binaries.
fn suites() -> Result<BTreeSet<String>> {
    let metadata = metadata(root())?;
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
