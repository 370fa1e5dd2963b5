//! The one list of a store's periodic jobs.
//!
//! The only store of a daemon runs each job in a loop. A single run, and a store that is awake only
//! now and then, run [`Rounds`]. Every match on [`PeriodicJob`] is exhaustive, so a new job does
//! not compile until each mode has decided on it.

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::DateTime;
use outbox_core::StoreError;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::jobs::checks::Checker;
use crate::jobs::consumers::Watcher;
use crate::jobs::maintenance::Maintainer;
use crate::jobs::open_alerts::AlertKeeper;
use crate::jobs::quiet::Quiet;
use crate::jobs::reconciling::{Auditor, Overdue};
use crate::jobs::timers::Timers;
use crate::jobs::{history, inboxes, verdict};
use crate::leadership::scope::Scope;
use crate::leadership::store_relay::StoreRelay;
use crate::options::RelayOptions;
use crate::runtime::services::Services;

/// The longest time that a single run spends on one job after it has delivered.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PeriodicJob {
    Maintenance,
    Reconciliation,
    Consumers,
    Checks,
    /// Also the alerts that follow from the backlog, and those of other relays.
    BacklogGauges,
    History,
    Timers,
    WakeUps,
}

/// When a single run does a job, relative to its delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Timing {
    Before,
    Beside,
    After,
    /// After every store has delivered, because it can take long.
    Last,
}

impl PeriodicJob {
    pub const ALL: [Self; 8] = [
        Self::Maintenance,
        Self::Reconciliation,
        Self::Consumers,
        Self::Checks,
        Self::BacklogGauges,
        Self::History,
        Self::Timers,
        Self::WakeUps,
    ];

    fn timing(self) -> Option<Timing> {
        match self {
            Self::Timers => Some(Timing::Before),
            Self::Maintenance => Some(Timing::Beside),
            Self::Consumers | Self::Checks | Self::BacklogGauges => Some(Timing::After),
            Self::Reconciliation => Some(Timing::Last),
            Self::History | Self::WakeUps => None,
        }
    }

    fn at(timing: Timing) -> impl Iterator<Item = Self> {
        Self::ALL
            .into_iter()
            .filter(move |job| job.timing() == Some(timing))
    }

    /// Starts the job's loop. Timers end at `shutdown`, and the others with `services`.
    pub fn spawn(
        self,
        relay: &StoreRelay,
        scope: &Scope,
        services: &mut Services,
        shutdown: &CancellationToken,
    ) {
        let (options, store) = (&relay.options, relay.store.clone());
        let (quiet, stop) = (Quiet::new(options.poll_idle), services.stop.clone());
        match self {
            Self::Maintenance => {
                if let Some(keeper) = Maintainer::new(options, scope) {
                    services.spawn(keeper.run(relay.clone(), quiet, stop));
                }
            }
            Self::Reconciliation => {
                for of in relay.reconciling().cloned() {
                    let auditor = Auditor::new(of, options.clock.clone(), scope);
                    services.spawn(auditor.run(stop.clone()));
                }
            }
            Self::Consumers => {
                let watched = inboxes::watched(relay, scope);
                services.spawn(Watcher::new(scope).run(watched, quiet, stop));
            }
            Self::Checks => {
                if let Some(checks) = verdict::checks(relay, scope) {
                    services.spawn(Checker::new(scope).run(checks, quiet, stop));
                }
            }
            Self::BacklogGauges => {
                services.spawn(AlertKeeper::new(scope).run(relay.clone(), quiet, stop))
            }
            Self::History => {
                if let Some(recorder) = history::Recorder::new(relay) {
                    services.spawn(recorder.run(scope.health.clone(), stop));
                }
            }
            Self::Timers => {
                let (timers, health) = (Timers::new(relay), scope.health.clone());
                let shutdown = shutdown.clone();
                services.spawn(async move {
                    shutdown.run_until_cancelled(timers.run(&health)).await;
                });
            }
            Self::WakeUps => {
                services.spawn(relay.bell.clone().forward(store, options.poll_idle, stop))
            }
        }
    }
}

/// What the jobs of a store remember from one round to the next. It holds no connection.
pub(crate) struct Rounds {
    pub keeper: Option<Maintainer>,
    pub checker: Checker,
    watcher: Watcher,
    pub alerts: AlertKeeper,
    overdue: Overdue,
    /// In a single run, other stores may still have to deliver.
    pub defers_last_jobs: bool,
    scope: Scope,
    finished_at: BTreeMap<PeriodicJob, Instant>,
}

