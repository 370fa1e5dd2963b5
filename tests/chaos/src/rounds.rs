//! The random run: rounds of writers and faults. At the end of each, with the abandoned
//! transactions still open, all that is committed has to be delivered.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use outbox_tests::seed::Seed;
use tokio::task::JoinSet;
use tracing::info;

use crate::faults;
use crate::limits::ROUND;
use crate::options::Options;
use crate::rig::Rig;
use crate::trial::Trial;
use crate::writing::{Action, Held, Mix, Writer};

/// Services at a time.
const WRITERS: usize = 8;
/// Most bulk transactions that begin together in each round.
const FLIGHT_MAX: u64 = 20;
/// A run has one of them for every N requested messages.
const MESSAGES_FOR_BULK: u64 = 10_000;
/// A service that lost its connection tries again after this time.
const RECONNECT_AFTER: Duration = Duration::from_millis(50);
/// Largest bulk transaction of a long run.
const BULK_MAX: u64 = 100_000;

/// Rounds until enough is committed, time is up, or something is found.
///
/// # Errors
/// The test harness fails.
pub async fn run(trial: &mut Trial, options: &Options, mut seed: Seed) -> Result<()> {
    let end = Instant::now() + Duration::from_secs(options.seconds);
    let mix = Arc::new(Mix {
        bulk_max: (options.messages / 100).min(BULK_MAX) as i32,
        flight: (options.messages / MESSAGES_FOR_BULK).min(FLIGHT_MAX),
        held: Held::default(),
    });
    let mut committed = 0;
    while committed < options.messages && Instant::now() < end && trial.findings.is_empty() {
        let end = end.min(Instant::now() + ROUND);
        round(trial, &mix, &mut seed, end, options.calm).await?;
        let now = trial.committed().await?;
        ensure!(
            now > committed,
            "the services committed nothing in a whole round"
        );
        committed = now;
        info!("{committed} messages committed");
    }
    Ok(())
}

async fn round(
    trial: &mut Trial,
    mix: &Arc<Mix>,
    seed: &mut Seed,
    end: Instant,
    calm: bool,
) -> Result<()> {
    let url = trial.rig.writer_url();
    let mut services = JoinSet::new();
    for _ in 0..WRITERS {
        services.spawn(serve(url.clone(), mix.clone(), seed.fork(), end));
    }
    for _ in 0..mix.flight {
        services.spawn(send_bulk(url.clone(), mix.clone(), seed.fork()));
    }
    mix.held.leave_open(foreign(&trial.rig).await?);
    if !calm {
        let ended = faults::inflict(&trial.rig, seed, end).await?;
        trial.findings.extend(ended);
    }
    while let Some(ended) = services.join_next().await {
        ended?;
    }
    let when = "while forgotten and prepared transactions were open";
    trial.expect_delivery(when).await?;
    mix.held.release(&mut trial.rig.operator().await?).await?;
    Ok(())
}

/// A transaction of another database, with an id of its own.
async fn foreign(rig: &Rig) -> sqlx::Result<Writer> {
    let mut writer = Writer::connect(&rig.server.url("postgres")).await?;
    writer.begin().await?;
    writer.run("select pg_current_xact_id()").await?;
    Ok(writer)
}

/// Writes until `end`, and reconnects after any error.
async fn serve(url: String, mix: Arc<Mix>, mut seed: Seed, end: Instant) {
    while Instant::now() < end {
        if serve_connected(&url, &mix, &mut seed, end).await.is_err() {
            tokio::time::sleep(RECONNECT_AFTER).await;
        }
    }
}

async fn serve_connected(url: &str, mix: &Mix, seed: &mut Seed, end: Instant) -> sqlx::Result<()> {
    let mut writer = Writer::connect(url).await?;
    while Instant::now() < end {
        let action = Action::draw(seed);
        match mix.act(action, writer, seed).await? {
            Some(same) => writer = same,
            None => return Ok(()),
        }
    }
    Ok(())
}

/// If the server dies meanwhile there is one bulk transaction less.
async fn send_bulk(url: String, mix: Arc<Mix>, mut seed: Seed) {
    let batch = mix.bulk(&mut seed);
    if let Ok(mut writer) = Writer::connect(&url).await {
        let _ = writer.send(&batch).await;
    }
}
