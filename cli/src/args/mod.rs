//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;

use crate::config::value::{Address, Span};
use crate::config::{DestinationFlags, Overrides};
use crate::input::Charset;
use crate::time::Moment;

mod capture;
mod dead;
mod erase;
mod help;
mod init;
mod operate;
mod payload_limit;
mod protect;
mod remote;
mod timer;
mod ui;

pub use capture::{Capture, CapturePreset, IdScope};
pub use dead::*;
pub use erase::Erase;
pub use init::{Destinations, Init};
pub use operate::{Audit, Consent, Destination, Everywhere, Reconcile, Resend, Status, Unrouted};
pub use payload_limit::PayloadLimit;
pub use protect::Protect;
pub use remote::{
    Group, GroupCommand, GroupDrain, GroupReset, Publisher, PublisherCommand, Remote, Topic,
    TopicAlter, TopicCommand, TopicCreate,
};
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
    /// Check a database and a broker, create the schema, and write outbox.toml
    Init(Init),
    /// Run a self-contained demo that kills its relay and checks that nothing is lost
    Demo(Demo),
    /// Deliver pending messages to their brokers until SIGTERM or SIGINT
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
    /// Show the backlog, throughput and failures of each destination
    Status(Status),
    /// Serve the dashboard and its HTTP API until SIGTERM or SIGINT, or manage its users
    Ui(Ui),
    /// Inspect, resend, edit or discard dead messages and consumers' dead letters
    #[command(subcommand)]
    Dead(Dead),
    /// Resend messages by ID or replay a time range, even if already delivered
    #[command(visible_alias = "replay")]
    Resend(Resend),
    /// Find committed messages that did not arrive, and optionally resend them
    Reconcile(Reconcile),
    /// List, pause, resume, rename or remove destinations
    #[command(subcommand)]
    Destination(Destination),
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
    /// Check the store, relays and brokers for known problems
    Doctor,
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

/// `outbox demo`
#[derive(Debug, Args)]
pub struct Demo {
    /// Number of order transactions
    #[arg(long, default_value_t = 1_500, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub orders: u32,
    /// Use a temporary topic on a running broker, such as log://127.0.0.1:9092 [default: an
    /// in-process broker log]
    #[arg(long, value_name = "URL")]
    pub broker: Option<String>,
    /// Random seed for customers, amounts, rollbacks and kills [default: random, printed]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Restore a consumer's database from a backup, then detect and resend the lost messages
    #[arg(long, conflicts_with = "broker")]
    pub incident: bool,
    /// With --incident: keep the files in this new directory, to try commands on them
    #[arg(long, value_name = "DIR", requires = "incident")]
    pub keep: Option<PathBuf>,
    /// Keep a shop running with failures to repair, and serve its dashboard until SIGINT
    #[arg(long, conflicts_with_all = ["broker", "incident", "orders"])]
    pub ui: bool,
    /// With --ui: a loopback address for the dashboard [default: 127.0.0.1:9189]
    #[arg(long, value_name = "ADDRESS", requires = "ui")]
    pub listen: Option<String>,
}

/// `outbox relay`
#[derive(Debug, Default, Args)]
pub struct Relay {
    #[command(flatten)]
    pub destinations: Destinations,
    /// Unique name of this relay [default: host name and a random suffix]
    #[arg(long)]
    pub name: Option<String>,
    /// Serve /livez, /readyz and /metrics at this address, such as 127.0.0.1:9187
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<String>,
    /// Other relays take over after this long without a heartbeat [default: 5s]
    #[arg(long, value_name = "TIME")]
    pub lease_ttl: Option<String>,
    /// Maximum messages per page (one read from the store)
    #[arg(long, value_name = "ROWS")]
    pub page_rows: Option<String>,
    /// Maximum payload bytes per page
    #[arg(long, value_name = "BYTES")]
    pub page_bytes: Option<String>,
    /// How long delivered messages are kept [default: 7d]
    #[arg(long, value_name = "TIME")]
    pub retention: Option<String>,
    /// Deliver what is committed and due, run maintenance, and exit; status 9 if a backlog remains
    #[arg(long)]
    pub once: bool,
    /// With --once: stop after this long, such as 50s [default: no limit]
    #[arg(long, value_name = "DURATION", requires = "once", value_parser = time_limit)]
    pub deadline: Option<Duration>,
}

