//! The random run with many stores: PostgreSQL databases that three relays discover, and a few
//! SQLite files. [`books`] has the rules by which it is judged.

pub mod books;
mod connections;
mod faults;
mod judging;
mod relays;
mod services;
mod tenants;
mod writer;

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use outbox_tests::postgres::{Server, ServerOptions};
use outbox_tests::seed::Seed;
use serde::Serialize;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::judge::{Finding, summed_up};
use crate::options::Options;
use crate::rig::{Programs, Rig};
use crate::run::keep;
use crate::trial::Verdict;
use books::{Books, Shared};
use connections::Connections;
use faults::Faults;
use judging::Logs;
use services::Services;
use tenants::{CONTROL, Tenants};

/// The name of the run in the report.
pub const NAME: &str = "stores";

/// One store in this many is a SQLite file, and at least one.
const SQLITE_EVERY: usize = 50;

/// What a run with many stores measures.
#[derive(Clone, Debug, Serialize)]
pub struct Measured {
    /// Stores at the end.
    pub stores: usize,
    /// Records that are missing because their database was dropped.
    pub dropped_undelivered: i64,
    /// The most connections of one relay to the server.
    pub connections: usize,
    /// The limit for those.
    pub connections_max: usize,
    /// The longest delay in a store that was never broken. It includes the programs' outages.
    pub delay_max_seconds: f64,
    /// The store that had it.
    pub delay_max_store: String,
    /// The longest delay after the faults, when every store gets one message at once.
    pub calm_delay_max_seconds: f64,
    /// `relay.visit_interval`, for which the first message of an idle store may wait.
    pub visit_interval_seconds: f64,
}

impl fmt::Display for Measured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "stores at the end: {}", self.stores)?;
        let dropped = self.dropped_undelivered;
        writeln!(f, "records lost with a dropped database: {dropped}")?;
        let (most, limit) = (self.connections, self.connections_max);
        writeln!(f, "most connections of one relay: {most} of {limit}")?;
        let (delay, store) = (self.delay_max_seconds, &self.delay_max_store);
        writeln!(
            f,
            "longest delay in an unbroken store: {delay:.1} s {store}"
        )?;
        let (delay, interval) = (self.calm_delay_max_seconds, self.visit_interval_seconds);
        write!(
            f,
            "longest delay after the faults: {delay:.1} s, with a visit interval of {interval:.1} s"
        )
    }
}

/// Writes and breaks for `options.seconds`, with `stores` stores at the start.
///
/// # Errors
/// When a server, a database or a program cannot be set up, or a ledger cannot be read.
pub async fn run(
    options: &Options,
    stores: usize,
    seed: u64,
    folder: &Path,
    programs: Programs,
) -> Result<Verdict> {
    let began = Instant::now();
    let mut settings = vec!["max_wal_size=4GB".to_owned()];
    if cfg!(target_os = "linux") {
        // Otherwise recovery syncs each of the 600 files of every database.
        settings.push("recovery_init_sync_method=syncfs".to_owned());
    }
    let server = Arc::new(Server::start(ServerOptions { settings }).await?);
    let mut rig = Rig::new(server, CONTROL.into(), folder.join(NAME), programs)?;
    let destinations = options.destinations.into();
    let books = Shared::new(Books::new(destinations, patience(options, stores)));
    let tenants = create_tenants(&rig, books.clone(), stores).await?;
    let connections = Connections::new();
    rig.add_brokers(destinations).await?;
    relays::start(&mut rig, &tenants, stores).await?;

    let mut logs = Logs::new(&rig, books.clone());
    let done = CancellationToken::new();
    let acting = async {
        let _done = done.drop_guard_ref();
        let seed = Seed::new(seed);
        act(options, stores, &rig, &tenants, &connections, seed).await
    };
    let (findings, ..) = tokio::join!(
        acting,
        done.run_until_cancelled(logs.follow()),
        done.run_until_cancelled(connections.watch(&rig.server)),
    );
    let mut findings = findings?;
    findings.extend(rig.ask_relays().await);
    findings.extend(rig.stop_writing_to_the_log().await?);
    logs.read_rest().await?;
    rig.stop_brokers().await?;

    let measured = measure(&tenants, &connections, stores);
    let (most, limit) = (measured.connections, measured.connections_max);
    if most > limit {
        let what = format!("relay had {most} connections, and connections_max is {limit}");
        findings.push(Finding::of(what));
    }
    findings.extend(books.lock().findings());
    if !findings.is_empty() {
        keep(&rig.server, &rig.folder).await;
    }
    let totals = books.lock().totals();
    Ok(Verdict {
        name: NAME.to_owned(),
        committed: totals.committed,
        destinations,
        delivered: totals.records,
        applied: None,
        seconds: began.elapsed().as_secs(),
        findings: summed_up(findings),
        stores: Some(measured),
    })
}

async fn create_tenants(rig: &Rig, books: Shared, stores: usize) -> Result<Tenants> {
    info!("create {stores} stores");
    let tenants = Tenants::prepare(rig, books).await?;
    for n in 0..stores {
        match n % SQLITE_EVERY {
            0 => tenants.add_sqlite(rig, &format!("file_{n}")).await?,
            _ => tenants.add(&format!("tenant_{n}")).await?,
        }
    }
    // Otherwise the first crash recovery copies every database again.
    tenants.run(CONTROL, "checkpoint").await?;
    Ok(tenants)
}

/// Runs the services and the faults, and waits for delivery. Returns which programs misbehaved.
async fn act(
    options: &Options,
    stores: usize,
    rig: &Rig,
    tenants: &Tenants,
    connections: &Connections,
    mut seed: Seed,
) -> Result<Vec<Finding>> {
    let (length, stop) = (
        Duration::from_secs(options.seconds),
        &CancellationToken::new(),
    );
    let services = Services {
        rig,
        tenants,
        length,
        stop,
    };
    let faults = Faults {
        rig,
        tenants,
        connections,
        length,
        stop,
    };
    info!("write for {length:?}");
    let writing = services.run(seed.fork());
    let timer = async {
        sleep(length).await;
        stop.cancel();
    };
    let breaking = async {
        match options.calm {
            true => Ok(Vec::new()),
            false => faults.run(seed).await.inspect_err(|_| stop.cancel()),
        }
    };
    let ((), _, findings) = tokio::join!(writing, stop.run_until_cancelled(timer), breaking);
    let mut findings = findings?;
    info!("wait for delivery");
    let (patience, skips) = (patience(options, stores), relays::skips_visits(stores));
    findings.extend(judging::drain(rig, tenants, patience, skips).await?);
    Ok(findings)
}

/// The first message of an idle store also waits for a visit.
fn patience(options: &Options, stores: usize) -> Duration {
    options.patience() + relays::visit_interval(stores)
}

fn measure(tenants: &Tenants, connections: &Connections, stores: usize) -> Measured {
    let books = tenants.books.lock();
    let (delay, store) = books.longest_delay().unwrap_or_default();
    Measured {
        stores: tenants.all().len(),
        dropped_undelivered: books.missing(true),
        connections: connections.most(),
        connections_max: relays::connections_max(stores),
        delay_max_seconds: delay.as_secs_f64(),
        delay_max_store: store.to_owned(),
        calm_delay_max_seconds: books.longest_calm_delay().unwrap_or_default().as_secs_f64(),
        visit_interval_seconds: relays::visit_interval(stores).as_secs_f64(),
    }
}
