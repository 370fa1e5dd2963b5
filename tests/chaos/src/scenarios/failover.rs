//! Failovers and a pooler. No operator steps in, and the ledger is judged as one history: no
//! message is missing, stored twice, or delivered without a committed transaction.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use outbox_tests::postgres::{PgBouncer, Server};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::limits::{POLL_INTERVAL, STARTS_WITHIN};
use crate::trial::Trial;
use crate::writing::{Batch, Writer};

/// How long services write before each fault.
const LOAD: Duration = Duration::from_secs(1);

/// Server connections of the pooler: fewer than the relays' client connections.
const POOL_SIZE: u32 = 3;

/// The primary shuts down under load, and its standby takes over.
pub async fn switchover(trial: &mut Trial) -> Result<()> {
    let standby = standby_of(&trial.rig.server).await?;
    trial.rig.route_through_proxies("").await?;
    let _load = warm_up(trial).await?;
    trial.rig.server.stop().await?;
    promote(trial, standby).await?;
    resume(trial, "after a switchover").await
}

/// The standby stops receiving WAL, and then the primary and the leader are killed. Relays wait for
/// standbys, so they must not have sent what only the primary had.
pub async fn failover(trial: &mut Trial) -> Result<()> {
    let mut connection = trial.rig.server.connect("postgres").await?;
    let grant = sqlx::raw_sql("grant pg_read_all_stats to courier");
    grant.execute(&mut connection).await?;
    let standby = standby_of(&trial.rig.server).await?;
    let setting = "wait_for_standbys = \"ANY 1 (*)\"";
    trial.rig.route_through_proxies(setting).await?;
    let _load = warm_up(trial).await?;
    let leader = trial.rig.leader().await?;
    standby.stop().await?;
    sleep(LOAD).await;
    let committed = trial.committed().await?;
    trial.rig.server.kill9().await?;
    trial.rig.relays[leader].lock().await.kill().await?;
    standby.restart().await?;
    promote(trial, standby).await?;
    let survived = trial.committed().await?;
    ensure!(survived < committed, "the failover lost no transaction");
    trial.rig.route.standby = Some(standby_of(&trial.rig.server).await?);
    resume(trial, "after a failover").await?;
    trial.rig.restart_relay(leader).await
}

/// Relays connect through PgBouncer without `store.pooled`, while the server behind it crashes.
pub async fn pooler(trial: &mut Trial) -> Result<()> {
    let program = PgBouncer::program().context("pgbouncer is not installed")?;
    let rig = &mut trial.rig;
    let url = rig.server.url_as("courier", &rig.database);
    let pooler = PgBouncer::start(&program, &url, POOL_SIZE).await?;
    rig.route_through(pooler).await?;
    let load = warm_up(trial).await?;
    trial.rig.server.restart().await?;
    drop(load);
    resume(trial, "through a pooler, after a crash").await
}

/// Waits until delivery works, then starts a service that writes until its server is gone.
async fn warm_up(trial: &mut Trial) -> Result<AbortOnDropHandle<()>> {
    resume(trial, "before the fault").await?;
    let load = AbortOnDropHandle::new(tokio::spawn(write(trial.rig.writer().await?)));
    sleep(LOAD).await;
    Ok(load)
}

async fn write(mut writer: Writer) {
    while writer.send(&Batch::of("load", 5).spread(3)).await.is_ok() {
        sleep(Duration::from_millis(5)).await;
    }
}

async fn resume(trial: &mut Trial, when: &str) -> Result<()> {
    let mut writer = trial.rig.writer().await?;
    writer.send(&Batch::of("load", 300).spread(3)).await?;
    trial.expect_delivery(when).await
}

async fn promote(trial: &mut Trial, standby: Arc<Server>) -> Result<()> {
    standby.promote().await?;
    trial.witness = trial.witness.of_copy(standby.clone(), &trial.rig).await?;
    trial.rig.turn_to(standby);
    Ok(())
}

/// Starts a standby and waits until it streams.
async fn standby_of(primary: &Server) -> Result<Arc<Server>> {
    let standby = primary.standby().await?;
    let mut connection = primary.connect("postgres").await?;
    let streams = "select exists (select from pg_stat_replication where state = 'streaming')";
    let began = Instant::now();
    while !sqlx::query_scalar(streams)
        .fetch_one(&mut connection)
        .await?
    {
        ensure!(
            began.elapsed() < STARTS_WITHIN,
            "the standby does not stream"
        );
        sleep(POLL_INTERVAL).await;
    }
    Ok(Arc::new(standby))
}
