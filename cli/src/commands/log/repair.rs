//! `outbox log repair`: recovers a corrupt log.

use std::fmt::Write as _;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use outbox_log_broker::Repaired;
use rustix::process::geteuid;
use serde::Serialize;

use super::unopened;
use crate::exit::{Exit, Problem};
use crate::output::Output;

#[derive(Debug, Default, Serialize)]
struct Report {
    /// False when there was nothing to do.
    repaired: bool,
    topics: usize,
    partitions: usize,
    group_offsets: usize,
    publishers: usize,
    lost: Vec<String>,
    set_aside: Option<String>,
}

impl From<Repaired> for Report {
    fn from(repaired: Repaired) -> Self {
        Self {
            repaired: true,
            topics: repaired.topics,
            partitions: repaired.partitions,
            group_offsets: repaired.group_offsets,
            publishers: repaired.publishers,
            lost: repaired.lost,
            set_aside: repaired.set_aside.map(|path| path.display().to_string()),
        }
    }
}

/// Runs the command.
pub fn run(dir: &Path, output: Output) -> Result<Exit, Problem> {
    let repaired = outbox_log_broker::repair(dir);
    let repaired = repaired.map_err(|error| unopened(&error))?;
    let owner = std::fs::metadata(dir).map(|folder| folder.uid());
    if let (Some(_), Ok(owner)) = (&repaired, owner)
        && owner != geteuid().as_raw()
    {
        tracing::warn!(
            "the repaired files belong to the current user, so the owner of the data directory \
             cannot read them. Hint: run chown -R {owner} {}",
            dir.display()
        );
    }
    let report = repaired.map(Report::from).unwrap_or_default();
    output.emit(&report, human)?;
    Ok(Exit::Ok)
}

fn human(report: &Report) -> String {
    if !report.repaired {
        return "nothing to repair: no data is missing. Run `outbox log verify` to check every \
            record"
            .to_owned();
    }
    let mut text = format!(
        "repaired: {} topics with {} partitions, {} consumer group offsets, {} publishers\n",
        report.topics, report.partitions, report.group_offsets, report.publishers
    );
    for lost in &report.lost {
        // Writing to a string does not fail.
        let _ = writeln!(text, "lost: {lost}");
    }
    if let Some(path) = &report.set_aside {
        let _ = writeln!(text, "the unreadable checkpoint is kept as {path}");
    }
    text
}