fn time_limit(text: &str) -> Result<Duration, String> {
    match text.parse::<Span>()?.0 {
        Duration::ZERO => Err("expected a time above zero, such as 50s".to_owned()),
        limit => Ok(limit),
    }
}

/// `outbox broker`
#[derive(Debug, Default, Args)]
pub struct Broker {
    /// Data directory; created if it does not exist [default: ./outbox-data/log]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Listen address for clients; port 0 picks a free port [default: 127.0.0.1:9092]
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<String>,
    /// Host and port advertised to clients [default: the --listen address]
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Default number of partitions of a new topic [default: 16]
    #[arg(long, value_name = "COUNT")]
    pub partitions: Option<String>,
    /// Default retention time of a new topic [default: unlimited]
    #[arg(long, value_name = "TIME")]
    pub retention: Option<String>,
    /// Serve /livez, /readyz and /metrics at this address, such as 127.0.0.1:9464
    #[arg(long, value_name = "ADDRESS")]
    pub http_listen: Option<String>,
    /// Allow unauthenticated clients on a non-loopback address
    #[arg(long)]
    pub allow_anonymous_network: bool,
}

/// `outbox migrate`
#[derive(Debug, Args)]
pub struct Migrate {
    /// Print the script instead of running it; on PostgreSQL, run the script in one transaction
    #[arg(long)]
    pub print: bool,
    /// With --print: the script for MySQL and MariaDB [default if the store is one of them]
    #[arg(long, requires = "print")]
    pub mysql: bool,
    /// With --print: instead of the schema, the SQL that creates the roles of this MySQL database
    #[arg(long, requires = "print", value_name = "DATABASE")]
    pub roles: Option<String>,
    /// With --print: the schema version to upgrade from; 0 creates a new schema
    #[arg(long, requires = "print", value_name = "VERSION", default_value_t = 0)]
    pub from: u32,
    /// With --print: a script that upgrades from any version, and does nothing on a current schema
    #[arg(long, requires = "print", conflicts_with = "from")]
    pub repeatable: bool,
    /// With --print: a migration file for sqlx, flyway, liquibase, drizzle or goose
    #[arg(long, requires = "print", value_name = "NAME", conflicts_with_all = ["from", "roles"])]
    pub tool: Option<outbox_migrations::Tool>,
    /// Install or upgrade only an inbox, in a consumer's database that has no outbox
    #[arg(long, conflicts_with_all = ["print", "status_view", "trust_owner"])]
    pub inbox: bool,
    /// On MySQL and MariaDB, also create the view outbox_message_status
    #[arg(long)]
    pub status_view: bool,
    /// Continue although this role owns the schema or objects in it; their code runs with your
    /// privileges
    #[arg(long, value_name = "ROLE")]
    pub trust_owner: Option<String>,
    /// With several stores: exit with status 0 if at most this many fail and another one succeeds
    #[arg(
        long,
        value_name = "COUNT",
        default_value_t = 0,
        conflicts_with = "print"
    )]
    pub allow_failures: usize,
}

