//! The command line.

use std::path::PathBuf;

use clap::Args;

use super::attackers::Attacker;
use super::limits::RATE;

/// What a siege is told.
#[derive(Clone, Debug, Args)]
pub struct Arguments {
    /// Length of the siege; 3600 for an hour
    #[arg(long, default_value_t = 600)]
    pub seconds: u64,
    /// Repeats the attackers' choices
    #[arg(long)]
    pub seed: Option<u64>,
    /// These attackers only
    #[arg(long, value_delimiter = ',')]
    pub attacker: Vec<Attacker>,
    /// Records that each honest producer writes in a second
    #[arg(long, default_value_t = RATE)]
    pub rate: u32,
    /// Judge losses, memory and life of the broker, and only report rates and latencies: for a machine that is busy
    #[arg(long)]
    pub lenient: bool,
    /// The `outbox` program to try
    #[arg(long, env = "OUTBOX_BIN")]
    pub binary: Option<PathBuf>,
    /// Print one JSON document instead of a table
    #[arg(long)]
    pub json: bool,
}
