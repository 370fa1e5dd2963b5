//! What `outbox status` and a relay's checks cost with 10,000 and with 100,000 failures.
//!
//! `cargo xtask bench status-cost [postgres] [mysql] [sqlite]`. Each message has a key of its own.
//! It is dead, or in a second run retrying. The figure is the CPU time of the client and the server.
//! `--quick` has 1,000 and 10,000 failures, which are both counted in full.

use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use outbox_core::{Counting, DeliveryState, Exception, ExceptionFilter, Message, Session};
use outbox_tests::conformance::stage::{destination, lead, read, row, settle_rows};
use serde_json::{Map, Value, json};

use crate::Run;
use crate::probe::cpu_seconds;
use crate::rig::outbox;
use crate::stats::round;
use crate::timers::database::Database;

const STORES: [&str; 3] = ["postgres", "mysql", "sqlite"];
const SIZES: [u64; 2] = [10_000, 100_000];
const BATCH: u64 = 1_000;

/// Measured calls of each kind. The kernel counts CPU time in steps of 10 ms.
const CALLS: u32 = 8;

pub async fn run(run: Run, rows: &[String]) -> Result<Value> {
    ensure!(
        rows.iter().all(|row| STORES.contains(&row.as_str())),
        "the rows are {STORES:?}"
    );
    let mut results = Map::new();
    for store in STORES {
        if !rows.is_empty() && !rows.iter().any(|row| row == store) {
            continue;
        }
        for state in [DeliveryState::Dead, DeliveryState::Retrying] {
            let [small, large] = measure(run, store, state).await?;
            for (at, what) in ["status", "checks"].into_iter().enumerate() {
                let (small, large) = (round(small[at]), round(large[at]));
                let (name, ratio) = (
                    format!("{store}_{}_{what}", state.as_str()),
                    round(large / small),
                );
                run.say(format!("{name}: {small} ms, then {large} ms: {ratio} x"));
                results.insert(name, json!({ "cpu_ms": [small, large], "ratio": ratio }));
            }
        }
    }
    Ok(results.into())
}

/// Returns, for each size, the CPU milliseconds of one `status` and of one round of checks.
async fn measure(run: Run, store: &str, state: DeliveryState) -> Result<[[f64; 2]; 2]> {
    let database = Database::start(store).await?;
    database.admin.declare(&[destination("d", &["*"])]).await?;
    let mut session = lead(&*database.store, "d", "bench").await;
    let (mut failures, mut all) = (0, [[0.0; 2]; 2]);
    for (size, figures) in SIZES.into_iter().zip(&mut all) {
        while failures < run.size(size) {
            fail(&database, &mut *session, failures, state).await?;
            failures += BATCH;
        }
        *figures = [
            cpu_ms(&database, async || status(&database)).await?,
            cpu_ms(&database, async || checks(&database).await).await?,
        ];
    }
    Ok(all)
}

/// Enqueues a batch after `before` messages, and leaves it in `state`.
async fn fail(
    database: &Database,
    session: &mut dyn Session,
    before: u64,
    state: DeliveryState,
) -> Result<()> {
    let message = |n: u64| Message::bytes("orders", n.to_string()).key(format!("order-{n}"));
    let messages: Vec<_> = (before..before + BATCH).map(message).collect();
    let import = database
        .admin
        .import("bench", before, before + BATCH, &messages);
    import.await?;
    let read = read(session, BATCH as usize).await;
    let failed = read.iter().map(|message| Exception {
        last_error: Some(format!("HTTP 400: order {} was rejected", message.seq)),
        ..row(message, state)
    });
    settle_rows(session, &read, failed.collect()).await;
    Ok(())
}

async fn cpu_ms(database: &Database, call: impl AsyncFn() -> Result<()>) -> Result<f64> {
    let used = async || {
        let mut pids = database.pids().await?;
        pids.push(std::process::id());
        anyhow::Ok(cpu_seconds(&pids))
    };
    call().await?;
    let before = used().await?;
    for _ in 0..CALLS {
        call().await?;
    }
    Ok((used().await? - before) * 1e3 / f64::from(CALLS))
}

fn status(database: &Database) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut status = Command::new(outbox()?);
    status.args(["status", "--store", &database.url]);
    let ended = status.current_dir(&folder).stdout(Stdio::null()).status()?;
    ensure!(ended.success(), "`outbox status` has failed");
    Ok(())
}

/// The store calls of one verdict and one survey.
async fn checks(database: &Database) -> Result<()> {
    let admin = &database.admin;
    admin.doctor().await?;
    if admin.reading(Counting::Bounded).await?.tallies[0].retrying > 0 {
        let retrying = ExceptionFilter {
            destination: Some("d".to_owned()),
            state: Some(DeliveryState::Retrying),
            after: None,
            limit: 200,
        };
        admin.exceptions(&retrying).await?;
    }
    database.store.tallies().await?;
    Ok(())
}
