//! Runs the guards, the supervisor and the jobs for the only store of a process.

use std::sync::Arc;
use std::time::Duration;

use outbox_core::{Class, StoreError};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::guards::{self, Opening};
use super::jobs::{PeriodicJob, Rounds, warn_of_unreconciled};
use super::once::{self, Drained, Finish};
use crate::error::RelayError;
use crate::jobs::open_alerts::while_saving;
use crate::leadership::name;
use crate::leadership::scope::Scope;
use crate::leadership::store_relay::StoreRelay;
use crate::leadership::supervisor::Supervisor;
use crate::monitoring::situation::Situation;
use crate::monitoring::telemetry;
use crate::runtime::services::Services;
use crate::runtime::timeout::bounded_by;
use crate::{limits, logger};

pub(crate) struct OnlyStore {
    pub relay: StoreRelay,
    /// It has passed the guards with its current options.
    pub is_guarded: bool,
}

impl OnlyStore {
    /// Waits for the store, and delivers until `shutdown`.
    pub async fn run(
        &mut self,
        scope: &Scope,
        shutdown: &CancellationToken,
    ) -> Result<(), RelayError> {
        telemetry::register(self.relay.brokers.current().keys(), &scope.gauges);
        loop {
            // Dropping the wait is like a crash: the next start repeats the guards.
            tokio::select! {
                biased;
                checked = self.wait_for_store(scope, None) => checked?,
                () = shutdown.cancelled() => return Ok(()),
            }
            let (mut services, timers) = (Services::default(), shutdown.child_token());
            for job in PeriodicJob::ALL {
                job.spawn(&self.relay, scope, &mut services, &timers);
            }
            let ended = Supervisor::new(&self.relay, scope)
                .supervise(shutdown, None)
                .await;
            timers.cancel();
            services.end().await;
            if !ended.has_lost_name || shutdown.is_cancelled() {
                return Ok(());
            }
            self.change_name();
        }
    }

    fn change_name(&mut self) {
        let options = Arc::make_mut(&mut self.relay.options);
        let name = name::with_suffix(&options.instance);
        tracing::warn!(
            target: logger::STORE_RELAY,
            configured = options.instance,
            name,
            "another relay is running under this relay's name, so this one takes another"
        );
        options.instance = name;
    }

    /// Delivers and does each job until nothing is left to do, or until `stop`.
    pub async fn run_once(
        &mut self,
        scope: &Scope,
        stop: &CancellationToken,
    ) -> Result<Drained, RelayError> {
        let began = Instant::now();
        let checked = stop.run_until_cancelled(self.wait_for_store(scope, Some(once::OUTAGE_MAX)));
        let late = || StoreError::Outage("no response before the run had to end".into());
        checked.await.ok_or_else(late)??;

        let drain = Box::pin(self.drain(scope, began, stop));
        while_saving(&self.relay, &scope.alerts, drain).await
    }

    async fn drain(
        &self,
        scope: &Scope,
        began: Instant,
        stop: &CancellationToken,
    ) -> Result<Drained, RelayError> {
        let relay = &self.relay;
        let mut rounds = Rounds::new(&relay.options, scope);
        stop.run_until_cancelled(rounds.before_delivery(relay))
            .await
            .transpose()?;
        let mut finish = Finish::default();
        let mut is_over = |situation: &Situation| finish.is_reached(situation);
        let mut supervisor = Supervisor::new(relay, scope);
        let beside = stop.run_until_cancelled(rounds.beside_delivery(relay));
        let supervise = supervisor.supervise(stop, Some(&mut is_over));
        let (ended, _) = tokio::join!(biased; supervise, beside);
        if let Some(error) = ended.error {
            return Err(error.into());
        }
        let drained = once::conclude(relay, &ended.situation, began, &mut rounds, stop).await;
        warn_of_unreconciled(usize::from(rounds.owes_reconciliation()));
        rounds.alerts.finish(relay, stop).await;
        Ok(drained)
    }

    /// Checks the store within `timeout`, and runs the guards unless it has passed them.
    pub async fn guard(&mut self, timeout: Duration) -> Result<(), RelayError> {
        bounded_by(timeout, "check", self.relay.store.check()).await?;
        if !self.is_guarded {
            let guarded = async { Ok(guards::run(&self.relay, Opening::Start).await) };
            bounded_by(limits::STORE_CALL_MAX, "guard", guarded).await??;
            self.is_guarded = true;
        }
        Ok(())
    }

    /// Waits up to `limit` for a store that is unavailable. Without a limit it alerts, because
    /// the relay before a restart could not save its own alert.
    async fn wait_for_store(
        &mut self,
        scope: &Scope,
        limit: Option<Duration>,
    ) -> Result<(), RelayError> {
        let (began, mut failures) = (Instant::now(), 0_u32);
        let options = self.relay.options.clone();
        loop {
            scope.health.turned(options.clock.boot());
            let timeout = options.stall_timeout() * (1 << failures.min(5));
            let error = match self.enter(timeout.min(limits::STORE_CALL_MAX)).await {
                Err(RelayError::Store(error)) => error,
                entered => return entered,
            };
            let waited = began.elapsed();
            if error.class() == Class::Permanent || limit.is_some_and(|limit| waited >= limit) {
                return Err(error.into());
            }
            if limit.is_none() && waited >= options.alerts.outage_after {
                scope.alert_store_outage(&error);
            }
            failures += 1;
            tracing::warn!(
                target: logger::STORE_RELAY,
                %error,
                "the store is unavailable; waiting for it"
            );
            tokio::time::sleep(options.outage_backoff.delay(failures)).await;
        }
    }

    /// Only a heartbeat reveals a login that may read but not relay. It comes last, so that other
    /// relays never count on one that a guard rejects.
    async fn enter(&mut self, timeout: Duration) -> Result<(), RelayError> {
        self.guard(timeout).await?;
        while !bounded_by(limits::STORE_CALL_MAX, "check", name::take(&self.relay)).await? {
            self.change_name();
        }
        let beat = self.relay.store.beat(&self.relay.options.instance);
        bounded_by(timeout, "check", beat).await?;
        Ok(())
    }
}