/// `outbox send`
#[derive(Clone, Debug, Args)]
pub struct Send {
    /// JSON lines, a JSON array of objects, or CSV with a header; - for stdin
    #[arg(long, value_name = "FILE")]
    pub file: PathBuf,
    /// Topic of every message
    #[arg(
        long,
        required_unless_present = "topic_field",
        conflicts_with = "topic_field"
    )]
    pub topic: Option<String>,
    /// Field that holds each message's topic; /a/b for a nested one
    #[arg(long, value_name = "FIELD")]
    pub topic_field: Option<String>,
    /// Prefix for the value of --topic-field
    #[arg(long, value_name = "TEXT", requires = "topic_field")]
    pub topic_prefix: Option<String>,
    /// Convert the value of --topic-field to lower case
    #[arg(long, requires = "topic_field")]
    pub topic_lowercase: bool,
    /// Field that holds each message's key; null means no key; /a/b for a nested one
    #[arg(long, value_name = "FIELD")]
    pub key_field: Option<String>,
    /// Value of --key-field that means "no key", such as NA
    #[arg(long, value_name = "VALUE", requires = "key_field")]
    pub key_none: Option<String>,
    /// Field that holds each message's ID; a value that is not a UUID gives a stable UUID
    #[arg(long, value_name = "FIELD")]
    pub id_field: Option<String>,
    /// With store, an ID from a value that is not a UUID includes the store's name [default: global]
    #[arg(long, value_name = "SCOPE", requires = "id_field")]
    pub id_scope: Option<IdScope>,
    /// The store's name, if it has one.
    #[arg(skip)]
    pub store_name: Option<String>,
    /// Check the whole input and show what would be enqueued, without writing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Enqueue every record, even those that an earlier run enqueued
    #[arg(long)]
    pub restart: bool,
    /// Encoding of a file without a byte order mark, such as windows-1252 [default: UTF-8]
    #[arg(long, value_name = "NAME")]
    pub encoding: Option<Charset>,
    /// Read CSV with this delimiter: one character, or "tab" [default: detected]
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter)]
    pub delimiter: Option<u8>,
    /// Read CSV whose column names are on this line, and skip the lines above [default: detected]
    #[arg(long, value_name = "LINE", value_parser = clap::value_parser!(u64).range(1..))]
    pub header_line: Option<u64>,
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("expected one ASCII character other than a quote, or \"tab\""),
    }
}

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

impl Command {
    /// Returns whether it finishes its in-flight work after SIGINT or SIGTERM.
    pub fn finishes(&self) -> bool {
        match self {
            Self::Demo(_) | Self::Relay(_) | Self::Broker(_) | Self::Send(_) => true,
            Self::Ui(ui) => ui.command.is_none(),
            Self::Group(group) => matches!(group.command, GroupCommand::Drain(_)),
            Self::Destination(destination) => matches!(destination, Destination::Rename { .. }),
            _ => false,
        }
    }

    /// Returns whether it needs the configuration. The other commands work even if that is invalid.
    pub fn is_configured(&self) -> bool {
        match self {
            Self::Health(health) => health.listen.is_none(),
            // `init` reads the configuration itself, because the file may not exist yet.
            Self::Completions(_) | Self::Init(_) => false,
            Self::Log(log) => log.folder().dir.is_none(),
            _ => true,
        }
    }

    /// Whether it reads the store's settings: `migrate --print` does, to choose its dialect.
    pub fn reads_store(&self) -> bool {
        self.uses_store() || matches!(self, Self::Migrate(_))
    }

    fn uses_store(&self) -> bool {
        match self {
            Self::Demo(_)
            | Self::Broker(_)
            | Self::Topic(_)
            | Self::Group(_)
            | Self::Publisher(_)
            | Self::Health(_)
            | Self::Log(_)
            | Self::Completions(_) => false,
            Self::Migrate(migrate) => !migrate.print,
            Self::Ui(ui) => ui.command.is_none(),
            _ => true,
        }
    }

