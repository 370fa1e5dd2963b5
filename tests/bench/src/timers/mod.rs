//! Timers and enqueue once, on each store.
//!
//! `cargo xtask bench timers [postgres] [mysql] [sqlite] [--messages TIMERS]`
//!
//! - `idle`: what a relay and its database use with a million waiting timers, and with none.
//! - `lateness`: from a timer's due time until the bundled log has its message, while those wait.
//! - `enqueue`: transactions per second with `enqueue_once`, and with `enqueue`.

pub mod database;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chrono::{DateTime, TimeDelta, Utc};
use futures_util::future::try_join_all;
use outbox_core::{Broker, Dedup, Message, Start, Timer};
use outbox_relay::{Relay, RelayOptions};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::Run;
use crate::debezium::figures::{Figures, Runs};
use crate::probe::cpu_seconds;
use crate::rig::Metered;
use crate::stats::{percentile, round};
use database::{Database, Write};

const ROWS: [&str; 3] = ["postgres", "mysql", "sqlite"];
const TOPIC: &str = "bench.event";
const PAYLOAD_BYTES: usize = 200;
/// Timers that wait, and are not due during the benchmark.
const WAITING: u64 = 1_000_000;
/// Timers that become due, and the time between two.
const DUE: u64 = 2_000;
const DUE_EVERY: TimeDelta = TimeDelta::milliseconds(10);
/// How long before its time each of those is set.
const SET_AHEAD: TimeDelta = TimeDelta::seconds(2);
/// The seconds for which an idle relay is watched, and those that it gets to become idle.
const IDLE_SECONDS: u64 = 60;
const SETTLING: Duration = Duration::from_secs(4);
/// Measured turns of each way to enqueue, and their length.
const TURNS: u64 = 9;
const TURN: Duration = Duration::from_secs(1);

/// Runs the `rows`, or all.
pub async fn run(run: Run, rows: &[String]) -> Result<Value> {
    for row in rows {
        let (is_known, known) = (ROWS.contains(&row.as_str()), ROWS.join(", "));
        ensure!(is_known, "no row {row:?}. The rows are {known}");
    }
    let mut result = json!({ "bench": "timers", "waiting": run.messages(WAITING) });
    for row in ROWS {
        if rows.is_empty() || rows.iter().any(|name| name == row) {
            result[row] = measure(run, row).await.context(row)?;
            run.say(format!("{row}: {}", result[row]));
        }
    }
    Ok(result)
}

async fn measure(run: Run, row: &str) -> Result<Value> {
    let database = Database::start(row).await?;
    let mut idle = Runs::default();
    let (none, _) = with_relay(&database, async |_| watch_idle(run, &database).await).await?;
    idle.report(run, row, "none", none);
    database.fill(run.messages(WAITING)).await?;
    let (waiting, late) = with_relay(&database, async |broker| {
        let figures = watch_idle(run, &database).await?;
        fire(&database, run.size(DUE), broker).await?;
        Ok(figures)
    })
    .await?;
    idle.report(run, row, "waiting", waiting);
    let at = |p| round(percentile(&late, p));
    Ok(json!({
        "idle": idle.summary(&[("ratio", "waiting", "none")]),
        "lateness_ms": { "p50": at(0.5), "p99": at(0.99), "max": at(1.0) },
        "enqueue": enqueue(run, &database).await?,
    }))
}

