//! Server binaries of another major version, from conda-forge.

use anyhow::{Context, Result};
use outbox_test_servers::downloads::install_conda;
use tempfile::TempDir;

use super::Binaries;

/// An installation of one major version, which is deleted when this is dropped.
pub struct Major {
    /// Its programs.
    pub binaries: Binaries,
    _directory: TempDir,
}

impl Major {
    /// The newest major version that we support.
    pub const NEWEST: u32 = 18;

    /// Installs the newest release of `major`. micromamba caches the download.
    ///
    /// # Errors
    /// When micromamba is missing, or has no such package for this platform.
    pub fn install(major: u32) -> Result<Self> {
        // Not in Cargo's target directory, which the server's user cannot read below root's home.
        let directory = tempfile::tempdir()?;
        let prefix = directory.path().join("env");
        install_conda(&prefix, &major.to_string(), &["postgresql"])?;
        Ok(Self {
            binaries: Binaries::in_folder(&prefix.join("bin")).context("initdb is missing")?,
            _directory: directory,
        })
    }
}
