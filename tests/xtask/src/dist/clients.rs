//! The client packages for Python, TypeScript and Java. Go needs no artifact.
//!
//! Each is built from a copy of its source, so that no stale file of an earlier build gets in.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::{Directories, LICENCES, VERSION, copy_into, output, pip_wheel};
use crate::cargo::root;

pub fn wheel(directories: &Directories) -> Result<()> {
    eprintln!("xtask: build the Python client's wheel");
    let source = copy_source("python", directories)?;
    output(&mut pip_wheel(&source, directories)?).map(drop)
}

pub fn tarball(directories: &Directories) -> Result<()> {
    eprintln!("xtask: build the npm tarball");
    let source = copy_source("typescript", directories)?;
    for licence in LICENCES {
        copy_into(&root().join(licence), &source)?;
    }
    let npm = || {
        let mut npm = Command::new("npm");
        npm.args(["--no-audit", "--no-fund", "--no-update-notifier"])
            .current_dir(&source);
        npm
    };
    // The type declarations need the drivers' types, which are development dependencies.
    output(npm().args([
        "ci",
        "--include=dev",
        "--ignore-scripts",
        "--prefer-offline",
    ]))?;
    let mut pack = npm();
    pack.args(["pack", "--ignore-scripts=false", "--pack-destination"]);
    output(pack.arg(&directories.output)).map(drop)
}

pub fn jar(directories: &Directories) -> Result<()> {
    eprintln!("xtask: build the jar");
    let source = copy_source("java", directories)?;
    let mut maven = Command::new("mvn");
    maven.args(["--batch-mode", "--quiet", "-Dmaven.test.skip", "package"]);
    output(maven.current_dir(&source))?;
    let jar = directories.output.join(format!("commitsend-{VERSION}.jar"));
    fs::copy(source.join("target/commitsend.jar"), jar)?;
    Ok(())
}

/// Copies a client, with the files outside its directory that its build reads.
fn copy_source(language: &str, directories: &Directories) -> Result<PathBuf> {
    let (from, to) = (root().join("clients"), directories.work.join("clients"));
    let source = to.join(language);
    fs::create_dir_all(&source)?;
    for licence in LICENCES {
        copy_into(&root().join(licence), &directories.work)?;
    }
    copy_into(&from.join("schema.sql"), &to)?;
    copy_into(&from.join("schema.mysql.sql"), &to)?;
    for entry in fs::read_dir(from.join(language))? {
        let path = entry?.path();
        if path.is_file() {
            copy_into(&path, &source)?;
        }
    }
    copy_tree(&from.join(language).join("src"), &source.join("src"))?;
    Ok(source)
}

fn copy_tree(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        match entry.path().is_dir() {
            true => copy_tree(&entry.path(), &to.join(entry.file_name()))?,
            false => copy_into(&entry.path(), to)?,
        }
    }
    Ok(())
}
