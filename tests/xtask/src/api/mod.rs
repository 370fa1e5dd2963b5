//! `cargo xtask api`: compares the public Rust API with that of every release.
//!
//! rustdoc describes each library as JSON ([`docs`]). That is reduced to facts, one per line
//! ([`facts`], [`types`]). Every fact in `tests/releases/api.txt` must still hold ([`compare`]).

mod compare;
mod docs;
mod facts;
mod names;
#[cfg(test)]
mod tests;
mod types;

use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::cargo::root;
pub use compare::append;
pub use docs::target_directory;
use facts::Api;

/// File name of the record of all releases.
pub const SNAPSHOT: &str = "api.txt";

/// Documents the workspace with warnings denied, then compares its API with every release.
///
/// Returns `false` if rustdoc fails or the API is incompatible.
///
/// # Errors
/// If Cargo cannot be started, or the record or rustdoc's output cannot be read.
pub fn check() -> Result<bool> {
    let path = root().join(crate::release::DIRECTORY).join(SNAPSHOT);
    let record = std::fs::read_to_string(&path)
        .with_context(|| format!("failed to read {}", path.display()))?;
    let sections = crate::record::sections(&record);
    let count: usize = sections.iter().map(|(_, facts)| facts.len()).sum();
    ensure!(count > 0, "{} is empty", path.display());
    let Some(libraries) = docs::build(root())? else {
        return Ok(false);
    };
    let api = Api::of(&libraries)?;
    let current = target_directory()?.join(SNAPSHOT);
    std::fs::write(&current, api.snapshot())?;
    let problems = compare::problems(&api, &record);
    for problem in &problems {
        eprintln!("xtask: api: {problem}");
    }
    if problems.is_empty() {
        eprintln!("xtask: api: ok ({count} facts compared)");
    } else {
        eprintln!(
            "xtask: api: FAILED. Hint: compare with {}, and see tests/releases/README.md",
            current.display()
        );
        crate::failures::note("api", problems.iter().map(ToString::to_string).collect());
    }
    Ok(problems.is_empty())
}

/// Returns the API snapshot of the workspace in `source`.
///
/// # Errors
/// If rustdoc fails or its output cannot be read.
pub fn snapshot(source: &Path) -> Result<String> {
    let libraries = docs::build(source)?.context("rustdoc failed")?;
    Ok(Api::of(&libraries)?.snapshot())
}
