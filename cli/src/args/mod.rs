//! The commands and their flags. [`crate::invocation`] decides which settings each one needs.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;

use crate::config::value::{Address, Span};

mod broker;
mod capture;
mod dead;
mod demo;
mod erase;
mod help;
mod init;
mod lifecycle;
mod log;
mod migrate;
mod operate;
mod payload_limit;
mod protect;
mod reconcile;
mod relay;
mod remote;
mod send;
mod timer;
mod ui;

pub use broker::Broker;
pub use capture::{Capture, CapturePreset, IdScope};
pub use dead::*;
pub use demo::Demo;
pub use erase::Erase;
pub use init::{Destinations, Init};
pub use lifecycle::{FailureFilter, FailureState, Failures, Lifecycle, Repair, Rerun};
pub use log::{LogCommand, LogFind, LogTail};
pub use migrate::Migrate;
pub use operate::{
    Audit, Consent, Consumer, Destination, Everywhere, IdFile, Resend, Status, Unrouted,
};
pub use payload_limit::PayloadLimit;
pub use protect::Protect;
pub use reconcile::Reconcile;
pub use relay::Relay;
pub use remote::{
    Group, GroupCommand, GroupDrain, GroupReset, Publisher, PublisherCommand, Remote, Topic,
    TopicAlter, TopicCommand, TopicCreate,
};
pub use send::Send;
pub use timer::{Dedup, DedupKey, Timer, TimerSet};
pub use ui::{Ui, UiAccount, UiCommand, UiRole, UiToken, UiUser};

/// Transactional outbox: commit a message with your data, deliver it, apply it once.
#[derive(Debug, Parser)]
#[command(
    name = "outbox",
    version = env!("OUTBOX_VERSION"),
    propagate_version = true,
    max_term_width = 100,
    help_template = help::template(),
    mut_subcommands = |command| help::with_examples("outbox", command)
)]
pub struct Cli {
    /// Options of every command.
    #[command(flatten)]
    pub global: Global,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// Options of every command.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Configuration file [default: outbox.toml if it exists; variable: OUTBOX_CONFIG]
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Database URL: postgres://user@host/db, mysql://user@host/db or sqlite:path [variable:
    /// OUTBOX_STORE_URL], or the name of one of several configured stores
    #[arg(long, global = true, value_name = "URL|NAME")]
    pub store: Option<String>,
    /// PostgreSQL schema of the outbox tables [variable: OUTBOX_STORE_SCHEMA]
    #[arg(long, global = true, value_name = "NAME")]
    pub schema: Option<String>,
    /// With several stores: the time limit for each [default: 10m; status, doctor: 1m;
    /// reconcile, erase: 1h]
    #[arg(long, global = true, value_name = "TIME", value_parser = time_limit)]
    pub store_timeout: Option<Duration>,
    /// Print one JSON document instead of text, and errors as JSON on stderr
    #[arg(long, global = true)]
    pub json: bool,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Check a database and a broker, migrate, and write outbox.toml
    Init(Init),
    /// Run a self-contained demo that kills its relay and checks that nothing is lost
    Demo(Demo),
    /// Deliver pending messages to their brokers until it is stopped
    Relay(Relay),
    /// Run the bundled Kafka-compatible broker until SIGTERM or SIGINT
    Broker(Broker),
    /// List, create, describe, alter or delete topics
    Topic(Topic),
    /// Inspect, reset, drain or delete consumer groups
    Group(Group),
    /// List, release or delete publishers (the broker's state for each destination)
    Publisher(Publisher),
    /// Create or upgrade the database schema
    Migrate(Migrate),
    /// Copy each insert into an existing outbox table (Debezium, CAP, ...) to this outbox
    Capture(Box<Capture>),
    /// Enqueue messages from a JSON or CSV file; a repeated run resumes where it stopped
    Send(Send),
    /// List, show, set or cancel named timers
    #[command(subcommand)]
    Timer(Timer),
    /// Show or free a key of "enqueue once"
    #[command(subcommand)]
    Dedup(Dedup),
    /// Show the backlog and failures of each destination and consumer
    Status(Status),
    #[command(flatten)]
    Lifecycle(Box<Lifecycle>),
    /// Serve the dashboard and its HTTP API, or manage its users
    Ui(Ui),
    /// Edit, unblock or trial-resend dead messages, and read consumers' dead letters
    #[command(subcommand)]
    Dead(Dead),
    /// Send delivered messages again, by ID or time range
    #[command(visible_alias = "replay")]
    Resend(Resend),
    /// Find committed messages that did not arrive, and resend them
    Reconcile(Reconcile),
    /// List, pause, resume, rename or remove destinations
    #[command(subcommand)]
    Destination(Destination),
    /// Rename a consumer
    #[command(subcommand)]
    Consumer(Consumer),
    /// List, deliver or dismiss messages whose topic no destination covered
    #[command(subcommand)]
    Unrouted(Unrouted),
    /// Remove a subject's payloads, keys and headers from the store
    Erase(Erase),
    /// Show or set the size of the largest payload that the store accepts
    PayloadLimit(PayloadLimit),
    /// Have the database reject a clean-up that would delete unsent messages
    Protect(Protect),
    /// Show the audit log of resends, discards, pauses and other operator actions
    Audit(Audit),
    /// Make this copied or promoted store the authoritative one
    Adopt(Consent),
    /// Check the configuration, store, relays and brokers
    Doctor(Doctor),
    /// Check that the local relay or broker is alive, for container health checks
    Health(Health),
    /// Inspect, verify or repair the broker's data directory
    #[command(subcommand)]
    Log(LogCommand),
    /// Validate and show the configuration
    #[command(subcommand)]
    Config(Config),
    /// Print a shell completion script
    Completions(Completions),
}

/// `outbox doctor`
#[derive(Debug, Args)]
pub struct Doctor {
    /// Also list the checks that passed
    #[arg(long)]
    pub all: bool,
}

/// `outbox health`
#[derive(Debug, Args)]
pub struct Health {
    /// Address that serves /livez [default: relay.listen, or else broker.http_listen]
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<Address>,
}

/// `outbox completions`
#[derive(Debug, Args)]
pub struct Completions {
    /// Shell to print the script for
    pub shell: Shell,
}

/// `outbox config`
#[derive(Debug, Subcommand)]
pub enum Config {
    /// Validate the configuration and print the effective settings
    Check(ConfigCheck),
}

/// `outbox config check`
#[derive(Debug, Args)]
pub struct ConfigCheck {
    /// Also connect to the store and each broker to check that a relay could start
    #[arg(long)]
    pub connect: bool,
    #[command(flatten)]
    pub destinations: Destinations,
}

fn time_limit(text: &str) -> Result<Duration, String> {
    match text.parse::<Span>()?.0 {
        Duration::ZERO => Err("expected a time above zero, such as 50s".to_owned()),
        limit => Ok(limit),
    }
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("expected one ASCII character other than a quote, or \"tab\""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        use clap::CommandFactory;
        Cli::command().debug_assert();
    }
}