impl Rounds {
    pub fn new(options: &RelayOptions, scope: &Scope) -> Self {
        Self {
            keeper: Maintainer::new(options, scope),
            checker: Checker::new(scope),
            watcher: Watcher::new(scope),
            alerts: AlertKeeper::new(scope),
            overdue: Overdue::new(scope, options.clock.clone()),
            defers_last_jobs: false,
            scope: scope.clone(),
            finished_at: BTreeMap::new(),
        }
    }

    /// Returns whether `job` has finished no round within `interval`.
    pub fn is_due(&self, job: PeriodicJob, interval: Duration) -> bool {
        self.finished_at
            .get(&job)
            .is_none_or(|at| at.elapsed() >= interval)
    }

    /// Runs one round of `job`. Only timers return an error: the others log or alert.
    ///
    /// Dropping the future rolls maintenance or timers back. The other jobs write only alerts.
    pub async fn run(&mut self, job: PeriodicJob, relay: &StoreRelay) -> Result<(), StoreError> {
        if matches!(
            job,
            PeriodicJob::Maintenance
                | PeriodicJob::Reconciliation
                | PeriodicJob::Consumers
                | PeriodicJob::Checks
        ) {
            self.alerts.prepare(relay).await;
        }
        let scope = &self.scope;
        match job {
            PeriodicJob::Maintenance => {
                if let Some(keeper) = &mut self.keeper {
                    keeper.finish(relay).await;
                }
            }
            PeriodicJob::Consumers => self.watcher.round(inboxes::watched(relay, scope)).await,
            PeriodicJob::Checks => {
                if let Some(checks) = verdict::checks(relay, scope) {
                    self.checker.round(&*checks).await;
                }
            }
            PeriodicJob::BacklogGauges => self.alerts.round(relay).await,
            PeriodicJob::Timers => Timers::new(relay).drain().await?,
            PeriodicJob::Reconciliation => self.overdue.compare(relay).await,
            // These need a store that stays open: for a rate and a listener.
            PeriodicJob::History | PeriodicJob::WakeUps => {}
        }
        self.finished_at.insert(job, Instant::now());
        Ok(())
    }

    /// Does the jobs of a single run that add to what it delivers.
    pub async fn before_delivery(&mut self, relay: &StoreRelay) -> Result<(), StoreError> {
        for job in PeriodicJob::at(Timing::Before) {
            self.run(job, relay).await?;
        }
        Ok(())
    }

    /// Does the jobs of a single run that are independent of delivery.
    pub async fn beside_delivery(&mut self, relay: &StoreRelay) {
        for job in self.unfinished(Timing::Beside) {
            self.run(job, relay).await.ok();
        }
    }

    /// Does the jobs of a single run that inspect what it leaves.
    pub async fn after_delivery(&mut self, relay: &StoreRelay) {
        self.checker.skip_confirmation();
        for job in self.unfinished(Timing::After) {
            inspect(job, self.run(job, relay)).await;
            self.finished_at.insert(job, Instant::now());
        }
        // No earlier run may have seen a time of the schedule, so the first one compares.
        let plan = self.overdue.plan(relay, DateTime::UNIX_EPOCH);
        inspect(PeriodicJob::Reconciliation, plan).await;
        if !self.defers_last_jobs {
            for job in self.unfinished(Timing::Last) {
                self.run(job, relay).await.ok();
            }
        }
    }

    /// Returns whether a single run still owes this store a reconciliation.
    pub fn owes_reconciliation(&self) -> bool {
        self.overdue.is_due() && !self.unfinished(Timing::Last).is_empty()
    }

    /// Returns whether a single run has done every job for this store.
    pub fn is_complete(&self) -> bool {
        self.unfinished(Timing::Beside).is_empty()
            && self.unfinished(Timing::After).is_empty()
            && !self.owes_reconciliation()
    }

    fn unfinished(&self, timing: Timing) -> Vec<PeriodicJob> {
        PeriodicJob::at(timing)
            .filter(|job| !self.finished_at.contains_key(job))
            .collect()
    }
}

/// Logs that a single run has ended before it reconciled `stores` stores.
pub(crate) fn warn_of_unreconciled(stores: usize) {
    if stores > 0 {
        tracing::warn!(
            stores,
            "the run ended before a scheduled reconciliation, which stays due. Hint: raise \
             --deadline, or run `outbox reconcile --scheduled`"
        );
    }
}

/// Bounds a round that only reads, so that an inbox that hangs cannot hold up a single run.
pub(crate) async fn inspect(job: PeriodicJob, round: impl Future) {
    if timeout(INSPECTION_TIMEOUT, round).await.is_err() {
        tracing::warn!(?job, "abandoned a job after {INSPECTION_TIMEOUT:?}");
    }
}
