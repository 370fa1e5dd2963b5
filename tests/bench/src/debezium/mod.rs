//! The `outbox relay` binary beside Debezium on Kafka Connect, with one PostgreSQL and one Kafka.
//!
//! `cargo xtask bench debezium [ROW]…` runs some rows only. `options.rs` lists the rows and the
//! flags. Unless `--loopback` is given, the topic has 48 partitions, and both sides reach Kafka and
//! PostgreSQL over delayed links.
//!
//! The relay has its default settings and format. Debezium is tuned (`pipeline.rs`), and its JVM is
//! warm. The sides take turns. Each run has its own database and topic, and the other side uses no
//! CPU meanwhile. `jit_percent` is the share of a core that the JVMs spent compiling during a run.

mod database;
mod drain;
pub mod figures;
mod latency;
pub mod network;
mod options;
pub mod pipeline;
mod rare;
pub mod sample;
pub mod topic;
mod write;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::Run;
use database::Postgres;
use options::Options;
use pipeline::Servers;

const RATIOS: [figures::Ratio; 5] = [
    ("ratio_baseline", "outbox", "baseline"),
    ("ratio_pooled", "pooled", "outbox"),
    ("ratio_loop", "outbox", "loop"),
    ("ratio", "outbox", "debezium"),
    ("ratio_exactly_once", "exactly_once", "outbox"),
];

/// What takes messages from PostgreSQL to Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Outbox,
    /// The relay with `exactly_once = true`.
    ExactlyOnce,
    /// The relay behind PgBouncer, which runs beside the database.
    Pooled,
    /// Another build of the relay.
    Baseline,
    /// The program in `tests/bench/loop`, which only drains.
    Loop,
    Debezium,
}

impl Side {
    fn name(self) -> &'static str {
        match self {
            Self::Outbox => "outbox",
            Self::ExactlyOnce => "exactly_once",
            Self::Pooled => "pooled",
            Self::Baseline => "baseline",
            Self::Loop => "loop",
            Self::Debezium => "debezium",
        }
    }
}

/// Runs the rows that `arguments` name, or all.
pub async fn run(run: Run, arguments: &[String]) -> Result<Value> {
    let options = Options::parse(run, arguments)?;
    let postgres = Postgres::start().await?;
    let mut result = json!({ "bench": "debezium" });
    // It needs no JVM, so it runs before any is started.
    if options.has("write") {
        result["write"] = write::run(&options, &postgres).await.context("write")?;
        if options.rows.len() == 1 {
            return Ok(result);
        }
    }
    let mut servers = Servers::start(&options, postgres).await?;
    if options.has("drain") || options.has("exactly-once") {
        result["drain"] = drain::run(&options, &mut servers).await.context("drain")?;
    }
    if options.has("latency") {
        let measured = latency::run(&options, &mut servers).await;
        result["latency"] = measured.context("latency")?;
    }
    if options.has("rare") {
        result["rare"] = rare::run(&options, &servers).await.context("rare")?;
    }
    Ok(result)
}
