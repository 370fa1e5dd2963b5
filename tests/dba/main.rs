//! Random DBA operations under load, on every store, against a ledger.
//!
//! Each seed draws a [`plan`], and [`run`] applies it to a fresh store. Afterwards:
//!
//! - Every committed message whose row no operation removed is delivered, or the fault is
//!   reported. After a report and the operator's repair, the message is delivered. The record of
//!   a pending retry counts as part of the row.
//! - No message of a rolled-back transaction is delivered.
//! - Dead and scheduled records exist, unless an operation removed them.
//!
//! A seed fixes the operations and their pauses, but not how they interleave with the load.

mod connection;
mod database;
mod ledger;
mod mysql;
mod plan;
mod postgres;
mod relays;
mod run;
mod sqlite;
mod writer;

use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use outbox_tests::mysql::Flavor;
use tracing_subscriber::EnvFilter;

use crate::database::Database;

/// A seed mostly waits, but its relays use CPU time for as long as it lasts.
const SEEDS_AT_ONCE: usize = 4;

/// Returns the range `A..B` in `OUTBOX_DBA_SEEDS`, or the default.
fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("OUTBOX_DBA_SEEDS") else {
        let first = outbox_tests::servers::seed();
        return first..first + 8;
    };
    let range = text.split_once("..");
    let range = range.and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    range
        .filter(|range| !range.is_empty())
        .expect("OUTBOX_DBA_SEEDS must be a range such as 0..200")
}

/// Returns how long a run may make no progress: `OUTBOX_DBA_TIMEOUT` seconds, or 120.
fn timeout() -> Duration {
    let seconds = std::env::var("OUTBOX_DBA_TIMEOUT").map_or(Ok(120), |text| text.parse());
    Duration::from_secs(seconds.expect("OUTBOX_DBA_TIMEOUT must be a number of seconds"))
}

async fn check_seeds<D: Database>(create: impl AsyncFn() -> anyhow::Result<D>) {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("off"));
    // The first test of the process installs it.
    let _ = tracing_subscriber::fmt().with_env_filter(filter).try_init();
    let create = &create;
    let runs = stream::iter(seeds()).map(|seed| async move {
        let database = create().await.expect("create a store");
        let result = run::run(database, seed, timeout()).await;
        let server = std::thread::current().name().unwrap_or("").to_owned();
        match &result {
            Ok(summary) => eprintln!("{server}, seed {seed}: passed with {summary}"),
            Err(failure) => eprintln!("{server}, seed {seed}: FAILED: {failure}\n"),
        }
        result.is_err().then_some(seed)
    });
    let results: Vec<_> = runs.buffer_unordered(SEEDS_AT_ONCE).collect().await;
    let mut failed: Vec<u64> = results.into_iter().flatten().collect();
    failed.sort_unstable();
    assert!(
        failed.is_empty(),
        "seeds {failed:?} failed. Hint: repeat seed N with `cargo xtask dba --seeds N..N+1`"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_postgres() {
    let template = postgres::template().await.expect("migrate a template");
    check_seeds(async || postgres::Postgres::copy_of(&template).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_mysql() {
    check_seeds(async || mysql::MySql::create(Flavor::MYSQL).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_mariadb() {
    check_seeds(async || mysql::MySql::create(Flavor::MariaDb).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_sqlite() {
    check_seeds(sqlite::Sqlite::create).await;
}
