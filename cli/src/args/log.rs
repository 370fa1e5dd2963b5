//! The arguments of `outbox log`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::time::Moment;

/// `outbox log`
#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// Print the latest records of a topic
    Tail(LogTail),
    /// Find records by message ID or key
    Find(LogFind),
    /// Check every byte of a broker log; the broker must be stopped
    Verify(LogFolder),
    /// Recover the intact data of a corrupt broker log
    Repair(LogFolder),
}

impl LogCommand {
    /// Returns the flag that names the log's directory.
    pub fn folder(&self) -> &LogFolder {
        match self {
            Self::Tail(tail) => &tail.folder,
            Self::Find(find) => &find.folder,
            Self::Verify(folder) | Self::Repair(folder) => folder,
        }
    }
}

/// Where a log is.
#[derive(Debug, Args)]
pub struct LogFolder {
    /// Data directory of the broker log [default: broker.data_dir]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// `outbox log tail`
#[derive(Debug, Args)]
pub struct LogTail {
    #[command(flatten)]
    pub folder: LogFolder,
    /// Topic name
    #[arg(long, short)]
    pub topic: String,
    /// Only this partition
    #[arg(long, short)]
    pub partition: Option<u32>,
    /// Number of records
    #[arg(long, short = 'n', default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub lines: u32,
}

/// `outbox log find`
#[derive(Debug, Args)]
pub struct LogFind {
    #[command(flatten)]
    pub folder: LogFolder,
    /// Message ID (the ce_id header)
    #[arg(long, required_unless_present = "key", conflicts_with = "key")]
    pub id: Option<String>,
    /// Record key
    #[arg(long)]
    pub key: Option<String>,
    /// Only this topic
    #[arg(long, short)]
    pub topic: Option<String>,
    /// Only records since this time, such as 1h or 2026-01-31T12:00:00Z
    #[arg(long, value_name = "TIME")]
    pub since: Option<Moment>,
    /// Maximum number of records
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub limit: u32,
}
