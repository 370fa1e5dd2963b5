//! What a command line asks of the process: which settings it needs and overrides, and how it
//! reacts to a signal. [`crate::args`] only declares the flags.

use std::sync::LazyLock;
use std::time::Instant;

use clap::Parser;

use crate::args::{Cli, Command, Config, Dead, Destination, GroupCommand};
use crate::config::{DestinationFlags, Overrides, Settings};
use crate::exit::{Exit, Problem};
use crate::redact::{redact, shell_word};

/// When the process started.
pub static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Loads the current settings again, with the command line of this process.
pub fn reload_settings() -> Result<Settings, Problem> {
    Settings::load(&overrides()?)
}

/// Returns the flags and variables of this process.
pub fn overrides() -> Result<Overrides, Problem> {
    let cli = Cli::try_parse().map_err(|e| Problem::new(Exit::Usage, e.to_string()))?;
    Ok(cli.overrides(utf8_variables()))
}

/// Returns this process's command line for a hint, without the flags `removed` and with `added`.
/// Passwords are masked.
pub fn repeated(removed: &[&str], added: &[&str]) -> String {
    let mut given = std::env::args_os()
        .skip(1)
        .map(|word| word.to_string_lossy().into_owned())
        .peekable();
    let mut words = vec!["outbox".to_owned()];
    while let Some(word) = given.next() {
        let name = word.split('=').next().unwrap_or_default();
        if !removed.contains(&name) {
            words.push(shell_word(&redact(&word)));
        } else if name == word && matches!(name, "--rate" | "--wait") {
            given.next_if(|value| !value.starts_with('-'));
        }
    }
    words.extend(added.iter().map(|word| (*word).to_owned()));
    words.join(" ")
}

/// A variable that is not UTF-8 cannot be one of ours.
pub fn utf8_variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

impl Command {
    /// Returns whether it finishes its in-flight work after SIGINT or SIGTERM.
    pub fn stops_gracefully(&self) -> bool {
        match self {
            Self::Demo(_) | Self::Relay(_) | Self::Broker(_) | Self::Send(_) => true,
            Self::Ui(ui) => ui.command.is_none(),
            Self::Group(group) => matches!(group.command, GroupCommand::Drain(_)),
            Self::Destination(destination) => matches!(destination, Destination::Rename { .. }),
            _ => false,
        }
    }

    /// Returns whether it needs the configuration. The other commands work even if that is invalid.
    pub fn needs_settings(&self) -> bool {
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
            Self::Doctor(_) | Self::Init(_) => &["store", "destination"],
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
            Self::Doctor(_) | Self::Init(_) | Self::Reconcile(_) => {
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
                Command::Status(_)
                | Command::Lifecycle(_)
                | Command::Consumer(_)
                | Command::Resend(_)
                | Command::Dead(Dead::Messages(_)) => &["destination", "inbox"],
                Command::Reconcile(ref asked) if !asked.scheduled => &["inbox", "reconcile"],
                Command::Doctor(_) | Command::Reconcile(_) => &["inbox"],
                Command::Erase(_) | Command::Dead(_) => &["destination"],
                _ => &[],
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn flags_become_overrides_in_every_position() {
        let cli = Cli::parse_from(["outbox", "relay", "--listen", "127.0.0.1:1", "--store", "x"]);
        let overrides = cli.overrides(std::iter::empty());
        let flags: Vec<_> = overrides.flags.iter().map(|(flag, ..)| *flag).collect();
        assert_eq!(flags, ["--store", "--listen"]);
    }

    /// A flag names its setting by a string, so the compiler cannot find a typo there.
    #[test]
    fn every_flag_that_overrides_a_setting_names_one_that_there_is() {
        let known = Settings::default().effective_values();
        for name in ["relay", "broker"] {
            let command = Cli::command();
            let command = command.find_subcommand(name).expect("a command").clone();
            let mut line = vec!["outbox".to_owned(), name.to_owned()];
            for flag in command
                .get_arguments()
                .filter_map(|a| Some((a.get_long()?, a)))
            {
                line.push(format!("--{}", flag.0));
                line.extend(flag.1.get_action().takes_values().then(|| "1s".to_owned()));
            }
            line.extend(["--store", "x", "--schema", "x"].map(str::to_owned));
            let flags = Cli::parse_from(line).overrides(std::iter::empty()).flags;
            assert!(flags.len() > 7, "{flags:?}");
            for (flag, key, _) in flags {
                assert!(known.contains_key(key), "{flag} sets {key}");
            }
        }
    }
}
