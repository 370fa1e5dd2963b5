//! The log output on stderr, as text or as JSON.

mod flood;
mod json;

use std::sync::atomic::{AtomicBool, Ordering};

use outbox_operations::text::line;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::debug_fn;
use tracing_subscriber::fmt::writer::MakeWriterExt;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::args::Command;
use crate::config::{self, LogFormat};
use crate::exit::{Exit, Problem};
pub use json::write_failure;

static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Returns whether the log output is JSON.
pub fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

/// Sets the format of later events.
pub fn set_format(format: LogFormat) {
    IS_JSON.store(format == LogFormat::Json, Ordering::Relaxed);
}

/// Installs the subscriber of the process. Reading the settings logs too, so until [`set_format`]
/// only the variable decides the format.
///
/// # Errors
/// [`Exit::Config`] if `OUTBOX_LOG` is not a filter.
pub fn start(command: &Command) -> Result<(), Problem> {
    let format = std::env::var(config::variable("log.format")).unwrap_or_default();
    set_format(format.try_into().unwrap_or_default());
    let default = match command {
        // Daemons log at `info`. lapin only repeats our errors, and the demo's kills would log
        // alarming ones.
        Command::Relay(_) | Command::Broker(_) => "warn,outbox=info,lapin=off",
        Command::Ui(_) => "warn,outbox_dashboard=info,lapin=off",
        Command::Demo(_) => "off,outbox::demo=warn",
        // The report has the outcome of the test message's relay.
        Command::Init(_) => "warn,lapin=off,outbox_relay=off",
        _ => "warn,lapin=off",
    };
    let text = std::env::var(config::LOG_VARIABLE).unwrap_or_else(|_| default.to_owned());
    // The parser would read a space as part of a name, and an empty part as `error`.
    let parts = text
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty());
    let filter: Targets = parts.collect::<Vec<_>>().join(",").parse().map_err(|e| {
        let what = format!(
            "read the configuration: {}: {text:?}: {e}",
            config::LOG_VARIABLE
        );
        Problem::new(Exit::Config, what)
    })?;
    // An event is one line: names of groups, topics and clients come from outside.
    let fields = debug_fn(|writer, field, value| {
        let value = line(&format!("{value:?}"));
        match field.name() {
            "message" => write!(writer, "{value}"),
            name => write!(writer, "{name}={value}"),
        }
    });
    let lines = tracing_subscriber::fmt::layer()
        .fmt_fields(fields.delimited(" "))
        .with_writer(std::io::stderr.with_filter(|_| !is_json()))
        .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()));
    tracing_subscriber::registry()
        .with(lines)
        .with(json::JsonLines)
        .with(flood::Flood::default())
        .with(filter)
        .init();
    Ok(())
}
