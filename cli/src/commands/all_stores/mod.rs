//! Commands on all the stores of a configuration.
//!
//! Each does for every store what it does with `--store NAME`. [`sweep`] bounds the connections and
//! the time, and [`report`] combines the results. [`each`] runs the commands that only read, and
//! [`change`] those that are confirmed first.

mod change;
mod each;
mod erase;
mod groups;
mod migrate;
mod plans;
mod reconcile;
mod report;
mod shared;
mod sweep;
mod verdict;

use std::time::Duration;

use crate::args::Command;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;
use crate::store::IfMissing;
use sweep::Sweep;

/// The most open stores of all servers together.
const STORES_AT_ONCE: usize = 32;

/// What every command on all stores is given.
pub struct All<'a> {
    pub settings: &'a Settings,
    pub output: Output,
    /// The value of `--store-timeout`.
    pub timeout: Option<Duration>,
}

impl All<'_> {
    /// Returns a sweep that allows each store `timeout`, unless the user has set another.
    fn sweep(&self, label: &'static str, timeout: Duration) -> Sweep<'_> {
        Sweep {
            settings: self.settings,
            output: self.output,
            label,
            at_once: STORES_AT_ONCE,
            timeout: self.timeout.unwrap_or(timeout),
            missing: IfMissing::Fail,
        }
    }
}

/// Runs a command on all stores, or rejects one that needs a single store.
pub async fn run(command: &Command, all: &All<'_>) -> Result<Exit, Problem> {
    crate::open_files::raise_limit();
    match command {
        Command::Migrate(args) => migrate::run(args, all).await,
        Command::Status(args) => verdict::status(args, all).await,
        Command::Doctor(_) => verdict::doctor(all).await,
        Command::Reconcile(args) => reconcile::run(args, all).await,
        Command::Erase(args) => erase::run(args, all).await,
        _ => match plans::change_of(command)? {
            Some(change) => change::run(command, &change, all).await,
            None => each::run(command, all).await,
        },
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
