//! One run over many stores: first those with work, then maintenance and checks of the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{StoreError, Visit};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::set::StoreHandle;
use super::shared::Shared;
use super::upkeep::Upkeep;
use super::wake::{Purpose, Wake};
use super::worker::{has_work, served};
use crate::assembly::jobs::{PeriodicJob, inspect, warn_of_unreconciled};
use crate::assembly::once::{Drained, Finish, OUTAGE_MAX};
use crate::jobs::consumers::Watcher;
use crate::leadership::scope::Scope;

/// One store's part of the run.
struct Run {
    shared: Arc<Shared>,
    store: StoreHandle,
    scope: Scope,
    upkeep: Upkeep,
    stop: CancellationToken,
    result: Result<Drained, StoreError>,
}

pub(super) async fn run(
    shared: Arc<Shared>,
    stop: &CancellationToken,
) -> BTreeMap<String, Result<Drained, StoreError>> {
    let sources = shared.stores.sources();
    let run = |(name, source): (&String, _)| Run::new(&shared, name, source, stop);
    let mut runs: Vec<Run> = sources.iter().map(run).collect();
    // In a fixed order, the deadline would always cut off the same stores.
    let seed = shared.options.seed.unwrap_or_else(rand::random);
    let mut random = StdRng::seed_from_u64(seed);
    for step in [Step::Deliver, Step::Maintain] {
        runs.shuffle(&mut random);
        let mut tasks = JoinSet::new();
        for run in runs {
            let span = tracing::info_span!("store", store = &*run.store.name);
            tasks.spawn(run.step(step).instrument(span));
        }
        runs = tasks.join_all().await;
    }
    let is_owed = |run: &&Run| run.upkeep.rounds.owes_reconciliation();
    warn_of_unreconciled(runs.iter().filter(is_owed).count());
    let mut watcher = Watcher::new(&shared.scope);
    let listed = watcher.round(shared.options.watching.clone());
    stop.run_until_cancelled(inspect(PeriodicJob::Consumers, listed))
        .await;
    let result = |run: Run| (run.store.name.to_string(), run.result);
    runs.into_iter().map(result).collect()
}

#[derive(Clone, Copy)]
enum Step {
    Deliver,
    Maintain,
}

impl Run {
    fn new(
        shared: &Arc<Shared>,
        name: &str,
        source: &Arc<dyn super::StoreSource>,
        stop: &CancellationToken,
    ) -> Self {
        let (name, server) = (name.into(), shared.server(source.server()));
        let scope = shared.scope.for_store(&name);
        Self {
            store: StoreHandle::new(
                name,
                source.clone(),
                server,
                (scope.gauges.clone(), shared.process),
            ),
            upkeep: Upkeep::new(shared, &scope),
            shared: shared.clone(),
            scope,
            stop: stop.clone(),
            // A store that the run does not reach may have a backlog.
            result: Ok(Drained {
                has_backlog: true,
                ..Drained::default()
            }),
        }
    }

    async fn step(mut self, step: Step) -> Self {
        self.upkeep.rounds.defers_last_jobs = matches!(step, Step::Deliver);
        let done = match step {
            Step::Deliver => self.deliver().await,
            Step::Maintain if self.result.is_ok() && !self.upkeep.rounds.is_complete() => {
                self.wake().await
            }
            Step::Maintain => Ok(()),
        };
        if let Err(error) = done {
            self.result = Err(error);
        }
        self
    }

    async fn deliver(&mut self) -> Result<(), StoreError> {
        let Some(mut visit) = self.visit().await? else {
            return Ok(());
        };
        if has_work(&visit, &self.store) {
            self.wake().await?;
            visit = self.visit().await?.unwrap_or(visit);
        } else {
            self.result = Ok(Drained::default());
        }
        if let Ok(drained) = &mut self.result {
            drained.has_backlog |= served(&visit, &self.store).any(|d| d.has_waiting);
            if !drained.has_backlog {
                drained.waiting.get_or_insert_default();
            }
        }
        Ok(())
    }

    /// Leaves no record, because this relay does not return. Returns `None` after a stop.
    async fn visit(&self) -> Result<Option<Visit>, StoreError> {
        let (shared, store, mut last) = (&self.shared, &self.store, None);
        let visits = async {
            let mut failures = 0;
            loop {
                match shared.visit(store, Duration::ZERO).await {
                    Err(error @ StoreError::Outage(_)) if shared.began.elapsed() < OUTAGE_MAX => {
                        (last, failures) = (Some(error), failures + 1);
                        store.shown().is_failing = true;
                        sleep(shared.options.outage_backoff.delay(failures)).await;
                    }
                    visit => return visit,
                }
            }
        };
        let visit = self.stop.run_until_cancelled(visits).await;
        visit.or(last.map(Err)).transpose()
    }

    /// Wakes the store until it is finished. It may have to make room for others in between.
    async fn wake(&mut self) -> Result<(), StoreError> {
        let wake = Wake {
            shared: &self.shared,
            store: &self.store,
            scope: &self.scope,
            stop: &self.stop,
        };
        let mut finish = Finish::default();
        while let Some(woken) =
            Box::pin(wake.run(Purpose::Once(&mut finish), &mut self.upkeep)).await
        {
            let (woken, Ok(total)) = (woken?, &mut self.result) else {
                break;
            };
            total.sent += woken.situation.sent;
            if let Some(drained) = woken.drained {
                // Only the first result counts for the backlog: later messages are the next run's.
                total.has_backlog &= drained.has_backlog;
                total.waiting = drained.waiting;
                total.stopped = drained.stopped.or(total.stopped.take());
                break;
            }
        }
        Ok(())
    }
}
