//! The parts of a Rust service that `tests/pairs` runs as processes. They use only the public API,
//! and check nothing.

mod consumer;
mod relay;
mod writer;

use anyhow::Result;
use clap::Subcommand;
use tokio_util::sync::CancellationToken;

/// One part of the service.
#[derive(Clone, Debug, Subcommand)]
pub enum Part {
    /// Applies each message as a row of the table `effect`
    Consumer(consumer::Arguments),
    /// An embedded relay with one destination
    Relay(relay::Arguments),
    /// Writes to a SQLite store, which has no SQL functions
    Writer(writer::Arguments),
}

/// Runs `part` until `shutdown`, or the writer until its input ends.
///
/// # Errors
/// When the part cannot start, or stops by itself.
pub async fn run(part: &Part, shutdown: CancellationToken) -> Result<()> {
    match part {
        Part::Consumer(arguments) => consumer::run(arguments, shutdown).await,
        Part::Relay(arguments) => relay::run(arguments, shutdown).await,
        Part::Writer(arguments) => writer::run(arguments).await,
    }
}
