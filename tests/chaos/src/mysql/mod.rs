//! The random run on MySQL or MariaDB. The programs, their faults and the log reader are those of
//! the PostgreSQL run. The servers and the writers are its own, and [`crate::ledger`] judges it.

mod actions;
mod judging;
mod servers;
mod writer;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use outbox_tests::mysql::Flavor;
use outbox_tests::seed::Seed;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::info;

use crate::faults::{self, Crash};
use crate::judge::{Finding, summed_up};
use crate::ledger::{Ledger, Shared};
use crate::limits::ROUND;
use crate::options::Options;
use crate::rig::{Programs, Rig};
use crate::trial::Verdict;
use actions::Services;
use judging::Judge;
use servers::Servers;

/// Services that write at the same time.
const WRITERS: usize = 8;

/// How long the services write before the failover, and before the first crash.
const LOAD: Duration = Duration::from_secs(3);

/// The first round has the failover. The second starts with a crash of the new primary.
const ROUNDS_MIN: u32 = 2;

/// Runs rounds until enough is committed, the time is up, or a guarantee is broken.
///
/// # Errors
/// When a server or a program cannot be started, or the ledger cannot be read.
pub async fn run(
    options: &Options,
    flavor: Flavor,
    seed: u64,
    folder: &Path,
    programs: Programs,
) -> Result<Verdict> {
    let began = Instant::now();
    let servers = Arc::new(Servers::start(flavor, !options.calm).await?);
    let mut rig = Rig::new(
        servers.clone(),
        servers::DATABASE.into(),
        folder.join("random"),
        programs,
    )?;
    let migrate = ["migrate", "--store", &servers.primary_url("root")];
    rig.programs.outbox(&rig.folder, &migrate).await?;
    servers.create_logins_and_tables().await?;
    let (store, inbox) = (servers.moving_url("courier"), servers.moving_url("shop"));
    let destinations = options.destinations.into();
    rig.launch(&store, &inbox, destinations, options.consumers)
        .await?;

    let ledger = Shared::new(Ledger::new(destinations));
    let services = Arc::new(Services::new(
        servers.clone(),
        ledger,
        options.direct_percent,
    ));
    let mut judge = Judge::new(&rig, services.ledger.clone(), options.patience());
    let (mut seed, mut findings) = (Seed::new(seed), Vec::new());
    // A relay must have opened the store before the failover, or that would be its first start.
    services.send_one(&mut seed).await?;
    findings.extend(judge.expect_delivery("before any fault").await?);
    let end = Instant::now() + Duration::from_secs(options.seconds);
    let length = ROUND.min(Duration::from_secs(options.seconds) / ROUNDS_MIN);
    for number in 1.. {
        let before = services.ledger.lock().totals().committed;
        let disturbed = (!options.calm).then_some(number);
        findings.extend(round(&rig, &services, &mut seed, length, disturbed).await?);
        let when = "while open and prepared transactions were held";
        findings.extend(judge.expect_delivery(when).await?);
        services.release().await?;
        let committed = services.ledger.lock().totals().committed;
        ensure!(committed > before, "a whole round committed nothing");
        info!("{committed} messages committed");
        let is_done = committed.cast_unsigned() >= options.messages || Instant::now() >= end;
        if !findings.is_empty() || is_done && number >= ROUNDS_MIN {
            break;
        }
    }
    let applied = judge.finish(&mut findings).await?;
    let totals = services.ledger.lock().totals();
    info!(
        totals.direct,
        totals.resent, "messages inserted without a procedure, and sent again after the failover"
    );
    Ok(Verdict {
        name: "random".to_owned(),
        committed: totals.committed,
        destinations,
        delivered: totals.records,
        applied,
        seconds: began.elapsed().as_secs(),
        findings: summed_up(findings),
        stores: None,
    })
}

/// Writes for `length`. `disturbed` is the round's number, or `None` for a round without faults.
async fn round(
    rig: &Rig<Arc<Servers>>,
    services: &Arc<Services>,
    seed: &mut Seed,
    length: Duration,
    disturbed: Option<u32>,
) -> Result<Vec<Finding>> {
    // It stays prepared during every fault of the round.
    services.leave_prepared(seed).await?;
    let stop = tokio_util::sync::CancellationToken::new();
    let mut writers = JoinSet::new();
    for _ in 0..WRITERS {
        writers.spawn(services.clone().serve(seed.fork(), stop.clone()));
    }
    if disturbed == Some(1) {
        sleep(LOAD).await;
        rig.server.fail_over().await?;
        services.ledger.lock().note_failover();
        rig.server.promote().await?;
    } else if disturbed == Some(2) {
        sleep(LOAD).await;
        rig.server.crash(Duration::ZERO).await?;
        faults::kill(&rig.relays.iter().collect::<Vec<_>>(), Duration::ZERO).await?;
    }
    let findings = match disturbed {
        Some(_) => faults::inflict(rig, seed, Instant::now() + length).await?,
        None => {
            sleep(length).await;
            Vec::new()
        }
    };
    stop.cancel();
    while let Some(ended) = writers.join_next().await {
        ended??;
    }
    Ok(findings)
}
