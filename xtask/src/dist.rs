//! `cargo xtask dist`: what people install, packed for the architecture of this machine.
//!
//! The program holds every kind of broker and all that it needs, OpenSSL included, except for the C library: a
//! static one could not ask the machine's own name services. So it runs wherever the C library is not older than
//! where it was built.

mod licences;

use std::env::consts::{ARCH, OS};
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use outbox_test_servers::downloads::{installed, target_folder};

use crate::cargo::{program, root, step};

/// Largest program that is still worth a download.
const BYTES_MAX: u64 = 60 * 1024 * 1024;

/// What the program may expect of a machine: the C library, and what the compiler's own run-time is in.
const LIBRARIES: [&str; 4] = ["libc.so.6", "libm.so.6", "libgcc_s.so.1", "ld-linux"];

/// What lies beside the program in the archive.
const FILES: [&str; 7] = [
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "packaging/outbox.toml",
    "packaging/outbox-relay.service",
    "packaging/outbox-broker.service",
    "packaging/monitoring/prometheus-alerts.yaml",
    "packaging/monitoring/grafana-dashboard.json",
];

/// The file in the archive that holds the licences of the linked crates.
const OTHER_LICENCES: &str = "LICENSES-OF-OTHERS.txt";

/// Shells, and how each wants its script to be called.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "outbox.bash"),
    ("fish", "outbox.fish"),
    ("zsh", "_outbox"),
];

/// Builds the program, looks at it, and writes the archive and the Debian package to `target/archive`.
///
/// # Errors
/// When it would not run elsewhere, is too large, or names a commit that it was not built from; `false` when it could
/// not be built.
pub fn run() -> Result<bool> {
    expect_commit()?;
    let mut build = Command::new(program());
    build
        .args(["build", "--locked", "--profile", "dist"])
        .args(["--package", "outbox-cli", "--features", "full"])
        .current_dir(root())
        // Not the machine's own OpenSSL, which others do not have in this version.
        .env_remove("OPENSSL_NO_VENDOR");
    if !step("build what is installed", &mut build)? {
        return Ok(false);
    }
    let target = target_folder()?;
    let program = target.join("dist/outbox");
    let glibc = expect_portable(&program)?;
    let version = said(Command::new(&program).arg("--version"))?;
    let version = version.split_whitespace().nth(1).context("no version")?;
    let name = format!("outbox-{version}-{ARCH}-{OS}");
    let archives = target.join("archive");
    let mut files = vec![pack(&program, &archives, &name)?];
    files.extend(debian_package(&archives.join(name), &archives)?);
    let sums = said(
        Command::new("sha256sum")
            .args(&files)
            .current_dir(&archives),
    )?;
    fs::write(archives.join("SHA256SUMS"), sums)?;
    eprintln!(
        "xtask: wrote {} to {}",
        files.join(" and "),
        archives.display()
    );
    eprintln!("xtask: the binary needs {glibc} or newer");
    Ok(true)
}

/// The program names the commit that it was built from, so there must be no more to it. A source without its history, or
/// whoever names something else, is not asked.
fn expect_commit() -> Result<()> {
    if std::env::var_os("OUTBOX_COMMIT").is_some() || !root().join(".git").exists() {
        return Ok(());
    }
    let changes = said(Command::new("git").args(["status", "--porcelain"]))?;
    ensure!(
        changes.is_empty(),
        "these files are not as in the commit that `outbox --version` would name. Cure: commit them, or set \
         OUTBOX_COMMIT to what it should say\n{changes}"
    );
    Ok(())
}

/// Looks whether the program runs on other machines, and answers with the oldest C library that it does with.
fn expect_portable(program: &Path) -> Result<String> {
    let bytes = fs::metadata(program)?.len();
    ensure!(
        bytes <= BYTES_MAX,
        "{} has {bytes} bytes, and may have {BYTES_MAX}",
        program.display()
    );
    eprintln!("xtask: the program has {bytes} bytes");
    let headers = said(
        Command::new("objdump")
            .arg("--private-headers")
            .arg(program),
    )?;
    let words = || headers.lines().map(|line| line.split_whitespace());
    for mut line in words().filter(|line| line.clone().next() == Some("NEEDED")) {
        let library = line.nth(1).unwrap_or_default();
        ensure!(
            LIBRARIES.iter().any(|known| library.starts_with(known)),
            "{} needs {library}, which is not on every machine",
            program.display()
        );
    }
    let versions = words().filter_map(|mut line| line.nth(3)?.strip_prefix("GLIBC_"));
    let newest = versions.max_by_key(|version| numbers(version));
    let newest = newest.context("objdump names no version of the C library")?;
    Ok(format!("glibc {newest}"))
}

/// `2.34` as 2 and 34, for 2.4 is older.
fn numbers(version: &str) -> Vec<u32> {
    let parts = version.split('.').map(str::parse);
    parts.map(Result::unwrap_or_default).collect()
}

/// Fills the directory `name`, packs it into an archive, and returns the archive's file name.
fn pack(program: &Path, archives: &Path, name: &str) -> Result<String> {
    if archives.exists() {
        fs::remove_dir_all(archives)?;
    }
    let folder = archives.join(name);
    let completions = folder.join("completions");
    fs::create_dir_all(&completions)?;
    fs::copy(program, folder.join("outbox"))?;
    for file in FILES.map(|file| root().join(file)) {
        let name = file.file_name().context("a file without a name")?;
        fs::copy(&file, folder.join(name)).with_context(|| file.display().to_string())?;
    }
    for (shell, file) in COMPLETIONS {
        let script = said(Command::new(program).args(["completions", shell]))?;
        fs::write(completions.join(file), script)?;
    }
    fs::write(folder.join(OTHER_LICENCES), licences::collect()?)?;
    let archive = format!("{name}.tar.gz");
    let owner = ["--owner=0", "--group=0", "--numeric-owner", "--sort=name"];
    let mut tar = Command::new("tar");
    said(
        tar.args(owner)
            .args(["-czf", &archive, name])
            .current_dir(archives),
    )?;
    Ok(archive)
}

/// Builds the Debian package from the archive's `contents`, and returns its file name.
///
/// Returns `None` on other systems, because the package's dependencies come from dpkg's database.
fn debian_package(contents: &Path, archives: &Path) -> Result<Option<String>> {
    if !Path::new("/etc/debian_version").exists()
        || installed("dpkg-shlibdeps", "dpkg-dev").is_err()
    {
        eprintln!("xtask: skipped the Debian package: it needs Debian or Ubuntu with dpkg-dev");
        return Ok(None);
    }
    let name = said(
        Command::new(root().join("packaging/debian/build"))
            .args([contents.join("outbox"), contents.join(OTHER_LICENCES)])
            .arg(archives),
    )?;
    Ok(Some(name.trim_end().to_owned()))
}

/// What a tool prints.
fn said(command: &mut Command) -> Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command
        .output()
        .with_context(|| format!("failed to run {program}"))?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        bail!("{program} ended with {}: {error}", output.status);
    }
    Ok(String::from_utf8(output.stdout)?)
}
