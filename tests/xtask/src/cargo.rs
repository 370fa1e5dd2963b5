//! Runs Cargo, and reads what it has built.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

/// Argument of cargo for a build that is repeated after each edit.
pub const INCREMENTAL: &str = "--config=build.incremental=true";

/// Arguments that give dependencies the same features in every build. See `tests/features`.
pub const SHARED_FEATURES: [&str; 2] = ["--package=outbox-test-features", "--package=outbox-cli"];
/// With those, builds the binary and the tests with every adapter.
pub const BROKERS: &str = "--features=outbox-test-features/brokers,outbox-cli/test-brokers";
/// With those, lets the tests start PostgreSQL in a container.
pub const DOCKER: &str = "--features=outbox-test-features/docker";

/// Returns the workspace's directory.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .unwrap_or(Path::new("."))
}

/// `cargo ARGUMENTS` in the workspace.
pub fn cargo<I: IntoIterator<Item = S>, S: AsRef<OsStr>>(arguments: I) -> Command {
    let mut command = Command::new(program());
    command.args(arguments).current_dir(root());
    without_package_variables(&mut command);
    with_installed_openssl(&mut command);
    with_huge_pages(&mut command);
    if command.get_args().all(|argument| argument != "--release") {
        command.envs(installed_jemalloc().map(|library| ("JEMALLOC_OVERRIDE", library)));
    }
    // Incremental state slows a cold build and takes gigabytes. Commands that are repeated after
    // each edit turn it back on with `INCREMENTAL`.
    command.env("CARGO_BUILD_INCREMENTAL", "false");
    command
}

/// Removes the variables that Cargo sets for xtask itself. Some build scripts watch them, so a
/// Cargo that inherits them rebuilds the TLS libraries, and so does the next one that does not.
pub fn without_package_variables(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("CARGO_PKG_")
            || name.to_string_lossy().starts_with("CARGO_MANIFEST_")
        {
            command.env_remove(name);
        }
    }
}

/// Returns Cargo's description of the packages of the workspace in `source`.
///
/// # Errors
/// When Cargo fails.
pub fn metadata(source: &Path) -> Result<serde_json::Value> {
    let mut command = cargo(["metadata", "--no-deps", "--format-version", "1"]);
    let output = command.current_dir(source).output();
    let output = output.context("failed to run cargo metadata")?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "cargo metadata failed: {error}");
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Links the machine's OpenSSL if there is one. Building it for librdkafka takes minutes.
pub fn with_installed_openssl(command: &mut Command) {
    let mut asked = Command::new("pkg-config");
    let is_there = asked
        .args(["--exists", "openssl"])
        .status()
        .is_ok_and(|status| status.success());
    if is_there {
        command.env("OPENSSL_NO_VENDOR", "1");
    }
}

/// Makes rustc's allocator ask for huge pages, where Linux gives them only on request. rustc then
/// causes a quarter of the page faults, which are expensive in a virtual machine.
fn with_huge_pages(command: &mut Command) {
    let mode = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    let is_on_request = mode.is_ok_and(|mode| mode.contains("[madvise]"));
    if is_on_request && std::env::var_os("MALLOC_CONF").is_none() {
        command.env("MALLOC_CONF", "thp:always,metadata_thp:always");
    }
}

/// Returns the machine's static jemalloc, if it is of the version that we bundle. Building that one
/// takes minutes. Releases and benchmarks always build it.
fn installed_jemalloc() -> Option<PathBuf> {
    let mut query = Command::new("pkg-config");
    query.args(["--variable=libdir", "jemalloc >= 5.3, jemalloc < 6"]);
    let output = String::from_utf8(query.output().ok()?.stdout).ok()?;
    let library = Path::new(output.split_whitespace().next()?).join("libjemalloc_pic.a");
    // Elsewhere, the crate expects a prefix on the symbols.
    (cfg!(target_os = "linux") && library.exists()).then_some(library)
}

/// Makes cargo check the workspace's crates with clippy.
pub fn with_clippy(command: &mut Command) -> &mut Command {
    command.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver")
}

/// Returns the Cargo that started this process, so that the toolchain stays the same.
pub fn program() -> PathBuf {
    std::env::var_os("CARGO").map_or_else(|| "cargo".into(), PathBuf::from)
}

/// Runs one step to its end, and prints how long it took.
///
/// # Errors
/// When the program could not be started; a step that ran and failed is `false`.
pub fn step(what: &str, command: &mut Command) -> Result<bool> {
    eprintln!("xtask: {what}");
    let started = Instant::now();
    let status = command
        .status()
        .with_context(|| format!("failed to run {command:?}"))?;
    let seconds = started.elapsed().as_secs_f64();
    match status.success() {
        true => eprintln!("xtask: {what}: ok ({seconds:.0} s)"),
        false => {
            eprintln!("xtask: {what}: FAILED ({status}, {seconds:.0} s)");
            crate::failures::note(what, Vec::new());
        }
    }
    Ok(status.success())
}

