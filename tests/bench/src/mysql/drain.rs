//! How fast a backlog reaches Kafka: the relay, Debezium, and a `SKIP LOCKED` relay.
//!
//! With three destinations, rates and CPU times are for each record in Kafka. Over a delayed
//! link, only the relay and Debezium run, with one destination.

use anyhow::{Context, Result};
use outbox_tests::servers::debezium::{self, Connect};
use serde_json::Value;

use super::database::{Database, Table};
use super::stand::{Stand, new_destinations, pid};
use super::{messages, runs, skip_locked};
use crate::Run;
use crate::debezium::figures::{Figures, Ratio, Runs};
use crate::debezium::pipeline::{CONNECTOR, WORKER};

const RATIOS: [Ratio; 3] = [
    ("ratio_debezium", "outbox", "debezium"),
    ("ratio_skip_locked", "outbox", "skip_locked"),
    ("ratio_skip_locked_3", "outbox_3", "skip_locked_3"),
];

/// The number of destinations, and the names of the two sides.
const FAN_OUTS: [(u64, &str, &str); 2] = [
    (1, "outbox", "skip_locked"),
    (3, "outbox_3", "skip_locked_3"),
];

pub async fn run(run: Run, stand: &Stand) -> Result<Value> {
    let count = messages(run);
    let mut database = Database::create(&stand.mysql, "drain").await?;
    database.fill(Table::Outbox, count).await?;
    let mut connect = debezium::start_for_mysql_benchmark(&stand.kafka.remote, &WORKER)?;
    // Unmeasured, for the compilers of both JVMs.
    if !run.quick {
        by_debezium(stand, &mut database, &mut connect, count * 2).await?;
        stand.drain(&database, &new_destinations(1), count)?;
    }
    let mut all = Runs::default();
    for _ in 0..runs(run) {
        let figures = by_debezium(stand, &mut database, &mut connect, count).await?;
        all.report(run, "drain", "debezium", figures);
        if stand.kafka.layout.is_delayed {
            database.reset().await?;
            database.wait_for_purge().await?;
            all.report(
                run,
                "drain",
                "outbox",
                stand.drain(&database, &new_destinations(1), count)?,
            );
            continue;
        }
        for (destinations, ours, theirs) in FAN_OUTS {
            database.reset().await?;
            database.wait_for_purge().await?;
            let figures = stand.drain(&database, &new_destinations(destinations), count)?;
            all.report(run, "drain", ours, figures);
            let figures = skip_locked::drain(stand, &mut database, destinations, count).await?;
            all.report(run, "drain", theirs, figures);
        }
    }
    database.remove().await?;
    Ok(all.summary(&RATIOS))
}

/// A new connector starts at the end of the binary log, so it reads no other side's writes. The JVM
/// is suspended while the backlog is written, and after the run.
async fn by_debezium(
    stand: &Stand,
    database: &mut Database,
    connect: &mut Connect,
    count: u64,
) -> Result<Figures> {
    let (name, before) = (
        format!("orders_{}", database.last_n),
        stand.topic.records()?,
    );
    let earlier_reader = database.newest_binlog_reader().await?;
    connect.server().resume()?;
    connect.add(&name, &stand.kafka.database(&database.url)?, &CONNECTOR)?;
    // The connector reports streaming before it logs in, and MySQL ends a login that pauses.
    database.wait_for_binlog_reader(earlier_reader).await?;
    connect.server().pause()?;
    database.fill(Table::Debezium, count).await?;
    database.wait_for_purge().await?;
    connect.server().resume()?;
    let figures = stand.measure(pid(connect.server())?, before, count);
    let figures = figures.with_context(|| connect.server().log_tail())?;
    connect.remove(&name)?;
    connect.server().pause()?;
    stand.expect(before, count)?;
    Ok(figures)
}
