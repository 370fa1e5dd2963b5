//! How fast a backlog reaches Kafka, and what each process spends on a message meanwhile.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::Side;
use super::figures::{Figures, Runs};
use super::options::Options;
use super::pipeline::{Pipeline, Servers};
use super::sample::steady_state;

/// The backlogs last several seconds on each side.
const MESSAGES: u64 = 1_500_000;
const MESSAGES_DEBEZIUM: u64 = 500_000;

/// Runs the rows `drain` and `exactly-once`, which share the relay's plain runs.
pub async fn run(options: &Options, servers: &mut Servers) -> Result<Value> {
    let mut options = options.clone();
    let linger = (
        "producer.override.linger.ms".to_owned(),
        options.linger.clone(),
    );
    options.overrides.insert(0, linger);
    let (mut sides, options) = (options.sides.clone(), &options);
    sides.extend(options.has_loop.then_some(Side::Loop));
    if !options.has("drain") {
        sides = vec![Side::Outbox];
    }
    if options.has("exactly-once") {
        sides.push(Side::ExactlyOnce);
    }
    for &side in &sides {
        let part = match side {
            Side::Outbox | Side::Debezium => 1,
            // These add little code for Kafka to compile.
            _ => 4,
        };
        let count = backlog(options, side) / part;
        let mut warm_up = Pipeline::start(options, servers, side, count).await?;
        warm_up.wait_for(count)?;
        warm_up.remove().await?;
    }
    let mut runs = Runs::default();
    for _ in 0..options.runs {
        for &side in &sides {
            let figures = drain(options, servers, side).await?;
            runs.report(options.run, "drain", side.name(), figures);
        }
    }
    Ok(runs.summary(&super::RATIOS))
}

fn backlog(options: &Options, side: Side) -> u64 {
    options.run.messages(match side {
        Side::Debezium => MESSAGES_DEBEZIUM,
        _ => MESSAGES,
    })
}

async fn drain(options: &Options, servers: &mut Servers, side: Side) -> Result<Figures> {
    let count = backlog(options, side);
    let mut pipeline = Pipeline::start(options, servers, side, count).await?;
    let mut figures = steady_state(&pipeline.wait_for(count)?, count, "postgres_cpu_us")?;
    figures.push(("relay_peak_mib".to_owned(), pipeline.peak_mib()?));
    // The last transaction may still be open, and duplicates may still arrive.
    tokio::time::sleep(Duration::from_millis(500)).await;
    let stored = match side {
        Side::ExactlyOnce => pipeline.topic.count_committed()?,
        _ => pipeline.topic.records()?,
    };
    ensure!(stored == count, "Kafka has {stored} of {count} messages");
    pipeline.remove().await?;
    Ok(figures)
}
