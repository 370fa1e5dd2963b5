//! The licences of what the program is made of: most want to be shown wherever it goes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use super::output;
use crate::cargo::{program, root};

/// How the files are called that say it.
const NAMES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];

/// Crates that wrap a library in C have its source, and so its licence, in folders below.
const DEPTH: u32 = 2;

/// Every text once, below the names of all crates that come with it.
pub fn collect() -> Result<String> {
    let linked = linked()?;
    let mut cargo = Command::new(program());
    let metadata = output(
        cargo
            .args(["metadata", "--locked", "--format-version", "1"])
            .current_dir(root()),
    )?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let mut texts = BTreeMap::<String, BTreeSet<String>>::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let text = |key: &str| package[key].as_str().unwrap_or_default();
        let name = format!("{} v{}", text("name"), text("version"));
        // Those of the workspace have no source but this one.
        if package["source"].is_null() || !linked.contains(&name) {
            continue;
        }
        let folder = Path::new(text("manifest_path")).parent();
        let mut found = Vec::new();
        find(
            folder.context("a package without a folder")?,
            DEPTH,
            &mut found,
        )?;
        if found.is_empty() {
            found.push(format!("{}\n", text("license")));
        }
        for licence in found {
            texts.entry(licence).or_default().insert(name.clone());
        }
    }
    let told = texts.into_iter().map(|(licence, names)| {
        let names = names.into_iter().collect::<Vec<_>>().join(", ");
        format!("{names}\n\n{licence}\n{}\n\n", "=".repeat(80))
    });
    Ok(told.collect())
}

/// Names and versions of all crates that are in the program, or bring the source of what is in it.
fn linked() -> Result<BTreeSet<String>> {
    let mut cargo = Command::new(program());
    let tree = output(
        cargo
            .args([
                "tree",
                "--locked",
                "--package",
                "outbox-cli",
                "--features",
                "full",
            ])
            .args([
                "--edges",
                "normal,build",
                "--prefix",
                "none",
                "--format",
                "{p}",
            ])
            .current_dir(root()),
    )?;
    let names = tree.lines().map(|line| {
        let words: Vec<&str> = line.split_whitespace().take(2).collect();
        words.join(" ")
    });
    Ok(names.collect())
}

/// Reads the licences in a folder and those below it.
fn find(folder: &Path, depth: u32, found: &mut Vec<String>) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        let kind = entry.file_type()?;
        if kind.is_dir() && depth > 0 {
            find(&entry.path(), depth - 1, found)?;
        } else if kind.is_file() && NAMES.iter().any(|start| name.starts_with(start)) {
            found.push(String::from_utf8_lossy(&fs::read(entry.path())?).into_owned());
        }
    }
    Ok(())
}
