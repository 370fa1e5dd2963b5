//! The `outbox` binary.
//!
//! A release build has every broker and links its libraries statically, including OpenSSL. Only
//! the C library is dynamic, because a static one cannot use the host's name services.

use std::env::consts::{ARCH, OS};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use outbox_test_servers::downloads::target_folder;

use super::needs::Needs;
use super::{VERSION, output};
use crate::cargo::{cargo, root, step};

/// The largest release binary.
const BYTES_MAX: u64 = 80 * 1024 * 1024;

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
        // Otherwise C libraries are built for this machine's version of macOS.
        build.env("MACOSX_DEPLOYMENT_TARGET", "11.0");
        if (OS, ARCH) == ("linux", "aarch64") {
            // jemalloc aborts on a kernel with larger pages than it was built for.
            build.env("JEMALLOC_SYS_WITH_LG_PAGE", "16");
        }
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
        let needs = Needs::read(file)?;
        eprintln!("xtask: the binary needs {} or newer", needs.system);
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
