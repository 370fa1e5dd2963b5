//! A drain beside an old snapshot, and beside a writer whose transaction stays open.
//!
//! A snapshot is old by the changes that the server must keep for it, not by the clock. This one
//! is opened before a backlog is written and delivered, and before retention deletes that backlog
//! and the earlier ones. The open writer enqueues before the backlog is written.

use std::time::Duration;

use anyhow::{Result, ensure};
use outbox_core::{Maintenance, Store};
use outbox_mysql::MySqlStore;
use serde_json::Value;
use sqlx::{Connection, Executor, MySqlConnection};

use super::database::{Database, Table};
use super::stand::{Stand, new_destinations};
use super::{messages, runs};
use crate::Run;
use crate::debezium::figures::{Figures, Ratio, Runs};

const RATIOS: [Ratio; 2] = [
    ("ratio_open_writer", "open_writer", "alone"),
    ("ratio_old_snapshot", "old_snapshot", "alone"),
];

const WRITER: &str = "start transaction; call outbox_enqueue('orders', '{}', 'k1')";
const SNAPSHOT: &str = "start transaction with consistent snapshot";

pub async fn run(run: Run, stand: &Stand) -> Result<Value> {
    let (count, destination) = (messages(run), new_destinations(1));
    let mut database = Database::create(&stand.mysql, "snapshot").await?;
    let mut other = MySqlConnection::connect(&database.url).await?;
    let drain = async |database: &mut Database| -> Result<Figures> {
        database.fill(Table::Outbox, count).await?;
        database.wait_for_purge().await?;
        stand.drain(database, &destination, count)
    };
    let mut all = Runs::default();
    for _ in 0..runs(run) {
        all.report(run, "snapshot", "alone", drain(&mut database).await?);

        other.execute(WRITER).await?;
        database.last_n += 1;
        all.report(run, "snapshot", "open_writer", drain(&mut database).await?);
        other.execute("rollback").await?;

        other.execute(SNAPSHOT).await?;
        drain(&mut database).await?;
        let deleted = retain(&mut database).await?;
        let mut figures = drain(&mut database).await?;
        figures.push(("deleted_under_snapshot".to_owned(), deleted as f64));
        all.report(run, "snapshot", "old_snapshot", figures);
        other.execute("commit").await?;
    }
    database.remove().await?;
    Ok(all.summary(&RATIOS))
}

/// Runs retention until it has deleted every delivered message, and returns their number.
async fn retain(database: &mut Database) -> Result<i64> {
    let count = || sqlx::query_scalar::<_, i64>("select count(*) from outbox_message");
    let before = count().fetch_one(&mut database.connection).await?;
    let store = MySqlStore::connect(&database.url).await?;
    let policy = Maintenance {
        retention: Duration::ZERO,
        removes: true,
    };
    while store.maintain(&policy).await?.more {}
    store.close().await;
    let left = count().fetch_one(&mut database.connection).await?;
    ensure!(left == 0, "retention left {left} of {before} messages");
    Ok(before)
}