/// Runs `work` beside a relay. Also returns how many milliseconds after the time in its key each
/// message was acknowledged.
async fn with_relay(
    database: &Database,
    work: impl AsyncFnOnce(&Metered) -> Result<Figures>,
) -> Result<(Figures, Vec<f64>)> {
    let (folder, late) = (tempfile::tempdir()?, Arc::new(Mutex::new(Vec::new())));
    let log = format!("log:{}", folder.path().display());
    let noted = late.clone();
    let broker = Metered::with(
        outbox_broker_adapters::connect(&log).await?,
        Some(Box::new(move |message, _| {
            let due = (message.key.as_ref()).and_then(|key| key.parse::<DateTime<Utc>>().ok());
            let late = due.map(|due| (Utc::now() - due).as_seconds_f64() * 1e3);
            (noted.lock().unwrap_or_else(PoisonError::into_inner)).extend(late);
        })),
    );
    let destination = outbox_tests::destination("log", Start::Beginning);
    database.admin.declare(&[destination]).await?;
    let brokers = BTreeMap::from([("log".to_owned(), broker.clone() as Arc<dyn Broker>)]);
    let relay = Relay::new(database.store.clone(), brokers, RelayOptions::default());
    let stop = CancellationToken::new();
    let task = tokio::spawn(relay.run(stop.clone()));
    let figures = work(&broker).await;
    stop.cancel();
    task.await??;
    let late = late.lock().unwrap_or_else(PoisonError::into_inner).clone();
    Ok((figures?, late))
}

async fn watch_idle(run: Run, database: &Database) -> Result<Figures> {
    sleep(SETTLING).await;
    let read = async || {
        let relay = cpu_seconds(&[std::process::id()]);
        let server = cpu_seconds(&database.pids().await?);
        anyhow::Ok((Instant::now(), relay + server, database.statements().await?))
    };
    let (began, cpu, statements) = read().await?;
    sleep(Duration::from_secs(run.size(IDLE_SECONDS))).await;
    let after = read().await?;
    let seconds = (after.0 - began).as_secs_f64();
    let mut figures = vec![("cpu_percent".to_owned(), (after.1 - cpu) / seconds * 100.0)];
    if let Some((before, after)) = statements.zip(after.2) {
        let rate = (after - before) as f64 / seconds;
        figures.push(("statements_per_s".to_owned(), rate));
    }
    Ok(figures)
}

/// Sets `count` timers at a steady rate, and waits until `broker` has their messages.
async fn fire(database: &Database, count: u64, broker: &Metered) -> Result<()> {
    let mut client = database.client().await?;
    let mut ticks = tokio::time::interval(DUE_EVERY.to_std()?);
    for number in 0..count {
        ticks.tick().await;
        let due = Utc::now() + SET_AHEAD;
        let timer = Timer::at(
            format!("due-{number}"),
            due,
            message().key(due.to_rfc3339()),
        );
        client.write(Write::Timer(timer)).await?;
    }
    let sent = timeout(Duration::from_secs(60), broker.wait_for(count)).await;
    sent.with_context(|| format!("{} of {count} timers fired", broker.sent()))?
}

/// Each transaction has one message, and each `enqueue_once` a new key. No relay runs.
async fn enqueue(run: Run, database: &Database) -> Result<Value> {
    let mut clients = try_join_all((0..database.writers()).map(|_| database.client())).await?;
    let once = || {
        Write::Once(
            message(),
            Dedup::new(Uuid::now_v7(), Duration::from_secs(3600)),
        )
    };
    let sides: [(_, fn() -> Write); 2] = [("enqueue", || Write::Plain(message())), ("once", once)];
    let mut runs = Runs::default();
    for turn in 0..=run.size(TURNS) {
        for (side, write) in sides {
            let began = Instant::now();
            let writers = clients.iter_mut().map(async |client| {
                let mut count = 0;
                while began.elapsed() < TURN {
                    client.write(write()).await?;
                    count += 1;
                }
                anyhow::Ok(count)
            });
            let count: u32 = try_join_all(writers).await?.iter().sum();
            let rate = (f64::from(count) / began.elapsed().as_secs_f64()).round();
            // The first turn warms the connections up.
            if turn > 0 {
                runs.add(side, vec![("transactions_per_s".to_owned(), rate)]);
            }
        }
    }
    Ok(runs.summary(&[("ratio", "once", "enqueue")]))
}

fn message() -> Message {
    Message::bytes(TOPIC, vec![b'x'; PAYLOAD_BYTES])
}
