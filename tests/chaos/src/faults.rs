//! Seeded faults: kills and pauses programs, and then restarts or resumes them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use outbox_tests::postgres::Server;
use outbox_tests::seed::Seed;
use rand::RngExt;
use rustix::process::Signal;
use tokio::sync::Mutex;
use tokio::time::sleep;
use tracing::info;

use crate::judge::Finding;
use crate::rig::{Program, Rig};

/// Longest time between two faults, in ms.
const CALM_MAX: u64 = 2_500;
/// Longest time that something is dead or paused, in ms: beyond the lease of a relay.
const AWAY_MAX: u64 = 4_000;

/// A database server that can be killed.
pub trait Crash {
    /// Kills it with SIGKILL, and starts it again after `away`.
    fn crash(&self, away: Duration) -> impl Future<Output = Result<()>>;
}

impl Crash for Server {
    async fn crash(&self, away: Duration) -> Result<()> {
        info!(?away, "kill PostgreSQL");
        self.kill9().await?;
        sleep(away).await;
        self.restart().await
    }
}

/// Breaks one thing after the other until `end`, and leaves everything running. Returns which
/// programs ended by themselves.
///
/// # Errors
/// When something cannot be started again.
pub async fn inflict(
    rig: &Rig<Arc<impl Crash>>,
    seed: &mut Seed,
    end: Instant,
) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    while Instant::now() < end {
        sleep(Duration::from_millis(seed.random_range(100..CALM_MAX))).await;
        findings.extend(rig.supervise().await?);
        // A relay's counters are lost when it exits.
        rig.count_duplicates().await;
        let away = Duration::from_millis(seed.random_range(0..AWAY_MAX));
        match seed.random_range(0..100) {
            0..15 => rig.server.crash(away / 4).await?,
            15..30 => kill(&[one_of(&rig.brokers, seed)], away / 2).await?,
            30..40 => pause(one_of(&rig.brokers, seed), away).await?,
            40..60 => kill(&[one_of(&rig.relays, seed)], away).await?,
            60..75 => pause(one_of(&rig.relays, seed), away).await?,
            75..80 => kill(&rig.relays.iter().collect::<Vec<_>>(), away).await?,
            _ if rig.consumers.is_empty() => {}
            80..95 => kill(&[one_of(&rig.consumers, seed)], away).await?,
            _ => pause(one_of(&rig.consumers, seed), away).await?,
        }
    }
    Ok(findings)
}

pub(crate) fn one_of<'a>(programs: &'a [Mutex<Program>], seed: &mut Seed) -> &'a Mutex<Program> {
    &programs[seed.random_range(0..programs.len())]
}

pub(crate) async fn kill(programs: &[&Mutex<Program>], away: Duration) -> Result<()> {
    for program in programs {
        let mut program = program.lock().await;
        info!(?away, "kill {}", program.name);
        program.kill().await?;
    }
    sleep(away).await;
    for program in programs {
        program.lock().await.start()?;
    }
    Ok(())
}

/// Stops a program with SIGTERM, as a deployment does. One that has to be killed is a finding.
pub(crate) async fn restart(program: &Mutex<Program>, away: Duration) -> Result<Option<Finding>> {
    let mut program = program.lock().await;
    info!(?away, "restart {}", program.name);
    let has_stopped = program.stop().await?;
    sleep(away).await;
    program.start()?;
    let what = format!("{} did not stop when it was asked to", program.name);
    Ok((!has_stopped).then(|| Finding::of(what)))
}

/// Suspends a program, as the migration of a virtual machine or a laptop's sleep does.
pub(crate) async fn pause(program: &Mutex<Program>, away: Duration) -> Result<()> {
    let program = program.lock().await;
    info!(?away, "pause {}", program.name);
    program.signal(Signal::STOP)?;
    sleep(away).await;
    program.signal(Signal::CONT)
}