/// A program that cargo has built.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Program {
    /// `outbox-cli`.
    pub package: String,
    /// The target's name, or `lib` for a library's unit tests.
    pub name: String,
    /// Whether it runs tests.
    pub is_test: bool,
    /// The package's folder, in which its tests run.
    pub folder: PathBuf,
    /// The program itself.
    pub file: PathBuf,
}

/// Everything that a build has made or found up to date.
#[derive(Debug, Default)]
pub struct Built {
    /// Programs and test executables.
    pub programs: BTreeSet<Program>,
    /// The ids of all compiled packages.
    pub crates: BTreeSet<String>,
    /// The compiler's warnings. A library and its unit tests report the same ones.
    pub warnings: BTreeSet<String>,
}

impl Built {
    /// Returns the test executable `PACKAGE:TARGET`.
    pub fn tests(&self, executable: &str) -> Result<&Program> {
        let mut tests = self.programs.iter().filter(|program| program.is_test);
        tests
            .find(|one| executable.split_once(':') == Some((&one.package, &one.name)))
            .with_context(|| format!("cargo did not build the tests {executable}"))
    }

    /// The file of a program that is not a test.
    ///
    /// # Errors
    /// When the build has not made it.
    pub fn program(&self, name: &str) -> Result<&Path> {
        let found = self
            .programs
            .iter()
            .find(|one| !one.is_test && one.name == name);
        let found = found.with_context(|| format!("cargo did not build the program {name}"))?;
        Ok(&found.file)
    }
}

/// Builds; `None` when that failed.
///
/// # Errors
/// When cargo could not be started.
pub fn build(what: &str, arguments: &[&str]) -> Result<Option<Built>> {
    run_build(what, &mut cargo(arguments))
}

/// The same for a command of [`cargo`].
pub fn run_build(what: &str, command: &mut Command) -> Result<Option<Built>> {
    eprintln!("xtask: {what}");
    let started = Instant::now();
    let mut child = command
        .args(["--message-format", "json"])
        .stdout(Stdio::piped())
        .spawn()
        .context("failed to run cargo")?;
    let Some(stdout) = child.stdout.take() else {
        bail!("cargo has no output")
    };
    let mut built = Built::default();
    for line in BufReader::new(stdout).lines() {
        let message: serde_json::Value = serde_json::from_str(&line?).unwrap_or_default();
        built.programs.extend(program_of(&message));
        built
            .crates
            .extend(message["package_id"].as_str().map(str::to_owned));
        if let Some(text) = message["message"]["rendered"].as_str()
            && built.warnings.insert(text.to_owned())
        {
            eprint!("{text}");
        }
    }
    if !child.wait()?.success() {
        eprintln!("xtask: {what}: FAILED");
        return Ok(None);
    }
    let seconds = started.elapsed().as_secs_f64();
    eprintln!("xtask: {what}: ok ({seconds:.0} s)");
    Ok(Some(built))
}

/// Returns the name in Cargo's description of a target, or `lib` for a library.
pub fn target_name(target: &serde_json::Value) -> Option<&str> {
    match target["kind"][0].as_str() {
        Some("lib") => Some("lib"),
        _ => target["name"].as_str(),
    }
}

/// Returns the program that one of Cargo's messages reports, if any.
fn program_of(message: &serde_json::Value) -> Option<Program> {
    let file = message["executable"].as_str()?;
    let folder = Path::new(message["manifest_path"].as_str()?).parent()?;
    // `path+file:///…/relay#outbox-relay@0.1.0`, or `…/outbox-core#0.1.0` when the folder has the same name.
    let (source, version) = message["package_id"].as_str()?.rsplit_once('#')?;
    let package = match version.split_once('@') {
        Some((package, _)) => package,
        None => source.rsplit('/').next()?,
    };
    Some(Program {
        package: package.to_owned(),
        name: target_name(&message["target"])?.to_owned(),
        is_test: message["profile"]["test"] == true,
        folder: folder.to_owned(),
        file: file.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_package_is_named_either_way() {
        let message = |id: &str| {
            serde_json::json!({
                "package_id": id, "manifest_path": "/a/b/Cargo.toml", "executable": "/t/x",
                "target": {"name": "x"}, "profile": {"test": true}
            })
        };
        for id in [
            "path+file:///a/b#outbox-b@0.1.0",
            "path+file:///a/outbox-b#0.1.0",
        ] {
            let program = program_of(&message(id)).expect("a program");
            assert_eq!(program.package, "outbox-b");
        }
    }
}
