//! Runs a worker for each store, and follows the changes of the set.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use outbox_core::AlertKind;
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::members::Anchors;
use super::monitor::Monitor;
use super::set::StoreHandle;
use super::shared::Shared;
use super::source::StoreSource;
use super::upkeep::Upkeep;
use super::worker::StoreWorker;
use crate::jobs::consumers::Watcher;
use crate::jobs::quiet::Quiet;
use crate::leadership::farewell::DRAIN_DIVISOR;
use crate::leadership::scope::Scope;
use crate::monitoring::telemetry;
use crate::runtime::services::Services;

/// How often the gauges are summed up for a recorder that is not scraped through this relay.
const EXPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The wait before a worker that has panicked starts again.
const PANIC_PAUSE: Duration = Duration::from_secs(5);

/// How long a stopping relay withdraws the records of its visits. The others expire.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(1);

struct Running {
    store: Arc<StoreHandle>,
    scope: Scope,
    stop: CancellationToken,
}

struct Daemon<'a> {
    shared: &'a Arc<Shared>,
    /// Ends every worker.
    stop: &'a CancellationToken,
    running: BTreeMap<Arc<str>, Running>,
    tasks: JoinSet<Upkeep>,
    names: HashMap<Id, Arc<str>>,
}

/// Runs until `shutdown`, and until every store is closed.
pub(super) async fn run(shared: Arc<Shared>, monitor: &Monitor, shutdown: &CancellationToken) {
    let mut services = Services::default();
    let (listed, quiet) = (shared.options.watching.clone(), Quiet::new(Duration::ZERO));
    services.spawn(Watcher::new(&shared.scope).run(listed, quiet, services.stop.clone()));
    let stop = CancellationToken::new();
    let mut daemon = Daemon {
        shared: &shared,
        stop: &stop,
        running: BTreeMap::new(),
        tasks: JoinSet::new(),
        names: HashMap::new(),
    };
    daemon.follow();
    let membership = async {
        let mut anchors = Anchors::default();
        shutdown.run_until_cancelled(anchors.run(&shared)).await;
        let (signalled, grace) = (Instant::now(), shared.options.shutdown_grace);
        if anchors.leave(&shared).await {
            super::drain::run(&shared, signalled + grace / DRAIN_DIVISOR).await;
        }
        stop.cancel();
        sleep_until(signalled + grace + WITHDRAW_TIMEOUT).await;
        tracing::warn!("abandoned the remaining in-flight messages");
    };
    // The grace of each store counts from its own stop, so this keeps that of the process.
    tokio::select! {
        biased;
        () = membership => {}
        () = daemon.run(monitor) => {}
    }
    daemon.tasks.shutdown().await;
    services.end().await;
}

