//! Tests `outbox broker` with many hostile clients at once: unauthorized, slow, greedy or broken
//! ones. It measures their effect on honest users.
//!
//! - [`run`]: a baseline, then the unauthorized attackers, then all attackers, and the verdict.
//! - [`broker`]: the program under test, its users, ACLs and quotas.
//! - [`honest`]: producers and consumers, what they measure, and the ledger that they keep.
//! - [`attackers`]: one function for each attack; [`requests`] and [`wire`] are their tools.
//! - [`verdict`]: what must hold, and what did. [`limits`]: every bound.

pub mod attackers;
pub mod broker;
pub mod honest;
pub mod limits;
pub mod options;
pub mod requests;
pub mod verdict;
pub mod wire;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::ValueEnum;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::{info, warn};

use crate::rig::Reaper;
use attackers::{Attacker, Siege};
use broker::Broker;
use honest::Honest;
use limits::{CAUGHT_UP, PEACE, REPORT_INTERVAL, WARM_UP_MAX};
pub use options::Arguments;
use verdict::{Outcome, Verdict};

/// Measures honest users without and with attackers, and judges the difference.
///
/// # Errors
/// The test harness fails. The broker's failures are reported in the verdict.
pub async fn run(arguments: &Arguments, seed: u64, folder: &Path) -> Result<Verdict> {
    let _reaper = Reaper::of(folder)?;
    open_many_files()?;
    let mut broker = Broker::start(folder, arguments.binary.as_deref()).await?;
    broker.prepare().await?;
    let mut honest = Honest::start(&broker, arguments.rate);
    settle(&mut broker, &mut honest).await?;
    let length = Duration::from_secs(arguments.seconds);
    info!("peace: honest users are measured");
    let prelude = (length / 2).min(PEACE);
    broker.endure(prelude).await?;
    let peace = honest.measured();

    info!(seed, "those without any right attack alone");
    let (strangers, users): (Vec<_>, Vec<_>) =
        chosen(arguments).into_iter().partition(|a| a.is_stranger());
    let mut siege = Siege::new(broker.address, seed)?;
    siege.start(&strangers);
    let mut endured = broker.endure(prelude).await;
    let among_strangers = honest.measured();

    if endured.is_ok() {
        info!(seed, "siege, for {} s", arguments.seconds);
        siege.start(&users);
        endured = endure(&mut broker, &mut honest, length).await;
    }
    let besieged = honest.measured();
    let attacks = siege.lift();

    let memory = broker.memory_peak();
    if let Err(error) = &endured {
        warn!("{error:#}");
        broker.start_again().await?;
    }
    info!("the broker starts anew, and the log is held against the ledger");
    let books = honest.stop().await?;
    broker.restart().await?;
    let ledger = honest::audit(&broker, books).await?;
    let outcome = Outcome {
        peace,
        among_strangers,
        besieged,
        memory,
        ended: endured.err().map(|error| format!("{error:#}")),
        ledger,
        attacks,
    };
    Ok(Verdict::of(&outcome, arguments.lenient))
}

/// Waits until honest consumers read what is written.
async fn settle(broker: &mut Broker, honest: &mut Honest) -> Result<()> {
    let began = Instant::now();
    while began.elapsed() < WARM_UP_MAX {
        broker.endure(CAUGHT_UP).await?;
        let read = honest.measured().read;
        if read.rate > 0.0 && read.p99 < CAUGHT_UP {
            break;
        }
    }
    Ok(())
}

/// Waits for `length`, and prints progress regularly, because an hour's totals would hide a trend.
async fn endure(broker: &mut Broker, honest: &mut Honest, length: Duration) -> Result<()> {
    let began = Instant::now();
    while let Some(left) = length.checked_sub(began.elapsed()) {
        broker.endure(left.min(REPORT_INTERVAL)).await?;
        let lately = honest.lately();
        info!(
            written_p99_ms = lately.written.p99.as_millis(),
            read_p99_ms = lately.read.p99.as_millis(),
            logged_in_p99_ms = lately.logged_in.p99.as_millis(),
            memory_max_mib = broker.memory_peak(),
            "after {} s",
            began.elapsed().as_secs()
        );
    }
    Ok(())
}

fn chosen(arguments: &Arguments) -> Vec<Attacker> {
    match arguments.attacker.is_empty() {
        true => Attacker::value_variants().to_vec(),
        false => arguments.attacker.clone(),
    }
}

/// Raises the limit of open files for thousands of connections. The broker inherits it.
fn open_many_files() -> Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    setrlimit(Resource::Nofile, raised).context("failed to raise the limit of open files")
}
