//! The CPU that a relay and PostgreSQL use without messages, in percent of one core.

use anyhow::Result;
use serde_json::Value;

use super::Side;
use super::figures::Runs;
use super::options::Options;
use super::pipeline::{Pipeline, Servers};

/// Messages that are delivered first, so that every connection is open.
const BACKLOG: u64 = 1_000;

/// Runs the row, once for each side.
pub async fn run(options: &Options, servers: &mut Servers) -> Result<Value> {
    let mut runs = Runs::default();
    for &side in &options.sides {
        // The relay's minute includes one round of maintenance. Debezium only repeats a short poll.
        let length = options.seconds(if side == Side::Debezium { 10 } else { 60 });
        let mut pipeline = Pipeline::start(options, servers, side, BACKLOG).await?;
        pipeline.wait_for(BACKLOG)?;
        tokio::time::sleep(length).await;
        let first = pipeline.sample()?;
        tokio::time::sleep(length).await;
        let last = pipeline.sample()?;
        pipeline.remove().await?;
        let relay = last.percent_since(&first, |sample| sample.relay);
        let postgres = last.percent_since(&first, |sample| sample.database);
        let figures = vec![
            ("cpu_percent".to_owned(), relay + postgres),
            ("relay_cpu_percent".to_owned(), relay),
            ("postgres_cpu_percent".to_owned(), postgres),
        ];
        runs.report(options.run, "idle", side.name(), figures);
    }
    Ok(runs.summary(&super::RATIOS))
}
