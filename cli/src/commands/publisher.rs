//! `outbox publisher`: publishers of a running broker, or of a log that no process has open.

use std::path::Path;

use outbox_broker::client::PublisherSummary;
use outbox_log_broker::{AppendError, Log, LogOptions};
use serde::Serialize;

use super::{log, remote};
use crate::args::{Publisher, PublisherCommand};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{Output, table};

/// Runs one of the sub-commands.
pub async fn run(args: &Publisher, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    match &args.dir {
        Some(dir) => in_folder(dir, &args.command, output).await?,
        None => over_network(args, settings, output).await?,
    }
    Ok(Exit::Ok)
}

#[derive(Debug, Serialize)]
struct Listed {
    publishers: Vec<PublisherSummary>,
}

#[derive(Debug, Serialize)]
struct Done<'a> {
    publisher: &'a str,
    done: &'static str,
}

async fn over_network(
    args: &Publisher,
    settings: &Settings,
    output: Output,
) -> Result<(), Problem> {
    let mut admin = remote::connect(&args.remote, settings).await?;
    match &args.command {
        PublisherCommand::List => {
            let publishers = admin.publishers().await?;
            output.emit(&Listed { publishers }, human_list)
        }
        PublisherCommand::Release { publisher } => {
            admin.release_publisher(publisher).await?;
            done(publisher, "released", output)
        }
        PublisherCommand::Forget { publisher } => {
            admin.forget_publisher(publisher).await?;
            done(publisher, "forgotten", output)
        }
    }
}

async fn in_folder(dir: &Path, command: &PublisherCommand, output: Output) -> Result<(), Problem> {
    if let PublisherCommand::List = command {
        // This also works while a broker has the log open.
        let publishers = log::view(dir)?.publishers().into_iter();
        let publishers = publishers.map(|found| PublisherSummary {
            publisher: found.publisher.to_string(),
            owner: found.owner.map(|owner| owner.to_string()),
            epoch: found.epoch,
        });
        let publishers = publishers.collect();
        return output.emit(&Listed { publishers }, human_list);
    }
    // Fails for a missing log, which opening would create.
    log::view(dir)?;
    let log = Log::open(LogOptions::new(dir)).map_err(|error| log::unopened(&error))?;
    match command {
        PublisherCommand::List => Ok(()),
        PublisherCommand::Release { publisher } => {
            found(publisher, log.release_publisher(publisher).await)?;
            done(publisher, "released", output)
        }
        PublisherCommand::Forget { publisher } => {
            found(publisher, log.forget_publisher(publisher).await)?;
            done(publisher, "forgotten", output)
        }
    }
}

fn found(publisher: &str, result: Result<bool, AppendError>) -> Result<(), Problem> {
    match result {
        Ok(true) => Ok(()),
        Ok(false) => {
            let text = format!("find publisher {publisher:?}: it does not exist in the broker log");
            Err(Problem::new(Exit::NotFound, text))
        }
        Err(error) => Err(Problem::new(Exit::Failed, error.to_string())),
    }
}

fn done(publisher: &str, done: &'static str, output: Output) -> Result<(), Problem> {
    output.emit(&Done { publisher, done }, |d| {
        format!("{}: {}", d.publisher, d.done)
    })
}

fn human_list(listed: &Listed) -> String {
    if listed.publishers.is_empty() {
        return "none".to_owned();
    }
    let mut table = table(["PUBLISHER", "OWNER", "EPOCH"]);
    for p in &listed.publishers {
        let owner = p.owner.as_deref().unwrap_or("-");
        table.add_row([&p.publisher, owner, &p.epoch.to_string()]);
    }
    table.to_string()
}
