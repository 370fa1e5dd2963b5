//! What many destinations cost one `outbox relay` process, against one destination.
//!
//! | row | measures |
//! |---|---|
//! | `idle` | statements a second with 100 destinations and no messages |
//! | `shared` | message rows that PostgreSQL returns for 10 destinations of one topic |
//! | `thousand` | a drain and live traffic with 1,000 webhooks: connections, memory and CPU |
//!
//! A proxy counts what PostgreSQL returns. Each run checks that every destination got exactly its
//! messages, in order per key.

mod sink;
mod stand;

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures_util::future::try_join_all;
use outbox_tests::postgres::Server;
use serde_json::{Map, Value, json};
use tokio::time::sleep;

use crate::Run;
use crate::rig::Rig;
use crate::stats::{median, round};
use sink::Kind;
use stand::{Stand, Topics};

const ROWS: [&str; 3] = ["idle", "shared", "thousand"];
const RUNS: usize = 3;

/// Figures of one run, by name.
type Figures = Vec<(String, f64)>;

/// Runs the benchmark: the `rows` that are named, or all.
pub async fn run(run: Run, rows: &[String]) -> anyhow::Result<Value> {
    let is_known = |row: &String| ROWS.contains(&row.as_str());
    ensure!(rows.iter().all(is_known), "the rows are {ROWS:?}");
    let wanted = |row: &str| rows.is_empty() || rows.iter().any(|named| named == row);
    let rig = Rig::start().await?;
    let server = &rig.server;
    let mut runs: Vec<Figures> = Vec::new();
    if wanted("idle") {
        // These only count, so they can share their minute.
        runs.extend(try_join_all((0..RUNS).map(|_| idle(run, server))).await?);
    }
    for _ in 0..if run.quick { 1 } else { RUNS } {
        if wanted("shared") {
            runs.push(shared(run, server).await?);
        }
        if wanted("thousand") {
            runs.push(thousand(run, server, Topics::OneEach).await?);
            runs.push(thousand(run, server, Topics::Same).await?);
        }
    }
    Ok(medians(&runs))
}

fn medians(runs: &[Figures]) -> Value {
    let mut result = Map::from_iter([("bench".to_owned(), json!("destinations"))]);
    let all = || runs.iter().flatten();
    for (name, _) in all() {
        let values = all()
            .filter(|figure| figure.0 == *name)
            .map(|figure| figure.1);
        let values: Vec<f64> = values.collect();
        result.insert(name.clone(), json!(round(median(&values))));
    }
    Value::Object(result)
}

/// Returns each figure with one destination, with `many`, and as their ratio.
fn compared(run: Run, many: usize, pairs: &[(&str, [f64; 2])]) -> Figures {
    let mut figures = Figures::new();
    for (name, [one, all]) in pairs {
        run.say(format!("{name}: {one:.1} with 1, {all:.1} with {many}"));
        figures.push((format!("{name}_1"), *one));
        figures.push((format!("{name}_{many}"), *all));
        figures.push((format!("{name}_ratio"), all / one));
    }
    figures
}

/// A minute includes a round of maintenance, surveys and checks of the connection.
async fn idle(run: Run, server: &Server) -> anyhow::Result<Figures> {
    let measure = async |count| {
        let mut stand = Stand::new(server, Kind::Webhook, count, Topics::Same).await?;
        stand.fill(1).await?;
        stand.start()?;
        stand.settled().await?;
        // The relay polls quickly for a while after a message.
        sleep(Duration::from_secs(4)).await;
        let (before, began) = (stand.meter.statements(), Instant::now());
        sleep(Duration::from_secs(run.size(60))).await;
        let statements = (stand.meter.statements() - before) as f64;
        let rate = statements / began.elapsed().as_secs_f64();
        stand.finish().await.map(|_| rate)
    };
    let (one, hundred) = tokio::try_join!(measure(1), measure(100))?;
    let pairs = [("idle_statements_per_s", [one, hundred])];
    Ok(compared(run, 100, &pairs))
}

/// The backlog is several times what sessions can cache, and includes the relay's start.
async fn shared(run: Run, server: &Server) -> anyhow::Result<Figures> {
    let measure = async |count| {
        let mut stand = Stand::new(server, Kind::Log, count, Topics::Same).await?;
        stand.fill(run.size(250_000)).await?;
        stand.start()?;
        stand.settled().await?;
        let backlog = stand.meter.rows();
        let live = stand.traffic(500, Duration::from_secs(3)).await?;
        stand.settled().await?;
        let rows = stand.meter.rows() - backlog;
        stand.finish().await?;
        anyhow::Ok([backlog as f64, rows as f64, live.statements_per_s])
    };
    let (one, ten) = (measure(1).await?, measure(10).await?);
    let pairs = [
        ("backlog_rows", [one[0], ten[0]]),
        ("live_rows", [one[1], ten[1]]),
        ("live_statements_per_s", [one[2], ten[2]]),
    ];
    Ok(compared(run, 10, &pairs))
}

/// Each destination gets 100 messages of a backlog, and then there is live traffic.
async fn thousand(run: Run, server: &Server, topics: Topics) -> anyhow::Result<Figures> {
    let (name, backlog, rate) = match topics {
        Topics::OneEach => ("topic_each", 100_000, 500),
        Topics::Same => ("same_topic", 100, 2),
    };
    let mut stand = Stand::new(server, Kind::Webhook, 1_000, topics).await?;
    stand.fill(run.size(backlog)).await?;
    let began = Instant::now();
    stand.start()?;
    stand.received().await?;
    let seconds = began.elapsed().as_secs_f64();
    let live = stand.traffic(rate, Duration::from_secs(3)).await?;
    stand.settled().await?;
    let figures = [
        ("drain_seconds", seconds),
        ("connections", stand.meter.connections_max() as f64),
        ("rss_max_mib", stand.memory_max_mib()?),
        ("rows_per_message", stand.rows_per_message().await?),
        ("live_statements_per_s", live.statements_per_s),
        ("live_cpu_percent", live.cpu_percent),
        ("duplicates", stand.finish().await? as f64),
    ];
    run.say(format!("1,000 destinations, {name}: {figures:.1?}"));
    let named = |(figure, value)| (format!("thousand_{name}_{figure}"), value);
    Ok(figures.map(named).into())
}
