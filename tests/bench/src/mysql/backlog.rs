//! The relay's peak memory with a backlog of 10 million messages, and with one of 1 million.
//!
//! Each run ends when Kafka has 1 million messages, so the large backlog is not drained.

use anyhow::{Context, Result};
use serde_json::Value;

use super::database::{Database, Table};
use super::runs;
use super::stand::{Stand, new_destinations};
use crate::Run;
use crate::debezium::figures::Runs;

const SMALL: u64 = 1_000_000;
const PAYLOAD_BYTES: usize = 100;

pub async fn run(run: Run, stand: &Stand) -> Result<Value> {
    let count = run.messages(SMALL);
    let mut sides = Vec::new();
    for (side, backlog) in [("small", count), ("large", count * 10)] {
        let mut database = Database::create(&stand.mysql, side).await?;
        database.payload_bytes = PAYLOAD_BYTES;
        // Only to write the backlog faster.
        database.run("set sql_log_bin = 0").await?;
        database.fill(Table::Outbox, backlog).await?;
        sides.push((side, backlog, database));
    }
    let mut all = Runs::default();
    for _ in 0..runs(run) {
        for (side, backlog, database) in &mut sides {
            database.reset().await?;
            let before = stand.topic.records()?;
            let mut relay = stand.relay(database, &new_destinations(1))?;
            let figures = stand.measure(relay.pid()?, before, count);
            let mut figures = figures.with_context(|| relay.log_tail())?;
            figures.push(("relay_peak_mib".to_owned(), relay.peak_mib()?));
            figures.push(("backlog".to_owned(), *backlog as f64));
            relay.stop()?;
            all.report(run, "backlog", side, figures);
        }
    }
    Ok(all.summary(&[("ratio", "large", "small")]))
}
