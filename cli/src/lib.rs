//! The outbox command: relay daemon, demo and operator's tools.
//!
//! The composition root: it wires the other crates together, and it alone reads `outbox.toml` and
//! the `OUTBOX_*` variables. Libraries read only standard variables, such as `PGHOST` or
//! `AWS_PROFILE` (`ARCHITECTURE.md` lists them). A command reads its [`config::Settings`], opens
//! its [`store`], runs in [`commands`] or [`demo`], prints through [`output`] and ends with an
//! [`exit::Exit`].
//!
//! # Layers
//! A module imports only from the rows below its own. A test checks the code against this table.
//!
//! | modules | purpose |
//! |---|---|
//! | `demo` | `outbox demo`, which also runs some of the commands |
//! | `commands` | Each other command: it opens what it needs, confirms, and prints |
//! | `send` | The import of a file, for `outbox send` |
//! | `stores`, `brokers` | The list of several stores, and the brokers of the destinations |
//! | `store`, `traces` | Opens one store or inbox, and exports spans |
//! | `signals`, `open_files` | Signals, and the limit of open files |
//! | `output` | Text, JSON and progress bars |
//! | `logging` | The log output |
//! | `invocation` | Which settings a command line needs and overrides |
//! | `args` | The commands and their flags |
//! | `config` | Settings from the file, variables and flags, and their validation |
//! | `input` | Reads the files that users supply |
//! | `exit` | Errors and exit codes |
//! | `time`, `redact` | Parses times, and masks passwords |

mod args;
mod brokers;
mod commands;
mod config;
mod demo;
mod exit;
mod input;
mod invocation;
mod logging;
mod open_files;
mod output;
mod redact;
mod send;
mod signals;
mod store;
mod stores;
mod time;
mod traces;

use std::process::ExitCode;
use std::sync::LazyLock;
use std::time::Duration;

use clap::Parser;

use args::{Cli, Command};
use exit::{Exit, Problem};
use output::Output;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// How long the remaining tasks may take to end after a command.
const RUNTIME_END_MAX: Duration = Duration::from_secs(10);

/// A busy thread of the broker polls for I/O after this many tasks. With tokio's 61, a request
/// would go unnoticed while sixty of other users are processed.
const BROKER_EVENT_INTERVAL: u32 = 7;

fn main() -> ExitCode {
    LazyLock::force(&invocation::STARTED);
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => return ExitCode::from(usage(&error).code()),
    };
    let output = Output {
        json: cli.global.json,
    };
    outbox_relay::ensure_crypto_provider();
    let exit = run(&cli, output).unwrap_or_else(|problem| {
        output.fail(&problem);
        problem.exit
    });
    ExitCode::from(exit.code())
}

fn run(cli: &Cli, output: Output) -> Result<Exit, Problem> {
    logging::start(&cli.command)?;
    let overrides = cli.overrides(invocation::utf8_variables());
    let settings = match cli.command.needs_settings() {
        true => config::Settings::load(&overrides)?,
        false => config::Settings::default(),
    };
    logging::set_format(settings.log.format);
    warn_about_unknown_variables(&overrides);
    settings.log_warnings();
    if let Command::Demo(demo) = &cli.command {
        // The demo owns its runtimes: it kills some of them.
        return demo::run(demo, &settings, output);
    }
    let daemon = matches!(cli.command, Command::Relay(_) | Command::Broker(_));
    if daemon {
        open_files::raise_limit();
    }
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if matches!(cli.command, Command::Broker(_)) {
        runtime.event_interval(BROKER_EVENT_INTERVAL);
    }
    let runtime = runtime
        .enable_all()
        .build()
        .map_err(|e| Problem::new(Exit::Failed, format!("start the runtime: {e}")))?;
    // The daemon also works if the watchdog cannot start.
    let _watchdog = daemon.then(|| outbox_relay::Watchdog::start(runtime.handle()));
    let ended = runtime.block_on(commands::run(cli, &settings, output));
    if !daemon {
        runtime.block_on(store::close());
    }
    // The command has finished, and a task that hangs must not keep the process alive.
    runtime.shutdown_timeout(RUNTIME_END_MAX);
    ended
}

/// Prints the help, the version, or a usage error. The error has clap's text, also in JSON.
fn usage(error: &clap::Error) -> Exit {
    if !error.use_stderr() {
        // A closed stdout (`outbox --help | head`) is no reason to fail.
        let _ = error.print();
        return Exit::Ok;
    }
    match std::env::args_os().any(|argument| argument == "--json") {
        true => {
            let text = error.render().to_string();
            let text = text.trim_start_matches("error: ").trim_end();
            let problem = Problem::new(Exit::Usage, format!("read the command line: {text}"));
            Output { json: true }.fail(&problem);
        }
        // Nothing is left to do when stderr is closed as well.
        false => drop(error.print()),
    }
    Exit::Usage
}

/// Variables that are not settings.
const KNOWN_VARIABLES: [&str; 5] = [
    // The install instructions use these two.
    "OUTBOX_GIT",
    "OUTBOX_SRC",
    config::FILE_VARIABLE,
    config::LOG_VARIABLE,
    config::BROKER_PASSWORD_VARIABLE,
];

/// A mistyped variable would otherwise be ignored silently.
fn warn_about_unknown_variables(overrides: &config::Overrides) {
    let settings = config::Settings::default().effective_values();
    let settings: Vec<String> = settings.keys().map(|key| config::variable(key)).collect();
    let ours = |name: &&String| name.starts_with("OUTBOX_");
    for name in overrides.variables.keys().filter(ours) {
        let known = settings.contains(name)
            || KNOWN_VARIABLES.contains(&name.as_str())
            || config::is_destination_variable(name)
            || name.starts_with("OUTBOX_TEST_");
        if !known {
            tracing::warn!(variable = %name, "unknown variable: no setting has this name");
        }
    }
}
