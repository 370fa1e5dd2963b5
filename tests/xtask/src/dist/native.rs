//! The artifacts that contain the binary: the archive, the Debian package and a wheel.

use std::env::consts::{ARCH, OS};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use super::{Binary, Directories, LICENCES, VERSION, copy_into, licences, output, pip_wheel};
use crate::cargo::root;

/// What the archive has beside the binary and the licences.
const FILES: [&str; 5] = [
    "packaging/outbox.toml",
    "packaging/outbox-relay.service",
    "packaging/outbox-broker.service",
    "packaging/monitoring/prometheus-alerts.yaml",
    "packaging/monitoring/grafana-dashboard.json",
];

/// The file that holds the licences of the linked crates.
const OTHER_LICENCES: &str = "LICENSES-OF-OTHERS.txt";

/// Each shell, and the name of its completion script.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "outbox.bash"),
    ("fish", "outbox.fish"),
    ("zsh", "_outbox"),
];

/// The archive's files, from which all three artifacts are built.
pub struct Contents<'a> {
    binary: &'a Binary,
    directories: &'a Directories,
    name: String,
}

impl<'a> Contents<'a> {
    pub fn collect(binary: &'a Binary, directories: &'a Directories) -> Result<Self> {
        let contents = Self {
            binary,
            directories,
            name: format!("outbox-{VERSION}-{ARCH}-{OS}"),
        };
        let completions = contents.path("completions");
        fs::create_dir_all(&completions)?;
        fs::copy(&binary.file, contents.path("outbox"))?;
        for file in LICENCES.iter().chain(&FILES) {
            copy_into(&root().join(file), &contents.path(""))?;
        }
        for (shell, file) in COMPLETIONS {
            let script = output(Command::new(&binary.file).args(["completions", shell]))?;
            fs::write(completions.join(file), script)?;
        }
        fs::write(contents.path(OTHER_LICENCES), licences::collect()?)?;
        Ok(contents)
    }

    fn path(&self, file: &str) -> PathBuf {
        self.directories.work.join(&self.name).join(file)
    }

    pub fn archive(&self) -> Result<()> {
        eprintln!("xtask: build the archive");
        let name = &self.name;
        let mut tar = Command::new("tar");
        tar.args(match OS {
            "macos" => ["--uid=0", "--gid=0", "--no-mac-metadata"],
            _ => ["--owner=0", "--group=0", "--sort=name"],
        });
        tar.args(["--numeric-owner", "-czf"])
            .arg(self.directories.output.join(format!("{name}.tar.gz")))
            .arg(name);
        output(tar.current_dir(&self.directories.work)).map(drop)
    }

    pub fn debian_package(&self) -> Result<()> {
        eprintln!("xtask: build the Debian package");
        let mut build = Command::new(root().join("packaging/debian/build"));
        build.args([self.path("outbox"), self.path(OTHER_LICENCES)]);
        output(build.arg(&self.directories.output)).map(drop)
    }

    /// Builds the wheel that installs the binary among the scripts of a Python environment.
    pub fn wheel(&self) -> Result<()> {
        eprintln!("xtask: build the binary's wheel");
        let source = self.directories.work.join("cli-wheel");
        fs::create_dir(&source)?;
        for file in ["pyproject.toml", "hatch_build.py"] {
            copy_into(&root().join("packaging/wheel").join(file), &source)?;
        }
        for file in LICENCES.iter().chain(&["outbox", OTHER_LICENCES]) {
            fs::hard_link(self.path(file), source.join(file))?;
        }
        let mut pip = pip_wheel(&source, self.directories)?;
        pip.env("OUTBOX_WHEEL_VERSION", VERSION).env(
            "OUTBOX_WHEEL_PLATFORM",
            self.binary.needs.platform_tag(ARCH),
        );
        output(&mut pip).map(drop)
    }
}
