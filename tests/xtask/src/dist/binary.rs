//! The `outbox` binary, and what it needs from the machine that runs it.
//!
//! A release build has every broker and links its libraries statically, including OpenSSL. Only
//! glibc is dynamic, because a static one cannot use the host's name services.

use std::env::consts::ARCH;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use outbox_test_servers::downloads::target_folder;

use super::{VERSION, output};
use crate::cargo::{cargo, root, step};

/// The largest release binary.
const BYTES_MAX: u64 = 80 * 1024 * 1024;

/// The libraries of every Linux with glibc. Python's `manylinux` tags allow them all.
const SYSTEM_LIBRARIES: [&str; 7] = [
    "ld-linux",
    "libc.so.6",
    "libdl.so.2",
    "libgcc_s.so.1",
    "libm.so.6",
    "libpthread.so.0",
    "librt.so.1",
];

pub struct Binary {
    pub file: PathBuf,
    pub needs: Needs,
}

impl Binary {
    /// Builds the release binary, and checks that it runs on other machines.
    pub fn build() -> Result<Self> {
        expect_commit()?;
        let mut build = cargo(["build", "--locked", "--release"]);
        build.args(["--package", "outbox-cli", "--features", "full"]);
        // Other machines have another version of OpenSSL.
        build.env_remove("OPENSSL_NO_VENDOR");
        ensure!(step("build the binary", &mut build)?, "the build failed");
        let binary = Self::inspect(&target_folder()?.join("release/outbox"))?;
        let (file, bytes) = (binary.file.display(), fs::metadata(&binary.file)?.len());
        ensure!(
            bytes <= BYTES_MAX,
            "{file} has {bytes} bytes, and may have {BYTES_MAX}. Hint: unset CARGO_PROFILE_RELEASE_*"
        );
        ensure!(
            binary.needs.libraries.is_empty(),
            "{file} needs libraries that not every machine has. Hint: link them statically"
        );
        Ok(binary)
    }

    /// Reads what an existing binary needs. It must have the packages' version.
    pub fn inspect(file: &Path) -> Result<Self> {
        let printed = output(Command::new(file).arg("--version"))?;
        ensure!(
            printed.split_whitespace().take(2).eq(["outbox", VERSION]),
            "{} is {:?}, but the packages have version {VERSION}. Hint: build it from this source",
            file.display(),
            printed.lines().next().unwrap_or_default()
        );
        let headers = output(Command::new("objdump").arg("--private-headers").arg(file))?;
        let needs = Needs::parse(&headers)?;
        let (major, minor) = needs.glibc;
        eprintln!("xtask: the binary needs glibc {major}.{minor} or newer");
        for library in &needs.libraries {
            eprintln!("xtask: the binary also needs {library}, so it is not portable");
        }
        let file = file.to_owned();
        Ok(Self { file, needs })
    }
}

/// `outbox --version` names the commit, so the source must not differ from it. A source without
/// history, or one with `OUTBOX_COMMIT`, is not checked.
fn expect_commit() -> Result<()> {
    if std::env::var_os("OUTBOX_COMMIT").is_some() || !root().join(".git").exists() {
        return Ok(());
    }
    let mut git = Command::new("git");
    let changes = output(git.args(["status", "--porcelain"]).current_dir(root()))?;
    ensure!(
        changes.is_empty(),
        "these files differ from the commit that `outbox --version` would name. Hint: commit \
         them, or set OUTBOX_COMMIT\n{changes}"
    );
    Ok(())
}

/// What a binary needs at run time.
pub struct Needs {
    /// The oldest glibc, as major and minor version.
    glibc: (u32, u32),
    /// Shared libraries beyond [`SYSTEM_LIBRARIES`].
    libraries: Vec<String>,
}

impl Needs {
    /// Parses the output of `objdump --private-headers`.
    fn parse(headers: &str) -> Result<Self> {
        let (mut glibc, mut libraries) = (None, Vec::new());
        for line in headers.lines() {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["NEEDED", name] if !SYSTEM_LIBRARIES.iter().any(|l| name.starts_with(l)) => {
                    libraries.push(name.to_owned());
                }
                [_, _, _, symbols] => glibc = glibc.max(glibc_version(symbols)),
                _ => {}
            }
        }
        let glibc = glibc.context("the binary does not link glibc. Hint: build it on Debian")?;
        Ok(Self { glibc, libraries })
    }

    /// Returns the wheel's platform tag (PEP 600). Plain `linux` promises no portability.
    pub fn platform_tag(&self) -> String {
        let (major, minor) = self.glibc;
        match self.libraries.is_empty() {
            true => format!("manylinux_{major}_{minor}_{ARCH}"),
            false => format!("linux_{ARCH}"),
        }
    }
}

/// Parses a symbol version such as `GLIBC_2.2.5`.
fn glibc_version(symbols: &str) -> Option<(u32, u32)> {
    let mut parts = symbols.strip_prefix("GLIBC_")?.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADERS: &str = "
        NEEDED               libc.so.6
        NEEDED               ld-linux-x86-64.so.2
        required from libc.so.6:
          0x09691a75 0x00 03 GLIBC_2.2.5
          0x069691b4 0x00 02 GLIBC_2.34
          0x0d696919 0x00 04 GLIBC_2.9
          0x0b792650 0x00 05 GCC_3.0";

    #[test]
    fn platform_tag_has_the_newest_glibc_and_needs_a_portable_binary() {
        let tag = |headers: &str| Needs::parse(headers).expect("valid").platform_tag();
        assert_eq!(tag(HEADERS), format!("manylinux_2_34_{ARCH}"));
        let with_openssl = format!("NEEDED libssl.so.3{HEADERS}");
        assert_eq!(tag(&with_openssl), format!("linux_{ARCH}"));
    }
}