    /// Returns the sections that it puts into effect. `relay` includes all that only a relay uses.
    fn runs(&self) -> &'static [&'static str] {
        match self {
            Self::Config(_) => &["store", "destination", "relay", "ui", "broker"],
            Self::Relay(_) => &["store", "destination", "relay"],
            Self::Doctor | Self::Init(_) => &["store", "destination"],
            Self::Ui(ui) if ui.command.is_none() => &["ui"],
            Self::Broker(_) => &["broker"],
            _ => &[],
        }
    }

    /// Returns the sections of the configuration whose secrets it does not need.
    fn unused(&self) -> &'static [&'static str] {
        match self {
            Self::Config(_) => &[],
            Self::Relay(_) => &["broker"],
            Self::Ui(ui) if ui.command.is_none() => &["alerts", "broker", "prepared"],
            Self::Reconcile(asked) if asked.scheduled => &["alerts", "broker", "inbox", "prepared"],
            Self::Doctor | Self::Init(_) | Self::Reconcile(_) => {
                &["alerts", "broker", "inbox", "prepared", "reconcile"]
            }
            Self::Broker(_) => &["alerts", "destination", "inbox", "prepared", "reconcile"],
            _ => &[
                "alerts",
                "broker",
                "destination",
                "inbox",
                "prepared",
                "reconcile",
            ],
        }
    }
}

impl Cli {
    /// Returns the flags and variables that override settings. Flags take precedence.
    pub fn overrides(&self, variables: impl Iterator<Item = (String, String)>) -> Overrides {
        let mut flags = Vec::new();
        let mut add = |flag, key, value: &Option<String>| {
            flags.extend(value.clone().map(|value| (flag, key, value)));
        };
        // A command that needs no store must not require the store's secrets.
        let unused = (!self.command.uses_store()).then(|| "sqlite:unused".to_owned());
        let store = self.global.store.clone().or(unused);
        add("--store", "store.url", &store);
        add("--schema", "store.schema", &self.global.schema);
        if let Command::Relay(relay) = &self.command {
            add("--name", "relay.name", &relay.name);
            add("--listen", "relay.listen", &relay.listen);
            add("--lease-ttl", "relay.lease_ttl", &relay.lease_ttl);
            add("--page-rows", "relay.page_rows", &relay.page_rows);
            add("--page-bytes", "relay.page_bytes", &relay.page_bytes);
            add("--retention", "maintenance.retention", &relay.retention);
        }
        if let Command::Ui(ui) = &self.command {
            add("--listen", "ui.listen", &ui.listen);
            let allowed = ui.allow_actions.then(|| true.to_string());
            add("--allow-actions", "ui.allow_actions", &allowed);
        }
        if let Command::Broker(broker) = &self.command {
            add("--data-dir", "broker.data_dir", &broker.data_dir);
            add("--listen", "broker.listen", &broker.listen);
            add("--advertise", "broker.advertise", &broker.advertise);
            add("--partitions", "broker.partitions", &broker.partitions);
            add("--retention", "broker.retention", &broker.retention);
            add("--http-listen", "broker.http_listen", &broker.http_listen);
            let (flag, key) = (
                "--allow-anonymous-network",
                "broker.allow_anonymous_network",
            );
            let allowed = broker.allow_anonymous_network.then(|| true.to_string());
            add(flag, key, &allowed);
        }
        Overrides {
            file: self.global.config.clone(),
            variables: variables.collect(),
            flags,
            destinations: match &self.command {
                Command::Init(init) => init.flags(),
                Command::Relay(relay) => relay.destinations.flags(),
                Command::Config(Config::Check(check)) => check.destinations.flags(),
                _ => DestinationFlags::default(),
            },
            without_file: false,
            unused: self.command.unused(),
            runs: self.command.runs(),
            optional: match self.command {
                Command::Status(_) => &["destination", "inbox"],
                Command::Doctor => &["inbox"],
                Command::Erase(_) | Command::Dead(_) => &["destination"],
                _ => &[],
            },
        }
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

    #[test]
    fn flags_become_overrides_in_every_position() {
        let cli = Cli::parse_from(["outbox", "relay", "--listen", "127.0.0.1:1", "--store", "x"]);
        let overrides = cli.overrides(std::iter::empty());
        let flags: Vec<_> = overrides.flags.iter().map(|(flag, ..)| *flag).collect();
        assert_eq!(flags, ["--store", "--listen"]);
    }
}
