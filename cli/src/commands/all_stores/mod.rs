//! `migrate`, `status`, `doctor` and `reconcile` on all the stores of a configuration.
//!
//! Each does for every store what it does with `--store NAME`. [`sweep`] bounds the connections and
//! the time, and [`report`] combines the results.

mod groups;
mod migrate;
mod reconcile;
mod report;
mod shared;
mod sweep;
mod verdict;

use crate::args::Command;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;

/// Runs a command on all stores, or rejects one that needs a single store.
pub async fn run(command: &Command, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    crate::open_files::raise_limit();
    match command {
        Command::Migrate(args) => migrate::run(args, settings, output).await,
        Command::Status(args) => verdict::status(args, settings, output).await,
        Command::Doctor(args) => verdict::doctor(args, settings, output).await,
        Command::Reconcile(args) => reconcile::run(args, settings, output).await,
        _ => Err(needs_one_store("this command")),
    }
}

/// Returns the error of a command or a flag that cannot work on all stores.
pub fn needs_one_store(what: &str) -> Problem {
    let text = format!(
        "choose a store: the configuration has several, and {what} works on one. Hint: pass \
         --store NAME. `outbox status` lists the stores"
    );
    Problem::new(Exit::Usage, text)
}
