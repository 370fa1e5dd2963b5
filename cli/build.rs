//! Links the allocator's settings, and records the commit for `outbox --version`.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Sets the commit, or any other label, for a build from sources without git history.
const COMMIT: &str = "OUTBOX_COMMIT";

fn main() {
    println!("cargo::rerun-if-env-changed={COMMIT}");
    println!("cargo::rerun-if-changed=build.rs");
    let version = variable("CARGO_PKG_VERSION");
    let given = Some(variable(COMMIT)).filter(|commit| !commit.is_empty());
    let version = match given.or_else(built_from) {
        Some(commit) => format!("{version} ({commit})"),
        None => version,
    };
    println!("cargo::rustc-env=OUTBOX_VERSION={version}");
    link_allocator_settings();
}

/// Passes an object file to the linker. From a library, it would keep jemalloc's weak default.
fn link_allocator_settings() {
    const SOURCE: &str = "src/allocator.c";
    println!("cargo::rerun-if-changed={SOURCE}");
    for object in cc::Build::new().file(SOURCE).compile_intermediates() {
        println!("cargo::rustc-link-arg-bins={}", object.display());
    }
}

/// Returns the commit of the project's own repository. Test builds skip this, or each commit would
/// rebuild the binary.
fn built_from() -> Option<String> {
    if variable("PROFILE") != "release" {
        return None;
    }
    let root = Path::new(&variable("CARGO_MANIFEST_DIR")).join("..");
    // Sources that were unpacked inside another repository must not get that repository's commit.
    let repository = PathBuf::from(git(&root, &["rev-parse", "--show-toplevel"])?);
    if repository.canonicalize().ok()? != root.canonicalize().ok()? {
        return None;
    }
    // The reflog grows whenever HEAD moves.
    let moves = git(&root, &["rev-parse", "--git-path", "logs/HEAD"])?;
    println!("cargo::rerun-if-changed={}", root.join(moves).display());
    git(&root, &["rev-parse", "--short=12", "HEAD"])
}

/// Returns git's output, or `None` if git is missing or fails.
fn git(folder: &Path, arguments: &[&str]) -> Option<String> {
    let asked = Command::new("git")
        .args(arguments)
        .current_dir(folder)
        .output();
    let answer = asked.ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(answer.stdout).ok()?.trim().to_owned())
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}
