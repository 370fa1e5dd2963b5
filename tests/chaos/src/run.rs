//! Runs the selected trials.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use futures_util::{StreamExt, stream};
use outbox_tests::mysql::Flavor;
use outbox_tests::postgres::{PgBouncer, Server, ServerOptions};
use outbox_tests::seed::Seed;
use tracing::{info, warn};

use crate::judge::Finding;
use crate::options::{Options, Store};
use crate::rig::{Programs, Reaper, Rig, absolute, outbox};
use crate::scenarios::Scenario;
use crate::trial::{Trial, Verdict};
use crate::{mysql, rounds, stores};

/// Settings that only speed up what the judge does.
const SETTINGS: [&str; 3] = ["shared_buffers=256MB", "work_mem=32MB", "max_wal_size=4GB"];

/// What trials have in common.
struct Bench {
    folder: PathBuf,
    programs: Programs,
    patience: Duration,
    destinations: usize,
}

/// Runs them all, in `folder`. Each has a database, brokers and relays of its own.
///
/// # Errors
/// The harness fails before the first trial. A violated guarantee or an aborted trial is reported
/// in the verdicts instead.
pub async fn run(options: &Options, seed: u64, folder: &Path) -> Result<Vec<Verdict>> {
    let _reaper = Reaper::of(folder)?;
    if let Some(count) = options.stores {
        let ended = stores::run(options, count.into(), seed, folder, programs(options)?).await;
        let verdict = ended.unwrap_or_else(|error| Verdict::broken_off(stores::NAME, &error));
        return Ok(vec![verdict]);
    }
    let flavor = match options.store {
        Store::Postgres => None,
        Store::Mysql => Some(Flavor::MYSQL),
        Store::Mariadb => Some(Flavor::MariaDb),
    };
    if let Some(flavor) = flavor {
        ensure!(
            chosen(options).is_empty(),
            "the named scenarios need PostgreSQL. Hint: omit --store, or run without scenarios"
        );
        let ended = mysql::run(options, flavor, seed, folder, programs(options)?).await;
        let verdict = ended.unwrap_or_else(|error| Verdict::broken_off("random", &error));
        return Ok(vec![verdict]);
    }
    let bench = Bench {
        folder: folder.to_owned(),
        programs: programs(options)?,
        patience: options.patience(),
        destinations: options.destinations.into(),
    };
    let mut kinds: Vec<TrialKind<'_>> = chosen(options)
        .into_iter()
        .map(TrialKind::Scenario)
        .collect();
    if options.random || kinds.is_empty() {
        // First, because it takes longest.
        kinds.insert(0, TrialKind::Random(options, seed));
    }
    let trials = kinds.iter().enumerate();
    let trials = trials.map(async |(n, kind)| (n, bench.try_one(kind).await));
    let trials = stream::iter(trials).buffer_unordered(options.jobs.max(1));
    let mut verdicts: Vec<_> = trials.collect().await;
    verdicts.sort_by_key(|(n, _)| *n);
    Ok(verdicts.into_iter().map(|(_, verdict)| verdict).collect())
}

fn chosen(options: &Options) -> Vec<Scenario> {
    let all = Scenario::value_variants().iter().copied();
    let wanted = |scenario: &Scenario| {
        let by_group = if scenario.copies() {
            options.restores
        } else {
            options.all
        };
        if by_group && *scenario == Scenario::Pooler && PgBouncer::program().is_none() {
            warn!("pgbouncer is not installed: --all skips the scenario `pooler`");
            return options.scenario.contains(scenario);
        }
        by_group || options.scenario.contains(scenario)
    };
    all.filter(wanted).collect()
}

/// What is done in a trial.
enum TrialKind<'a> {
    Scenario(Scenario),
    Random(&'a Options, u64),
}

impl TrialKind<'_> {
    fn name(&self) -> String {
        match self {
            Self::Scenario(scenario) => scenario.name(),
            Self::Random(..) => "random".to_owned(),
        }
    }

    async fn act(&self, trial: &mut Trial) -> Result<()> {
        match self {
            Self::Scenario(scenario) => scenario.run(trial).await,
            Self::Random(options, seed) => rounds::run(trial, options, Seed::new(*seed)).await,
        }
    }
}

impl Bench {
    async fn try_one(&self, kind: &TrialKind<'_>) -> Verdict {
        let name = kind.name();
        info!("try {name}");
        let ended = self.on_a_server(&name, kind).await;
        ended.unwrap_or_else(|error| Verdict::broken_off(&name, &error))
    }

    /// Each trial has its own server, because some kill it or hold transactions open.
    async fn on_a_server(&self, name: &str, kind: &TrialKind<'_>) -> Result<Verdict> {
        let settings = SETTINGS.map(str::to_owned).to_vec();
        let server = Arc::new(Server::start(ServerOptions { settings }).await?);
        let consumers = match kind {
            TrialKind::Scenario(_) => 0,
            TrialKind::Random(options, _) => options.consumers,
        };
        let folder = self.folder.join(name);
        let programs = self.programs.clone();
        let rig = Rig::start(
            server,
            folder.clone(),
            programs,
            self.destinations,
            consumers,
        )
        .await?;
        let mut trial = Trial::new(rig, self.patience);
        if let Err(error) = kind.act(&mut trial).await {
            // What was found by then, and what the log holds, may explain the failure.
            let what = format!("broken off: {error:#}");
            trial.findings.push(Finding::of(what));
        }
        let server = trial.rig.server.clone();
        let ended = trial.judge(name).await;
        if !matches!(&ended, Ok(verdict) if verdict.findings.is_empty()) {
            keep(&server, &folder).await;
        }
        ended
    }
}

/// Moves the server's files into `folder`, for debugging.
pub(crate) async fn keep(server: &Server, folder: &Path) {
    if let Err(error) = try_to_keep(server, folder).await {
        warn!("the database is not kept: {error:#}");
    }
}

async fn try_to_keep(server: &Server, folder: &Path) -> Result<()> {
    let mut connection = server.connect("postgres").await?;
    let query = "select current_setting('data_directory')";
    let data: String = sqlx::query_scalar(query).fetch_one(&mut connection).await?;
    drop(connection);
    server.stop().await?;
    std::fs::rename(data, folder.join("postgres"))?;
    Ok(())
}

/// Returns the binary under test and the consumer. By default they are beside this executable.
fn programs(options: &Options) -> Result<Programs> {
    let us = std::env::current_exe().context("failed to find ourselves")?;
    let moody = us.with_file_name("moody_consumer");
    let (consumer, consumer_first) = match &options.consumer {
        Some(consumer) => (absolute(consumer)?, vec![]),
        None if options.store == Store::Postgres && moody.exists() => (moody, vec![]),
        None => (us, vec!["consume".to_owned()]),
    };
    Ok(Programs {
        outbox: outbox(options.binary.as_deref())?,
        consumer,
        consumer_first,
    })
}
