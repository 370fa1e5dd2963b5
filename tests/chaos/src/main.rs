//! `cargo xtask chaos`: see the library.

#![allow(
    clippy::print_stdout,
    reason = "the ledger is what this program is for"
)]

use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;
use outbox_chaos::options::{Options, Part};
#[cfg(feature = "kafka")]
use outbox_chaos::siege;
use outbox_chaos::{consume, report, run, service};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Exit status of a run that was interrupted.
const INTERRUPTED: u8 = 130;

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let options = Options::parse();
    tracing_subscriber::fmt()
        .with_env_filter("info,sqlx=error")
        .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()))
        .with_writer(std::io::stderr)
        .init();
    let stopped = stopped()?;
    if let Some(Part::Consume(arguments)) = &options.part {
        consume::run(arguments.clone(), stopped).await?;
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(Part::Service(part)) = &options.part {
        service::run(part, stopped).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let work = async {
        match &options.part {
            #[cfg(feature = "kafka")]
            Some(Part::Siege(arguments)) => besiege(arguments).await,
            _ => try_everything(&options).await,
        }
    };
    tokio::select! {
        ended = work => ended,
        // Dropping the other future kills the processes that it started.
        () = stopped.cancelled() => Ok(ExitCode::from(INTERRUPTED)),
    }
}

/// Runs the trials, prints the verdicts, and keeps the directory after a failure.
async fn try_everything(options: &Options) -> Result<ExitCode> {
    let seed = options.seed.unwrap_or_else(rand::random);
    let folder = tempfile::Builder::new().prefix("outbox-chaos-").tempdir()?;
    let ended = run::run(options, seed, folder.path()).await;
    let sound = matches!(&ended, Ok(verdicts) if verdicts.iter().all(|v| v.findings.is_empty()));
    if !sound {
        eprintln!(
            "seed {seed}; logs and data are in {}",
            folder.keep().display()
        );
    }
    if let (Err(error), false) = (&ended, options.json) {
        // In place of the table, which is what a failed test run repeats.
        println!("seed {seed}: no verdict: {error:#}");
    }
    let verdicts = ended?;
    match options.json {
        true => println!("{}", report::document(seed, &verdicts)),
        false => println!("{}", report::table(&verdicts)),
    }
    Ok(if sound {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Runs the hostile-client test, prints the verdict, and keeps the directory after a failure.
#[cfg(feature = "kafka")]
async fn besiege(arguments: &siege::Arguments) -> Result<ExitCode> {
    let seed = arguments.seed.unwrap_or_else(rand::random);
    let folder = tempfile::Builder::new().prefix("outbox-siege-").tempdir()?;
    let ended = siege::run(arguments, seed, folder.path()).await;
    let kept = matches!(&ended, Ok(verdict) if verdict.kept);
    if !kept {
        eprintln!(
            "seed {seed}; log and data are in {}",
            folder.keep().display()
        );
    }
    let verdict = ended?;
    match arguments.json {
        true => println!("{}", serde_json::to_string(&verdict)?),
        false => println!("{}", verdict.table()),
    }
    Ok(if kept {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Cancelled by the first SIGINT or SIGTERM.
fn stopped() -> Result<CancellationToken> {
    let token = CancellationToken::new();
    let (mut interrupt, mut terminate) = (
        signal(SignalKind::interrupt())?,
        signal(SignalKind::terminate())?,
    );
    let stopped = token.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        stopped.cancel();
    });
    Ok(token)
}
