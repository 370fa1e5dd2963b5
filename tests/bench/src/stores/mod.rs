//! One relay for a thousand PostgreSQL databases on one server, ten of them busy.
//!
//! The relay is the `outbox` binary with `[[discovery]]` and default settings. It has two
//! destinations: a webhook on loopback for latencies, and the bundled log for the drain.
//!
//! - `tenants`: the server and its databases. `relay`: the relay processes.
//! - `idle`, `latency`, `drain`, `pooled`: the rows.

mod drain;
mod idle;
mod latency;
mod pooled;
mod relay;
mod tenants;

use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::Run;
use crate::debezium::figures::{Figures, Ratio, Runs};
use crate::failing_keys::receiver::Receiver;
use crate::link::TO_DATABASE;
use relay::Relay;
use tenants::{BUSY, Tenants};

const ROWS: [&str; 8] = [
    "idle",
    "growth",
    "first",
    "busy",
    "drain",
    "delayed-first",
    "delayed-busy",
    "pooled",
];

const BUSY_RATIOS: [Ratio; 2] = [("ratio", "shared", "own"), ("to_alone", "shared", "alone")];

/// What the rows share.
struct Scene {
    run: Run,
    tenants: Tenants,
    receiver: Receiver,
    /// The receiver's address, as a destination's broker.
    webhook: String,
}

/// `[ROW]… [--stores N]`
struct Options {
    rows: Vec<String>,
    stores: usize,
}

impl Options {
    fn parse(run: Run, arguments: &[String]) -> Result<Self> {
        let (mut rows, mut stores) = (Vec::new(), run.size(1_000) as usize);
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                "--stores" => {
                    let count = arguments.next().context("--stores needs a number")?;
                    stores = count.parse().context("--stores needs a number")?;
                }
                row if ROWS.contains(&row) => rows.push(argument.clone()),
                other => bail!(
                    "unknown argument {other:?}. Hint: pass --stores N, or any of {}",
                    ROWS.join(", ")
                ),
            }
        }
        ensure!(stores > BUSY, "--stores must be more than {BUSY}");
        Ok(Self { rows, stores })
    }

    fn has(&self, row: &str) -> bool {
        self.rows.is_empty() || self.rows.iter().any(|chosen| chosen == row)
    }
}

/// The figures of every row so far.
struct Report {
    run: Run,
    rows: Vec<(String, Runs)>,
}

impl Report {
    fn add(&mut self, row: &str, side: &'static str, figures: Figures) {
        let known = self.rows.iter().position(|(name, _)| name == row);
        let at = known.unwrap_or_else(|| {
            self.rows.push((row.to_owned(), Runs::default()));
            self.rows.len() - 1
        });
        self.rows[at].1.report(self.run, row, side, figures);
    }

    fn summary(&self, stores: usize) -> Value {
        let others = [
            ("ratio", "all", "tenth"),
            ("ratio", "ten", "one"),
            ("ratio", "pooled", "direct"),
        ];
        let ratios = [&BUSY_RATIOS[..], &others].concat();
        let mut result = json!({ "bench": "stores", "stores": stores });
        for (row, runs) in &self.rows {
            result[row] = runs.summary(&ratios);
        }
        result
    }
}

fn figures<const N: usize>(named: [(&str, f64); N]) -> Figures {
    named.map(|(name, value)| (name.to_owned(), value)).into()
}

/// Runs the chosen rows.
pub async fn run(run: Run, arguments: &[String]) -> Result<Value> {
    let options = Options::parse(run, arguments)?;
    let (receiver, mut tasks) = (Receiver::default(), JoinSet::new());
    let mut scene = Scene {
        run,
        tenants: Tenants::start().await?,
        webhook: receiver.listen(&mut tasks).await?,
        receiver,
    };
    let (mut report, mut relay) = (Report { run, rows: vec![] }, Relay::new(&scene.webhook)?);
    scene.tenants.prepare_template(&mut relay).await?;

    if options.has("growth") {
        scene.tenants.grow_to(options.stores / 10).await?;
        relay.serve_all(&scene.tenants, None).await?;
        let mut tenth = idle::with_relay(&scene, &relay).await?;
        relay.stop()?;
        tenth.extend(idle::without_relay(&scene).await?);
        report.add("idle", "tenth", tenth);
    }
    scene.tenants.grow_to(options.stores).await?;

    for (prefix, round_trip) in [("", None), ("delayed-", Some(TO_DATABASE))] {
        let [first, busy] = ["first", "busy"].map(|row| format!("{prefix}{row}"));
        let is_direct = round_trip.is_none();
        let measures_idle = is_direct && (options.has("idle") || options.has("growth"));
        let drains = is_direct && options.has("drain");
        if !(measures_idle || drains || options.has(&first) || options.has(&busy)) {
            continue;
        }
        let (mut connections, began) = (scene.tenants.count_connections(), Instant::now());
        relay.serve_all(&scene.tenants, round_trip).await?;
        let start_seconds = began.elapsed().as_secs_f64();
        let mut idle = Vec::new();
        if measures_idle {
            // The count's own statements would be a large part of the idle cost.
            connections.stop().await?;
            idle = idle::with_relay(&scene, &relay).await?;
            connections.resume(&scene.tenants);
        }
        if options.has(&first) {
            report.add(&first, "visit", latency::first(&scene, &relay).await?);
            report.add(&first, "ring", latency::rung(&scene, &relay).await?);
        }
        if options.has(&busy) {
            report.add(&busy, "shared", latency::shared(&scene, &relay).await?);
        }
        if drains {
            drain::run(&scene, &relay, &mut report).await?;
        }
        let limits = figures([
            ("connections", connections.stop().await? as f64),
            ("peak_mib", relay.memory_mib("VmHWM")?),
            ("start_s", start_seconds),
        ]);
        report.add(&format!("{prefix}limits"), "all", limits);
        relay.stop()?;
        if measures_idle {
            idle.extend(idle::without_relay(&scene).await?);
            report.add("idle", "all", idle);
        }
        if options.has(&busy) {
            report.add(&busy, "own", latency::own(&scene, BUSY, round_trip).await?);
            report.add(&busy, "alone", latency::own(&scene, 1, round_trip).await?);
        }
    }
    if options.has("pooled") {
        pooled::run(&scene, &mut relay, &mut report).await?;
    }
    Ok(report.summary(options.stores))
}
