//! The `.crate` files of the binary, the Rust client and the workspace's crates that they use.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use serde_json::Value;

use super::{Directories, VERSION, copy_into, output};
use crate::cargo::cargo;

/// The crates that users name. All others are their dependencies.
const ROOTS: [&str; 2] = ["commitsend", "outbox-cli"];

pub fn package(directories: &Directories) -> Result<()> {
    eprintln!("xtask: package the crates");
    let names = shipped()?;
    // To verify a package or to write its lock file, Cargo would look for the other crates on the
    // public registry, where unrelated projects own some of the names.
    let mut command = cargo(["package", "--no-verify", "--exclude-lockfile"]);
    command.args(["--allow-dirty", "--offline", "--target-dir"]);
    command.arg(&directories.work);
    output(command.args(names.iter().map(|name| format!("--package={name}"))))?;
    for name in names {
        let file = format!("package/{name}-{VERSION}.crate");
        copy_into(&directories.work.join(file), &directories.output)?;
    }
    Ok(())
}

/// Returns [`ROOTS`] and the crates of the workspace that they need, with any feature.
fn shipped() -> Result<BTreeSet<String>> {
    let metadata = output(&mut cargo(["metadata", "--no-deps", "--format-version=1"]))?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let packages = metadata["packages"].as_array().context("no packages")?;
    let (mut shipped, mut waiting) = (BTreeSet::new(), ROOTS.to_vec());
    while let Some(name) = waiting.pop() {
        if !shipped.insert(name.to_owned()) {
            continue;
        }
        let package = packages.iter().find(|package| package["name"] == name);
        let package = package.with_context(|| format!("{name} is not in the workspace"))?;
        let dependencies = package["dependencies"].as_array().into_iter().flatten();
        let ours = dependencies.filter(|used| used["path"].is_string() && used["kind"] != "dev");
        waiting.extend(ours.filter_map(|used| used["name"].as_str()));
    }
    Ok(shipped)
}