impl Daemon<'_> {
    async fn run(&mut self, monitor: &Monitor) {
        let (shared, mut export_at) = (self.shared, Instant::now());
        loop {
            shared.scope.health.turned(shared.options.clock.boot());
            // Every arm is cancel-safe.
            tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                () = shared.stores.changed() => self.follow(),
                Some(ended) = self.tasks.join_next_with_id() => self.ended(ended),
                () = sleep_until(export_at) => {
                    monitor.export();
                    export_at = Instant::now() + EXPORT_INTERVAL.min(shared.options.lease_ttl);
                }
            }
        }
        tracing::info!("stopping: finishing in-flight messages");
        while self.tasks.join_next().await.is_some() {}
        timeout(WITHDRAW_TIMEOUT, self.withdraw()).await.ok();
        for name in self.running.keys() {
            shared.stores.show(name, None);
        }
    }

    /// Withdraws this relay's records, so that `outbox status` no longer counts on it.
    async fn withdraw(&self) {
        let mut visits = JoinSet::new();
        for Running { store, .. } in self.running.values() {
            let (shared, store) = (self.shared.clone(), store.clone());
            if !store.shown().is_failing {
                visits.spawn(async move { shared.visit(&store, Duration::ZERO).await.ok() });
            }
        }
        visits.join_all().await;
    }

    /// Stops the workers of changed and removed stores, and starts those of new ones.
    fn follow(&mut self) {
        let sources = self.shared.stores.sources();
        let now = self.shared.options.clock.now();
        self.shared.starts.follow(&sources, now);
        let mut removed = 0;
        for (name, running) in self.running.iter().filter(|(_, r)| !r.stop.is_cancelled()) {
            let source = sources.get(&**name);
            if !source.is_some_and(|source| Arc::ptr_eq(source, &running.store.source)) {
                running.stop.cancel();
                removed += usize::from(source.is_none());
            }
        }
        let before = self.running.len();
        for (name, source) in &*sources {
            if !self.running.contains_key(name.as_str()) {
                let name = name.as_str().into();
                let scope = self.shared.scope.for_store(&name);
                let upkeep = Upkeep::new(self.shared, &scope);
                self.start(name, source.clone(), (scope, upkeep), Duration::ZERO);
            }
        }
        let added = self.running.len() - before;
        if added + removed > 0 {
            tracing::info!(stores = sources.len(), added, removed, "serving stores");
        }
        self.alert_problem();
    }

    fn alert_problem(&self) {
        let (alerts, subject) = (&self.shared.scope.alerts, Some("discovery:stores"));
        let problem = self.shared.stores.problem();
        metrics::gauge!(telemetry::DISCOVERY_FAILING).set(f64::from(problem.is_some()));
        match problem {
            Some(problem) => alerts.fire_changed(AlertKind::Stopped, subject, problem),
            None => alerts.resolve(AlertKind::Stopped, subject, || {
                "the discovery of stores works again".to_owned()
            }),
        }
    }

    /// `scope` and `upkeep` outlive a replaced source, so that the store's alerts continue.
    fn start(
        &mut self,
        name: Arc<str>,
        source: Arc<dyn StoreSource>,
        (scope, upkeep): (Scope, Upkeep),
        pause: Duration,
    ) {
        let destinations = source.destinations().iter().map(|d| &d.name);
        telemetry::register(destinations, &scope.gauges);
        let server = self.shared.server(source.server());
        server.stores.fetch_add(1, Ordering::Relaxed);
        let store = Arc::new(StoreHandle::new(
            name.clone(),
            source,
            server,
            (scope.gauges.clone(), self.shared.process),
        ));
        self.shared.stores.show(&name, Some(store.clone()));
        let stop = self.stop.child_token();
        let mut worker =
            StoreWorker::new(self.shared.clone(), store.clone(), scope.clone(), upkeep);
        let tend = {
            let stop = stop.clone();
            async move {
                stop.run_until_cancelled(sleep(pause)).await;
                worker.run(&stop).await;
                worker.upkeep
            }
        };
        let span = tracing::info_span!("store", store = &*name);
        let task = self.tasks.spawn(tend.instrument(span));
        self.names.insert(task.id(), name.clone());
        self.running.insert(name, Running { store, scope, stop });
    }

    fn ended(&mut self, ended: Result<(Id, Upkeep), JoinError>) {
        let id = ended.as_ref().map_or_else(JoinError::id, |(id, _)| *id);
        let running = self
            .names
            .remove(&id)
            .and_then(|name| self.running.remove(&name));
        let Some(Running { store, scope, .. }) = running else {
            return;
        };
        let (upkeep, pause) = match ended {
            Ok((_, upkeep)) => (upkeep, Duration::ZERO),
            Err(error) => {
                tracing::error!(store = &*store.name, %error, "a store's loop panicked; restarting it");
                (Upkeep::new(self.shared, &scope), PANIC_PAUSE)
            }
        };
        store.server.stores.fetch_sub(1, Ordering::Relaxed);
        scope.histories.lock().clear();
        match self.shared.stores.sources().get(&*store.name) {
            Some(source) => self.start(store.name.clone(), source.clone(), (scope, upkeep), pause),
            None => {
                scope.alerts.end_all(Some("it is no longer configured"));
                self.shared.stores.show(&store.name, None);
            }
        }
        store.server.retire_if_unused();
    }
}
