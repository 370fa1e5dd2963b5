//! The counts that keep the core at its size.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use outbox_test_servers::usage::{SERVER, TEST};
use serde::Deserialize;

use super::FILE;
use crate::cargo::Built;

/// What a suite has built and started, or the most that it may.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Counts {
    pub(super) crates: usize,
    pub(super) executables: usize,
    pub(super) servers: usize,
    pub(super) server_tests: usize,
}

impl Counts {
    /// `usage` is the file that the test servers have written.
    pub(super) fn of(built: &Built, usage: &str) -> Self {
        let distinct = |kind| {
            let lines = usage.lines().filter(|line| line.starts_with(kind));
            lines.collect::<BTreeSet<_>>().len()
        };
        Self {
            crates: built.crates.len(),
            executables: built.programs.len(),
            servers: distinct(SERVER),
            server_tests: distinct(TEST),
        }
    }

    /// Fails if a count exceeds its limit.
    pub(super) fn check(self, limits: Self) -> Result<()> {
        let rows = [
            ("crates", self.crates, limits.crates),
            ("executables", self.executables, limits.executables),
            ("servers", self.servers, limits.servers),
            ("server_tests", self.server_tests, limits.server_tests),
        ];
        let shown = rows.map(|(name, count, limit)| format!("{name} {count} of {limit}"));
        eprintln!("xtask: size: {}", shown.join(", "));
        for (name, count, limit) in rows {
            ensure!(
                count <= limit,
                "the suite has {count} {name}, and its limit is {limit}. \
                 Hint: move tests to their area's suite in {FILE}"
            );
        }
        Ok(())
    }
}
