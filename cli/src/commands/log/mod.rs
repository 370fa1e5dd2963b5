//! `outbox log …`: inspects the bundled log's directory. Only `repair` changes anything in it.

mod find;
mod record;
mod repair;
mod tail;
mod verify;

use std::path::Path;
use std::sync::Arc;

use outbox_log_broker::{Log, OpenError, ScanError};

use crate::args::LogCommand;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;

/// Runs one of the commands. They block: nothing else runs in this process.
pub fn run(command: &LogCommand, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let configured = &settings.broker.data_dir;
    let dir = command.folder().dir.as_ref().unwrap_or(configured);
    if !dir.is_dir() {
        let text = format!(
            "open the broker log {}: no such directory. Hint: pass --dir, or set broker.data_dir \
             in outbox.toml",
            dir.display()
        );
        return Err(Problem::new(Exit::NotFound, text));
    }
    match command {
        LogCommand::Tail(args) => tail::run(dir, args, output),
        LogCommand::Find(args) => find::run(dir, args, output),
        LogCommand::Verify(_) => verify::run(dir, output),
        LogCommand::Repair(_) => repair::run(dir, output),
    }
}

/// Opens a read-only view of the log. Its broker may keep running.
pub(super) fn view(dir: &Path) -> Result<Arc<Log>, Problem> {
    let log = Log::view(dir).map_err(|error| unopened(&error))?;
    if let Some(damage) = log.damage() {
        // The intact records are still shown.
        tracing::warn!(%damage, "the broker log is corrupt. Hint: run `outbox log verify` for \
            details");
    }
    Ok(log)
}

pub(super) fn unopened(error: &OpenError) -> Problem {
    match error {
        // The log's own hint is meant for a process that wants to write to it.
        OpenError::Locked { dir } => {
            let text = format!(
                "open the broker log {}: another process has it open. Hint: stop that broker or \
                 relay, then retry",
                dir.display()
            );
            Problem::new(Exit::Refused, text)
        }
        OpenError::NoLog { .. } => Problem::new(Exit::NotFound, error.to_string()),
        _ => Problem::new(Exit::Failed, error.to_string()),
    }
}

fn unreadable(error: &ScanError) -> Problem {
    Problem::new(Exit::Failed, error.to_string())
}

/// The number of partitions of a topic.
fn partitions(log: &Log, topic: &str) -> Result<u32, Problem> {
    let options = log.topic(topic).ok_or_else(|| {
        let text = format!("find topic {topic:?}: it does not exist in the broker log");
        Problem::new(Exit::NotFound, text)
    })?;
    Ok(options.partitions)
}
