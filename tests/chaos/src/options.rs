//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand, ValueEnum};

use crate::limits::{CONSUMERS, DESTINATIONS, PATIENCE};
use crate::scenarios::Scenario;
use crate::{consume, service};

/// Tries to break every promise of the outbox from outside, and judges by a ledger of its own.
/// Without `--scenario` it writes and breaks at random.
#[derive(Clone, Debug, Parser)]
#[command(name = "outbox-chaos")]
pub struct Options {
    /// The database server. MySQL and MariaDB have only the random run
    #[arg(long, value_enum, default_value_t = Store::Postgres)]
    pub store: Store,
    /// MySQL and MariaDB: the percentage of messages that are written by multi-row INSERTs, which
    /// are much faster than the procedures
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(..100))]
    pub direct_percent: u8,
    /// The random run with this many stores and 3 relays, for --seconds. Databases are added,
    /// dropped and broken
    #[arg(
        long,
        value_parser = clap::value_parser!(u16).range(2..),
        conflicts_with_all = ["store", "scenario", "all", "restores", "messages", "consumers"]
    )]
    pub stores: Option<u16>,
    /// Named scenarios instead of a random run
    #[arg(long, value_delimiter = ',')]
    pub scenario: Vec<Scenario>,
    /// Every named scenario, but for those of `--restores`
    #[arg(long)]
    pub all: bool,
    /// The scenarios with restored backups, clones and promotions
    #[arg(long)]
    pub restores: bool,
    /// The random run beside the scenarios that are asked for
    #[arg(long)]
    pub random: bool,
    /// Random run: end when so many messages are committed
    #[arg(long, default_value_t = 200_000)]
    pub messages: u64,
    /// Random run: end after so many seconds of writing
    #[arg(long, default_value_t = 60)]
    pub seconds: u64,
    /// Random run: repeats its choices
    #[arg(long)]
    pub seed: Option<u64>,
    /// Random run: nothing is killed or paused
    #[arg(long)]
    pub calm: bool,
    /// Destinations, each with its own broker. Each must get every message
    #[arg(long, default_value_t = DESTINATIONS, value_parser = clap::value_parser!(u8).range(1..))]
    pub destinations: u8,
    /// Consumer processes in a random run, which read the first destination's broker; 0 for none
    #[arg(long, default_value_t = CONSUMERS)]
    pub consumers: usize,
    /// Seconds without progress after which what is missing counts as missing
    #[arg(long, default_value_t = PATIENCE.as_secs())]
    pub patience: u64,
    /// The `outbox` program to try
    #[arg(long, env = "OUTBOX_BIN")]
    pub binary: Option<PathBuf>,
    /// Another consumer program, called as `PROGRAM DATABASE BROKER TOPICS GROUP SEED`
    #[arg(long)]
    pub consumer: Option<PathBuf>,
    /// So many trials at a time, each with a server of its own
    #[arg(long, default_value_t = 1)]
    pub jobs: usize,
    /// Print one JSON document instead of a table
    #[arg(long)]
    pub json: bool,
    #[command(subcommand)]
    #[doc(hidden)]
    pub part: Option<Part>,
}

/// A database server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Store {
    /// PostgreSQL
    Postgres,
    /// MySQL
    Mysql,
    /// MariaDB
    Mariadb,
}

/// What the program is when it starts itself.
#[derive(Clone, Debug, Subcommand)]
pub enum Part {
    /// A consumer whose handler fails, dawdles and panics
    Consume(consume::Arguments),
    /// A part of the service that `cargo xtask chaos --pairs` runs
    #[command(subcommand)]
    Service(service::Part),
    /// Hostile clients of every kind against the broker, beside honest ones who must not notice
    #[cfg(feature = "kafka")]
    Siege(crate::siege::Arguments),
}

impl Options {
    /// How long nothing may come before what is missing counts as missing.
    pub fn patience(&self) -> Duration {
        Duration::from_secs(self.patience)
    }
}
