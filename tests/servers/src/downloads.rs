//! Finds the servers' programs on this machine, or downloads them once into Cargo's target
//! directory.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::isolation::allow_downloads;

/// Calls `make` to fill the directory `name`, unless an earlier run did so with the same `recipe`
/// of versions and sources.
///
/// # Errors
/// Those of `make`; the next run then tries again.
pub fn keep(name: &str, recipe: &str, make: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let all = target_folder()?.join("servers");
    std::fs::create_dir_all(&all)?;
    let folder = all.join(name);
    // Test binaries run one after another, but two people may run them at once.
    let lock = File::create(all.join(format!("{name}.lock")))?;
    lock.lock()
        .with_context(|| format!("failed to lock {}", folder.display()))?;
    let done = folder.join("recipe");
    if !std::fs::read_to_string(&done).is_ok_and(|kept| kept == recipe) {
        if folder.exists() {
            std::fs::remove_dir_all(&folder)?;
        }
        std::fs::create_dir(&folder)?;
        make(&folder)?;
        std::fs::write(done, recipe)?;
    }
    Ok(folder)
}

/// Installs one `version` of `packages` from conda-forge, and returns the environment's directory.
pub(crate) fn conda(name: &str, version: &str, packages: &[&str]) -> Result<PathBuf> {
    let kept = keep(&format!("{name}-{version}"), version, |folder| {
        install_conda(&folder.join("env"), version, packages)
    });
    Ok(kept?.join("env"))
}

/// Installs one `version` of `packages` from conda-forge into the new directory `prefix`.
///
/// # Errors
/// When micromamba is missing or fails.
pub fn install_conda(prefix: &Path, version: &str, packages: &[&str]) -> Result<()> {
    let mut create = Command::new("micromamba");
    create
        .args(["create", "--quiet", "--yes", "--override-channels"])
        .args(["--channel", "conda-forge", "--prefix"])
        .arg(prefix)
        .args(packages.iter().map(|name| format!("{name}={version}")));
    let purpose = format!("install {}", packages.join(", "));
    run(&mut create, &purpose, "install micromamba")
}

/// A program of this machine.
///
/// # Errors
/// When it is missing: with Debian's package that brings it.
pub fn installed(program: &str, package: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    // Servers and Go's own installer use directories outside the default PATH.
    std::env::split_paths(&path)
        .chain(["/usr/sbin", "/usr/local/sbin", "/usr/local/go/bin"].map(PathBuf::from))
        .map(|folder| folder.join(program))
        .find(|file| file.is_file())
        .with_context(|| format!("{program} is missing: install it (Debian: {package})"))
}

/// `go VERB` for a server that only tests use: without optimization or debug information, which
/// take much of the compiler's time.
///
/// # Errors
/// When Go is missing.
pub(crate) fn go(verb: &str) -> Result<Command> {
    let mut go = Command::new(installed("go", "golang-go")?);
    go.args([verb, "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w"]);
    go.env("GOGC", "800");
    Ok(go)
}

/// A folder `name` with packages from PyPI, their programs in `bin`; filled once.
///
/// # Errors
/// When Python or a package cannot be installed.
pub(crate) fn python(name: &str, packages: &[&str]) -> Result<PathBuf> {
    const CURE: &str = "install Python 3 with venv (Debian: python3-venv)";
    keep(name, &packages.join(" "), |folder| {
        let mut venv = Command::new("python3");
        venv.args(["-m", "venv"]).arg(folder);
        run(&mut venv, &format!("make a folder for {name}"), CURE)?;
        let mut pip = Command::new(folder.join("bin/pip"));
        pip.args(["install", "--quiet", "--disable-pip-version-check"])
            .arg("--no-compile")
            .args(packages);
        run(&mut pip, &format!("install {name}"), CURE)
    })
}

/// The folder of the running program's profile, such as `target/debug`.
///
/// # Errors
/// When that program lies elsewhere.
pub fn profile_folder() -> Result<PathBuf> {
    let own = std::env::current_exe().context("failed to find the running program")?;
    // The depth of a test's executable differs between versions of Cargo.
    own.ancestors()
        .find(|folder| folder.join(".cargo-lock").exists())
        .map(Path::to_owned)
        .with_context(|| format!("{} is not in cargo's target folder", own.display()))
}

/// Cargo's target folder, which holds the program that runs.
///
/// # Errors
/// When that program lies elsewhere.
pub fn target_folder() -> Result<PathBuf> {
    let mut folder = profile_folder()?;
    folder.pop();
    Ok(folder)
}

/// Runs a tool to its end. `purpose` completes "failed to …", and `cure` says what to install when the tool
/// is not there.
///
/// # Errors
/// When it cannot start or fails. The error has the end of its output.
pub fn run(command: &mut Command, purpose: &str, cure: &str) -> Result<()> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = match allow_downloads(command).stdin(Stdio::null()).output() {
        Ok(output) => output,
        Err(error) => bail!("failed to {purpose}: cannot run {program} ({error}): {cure}"),
    };
    if !output.status.success() {
        let said = [output.stdout, output.stderr].concat();
        let said = String::from_utf8_lossy(&said);
        let lines: Vec<&str> = said.lines().collect();
        let end = lines[lines.len().saturating_sub(15)..].join("\n");
        bail!(
            "failed to {purpose}: {program} ended with {}:\n{end}",
            output.status
        );
    }
    Ok(())
}
