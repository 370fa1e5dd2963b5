//! One lead of one destination: from the claim of its lease to its release.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use outbox_core::{AlertKind, Class, Lease, LeaseRow, StoreError};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::delivery::context::Context;
use crate::delivery::{Driver, Ended};
use crate::leadership::review;
use crate::leadership::scope::routine;
use crate::leadership::store_relay::StoreRelay;
use crate::runtime::timeout::bounded_by;
use crate::{limits, logger};

/// The cause of the `losses` alert for a destination whose log directory was replaced.
pub(crate) const REPLACED_LOG: &str = "replaced_log";

/// The kinds of alert that a destination's leader fires.
pub(crate) const LEADER_ALERTS: [AlertKind; 5] = [
    AlertKind::Outage,
    AlertKind::Lag,
    AlertKind::StuckGap,
    AlertKind::Stopped,
    AlertKind::Losses,
];

/// How a lead ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeadEnd {
    /// It was asked to, and has handed over.
    HandedOver,
    /// Another relay leads now, or might.
    Lost,
    /// It made no progress, and lets another relay try.
    Stalled,
    /// It cannot continue without an operator.
    NeedsOperator,
}

/// The claims that one heartbeat has started. Each holds a clone until it has ended.
#[derive(Clone)]
pub(crate) struct Claims {
    all: watch::Sender<()>,
    own: watch::Receiver<()>,
    deadline: Instant,
}

impl Claims {
    pub(crate) fn begin() -> Self {
        let (all, own) = watch::channel(());
        let deadline = Instant::now() + limits::CLAIMS_WAIT_MAX;
        Self { all, own, deadline }
    }

    /// Ends this claim, and waits for the others.
    async fn end(self) {
        drop(self.own);
        timeout_at(self.deadline, self.all.closed()).await.ok();
    }
}

/// Everything a lead needs.
pub(crate) struct Leader {
    pub relay: Arc<StoreRelay>,
    pub context: Arc<Context>,
    /// Differs from `context` after the broker was replaced.
    pub newest: watch::Receiver<Arc<Context>>,
    /// The lease's epoch for the supervisor; 0 before it is taken.
    pub epoch: Arc<AtomicI64>,
}

impl Leader {
    /// Claims the lease as it was `seen`, leads, and releases it.
    pub(crate) async fn lead(mut self, seen: LeaseRow, claims: Claims) -> LeadEnd {
        let lease = match self.claim(&seen).await {
            Ok(lease) => lease,
            Err(end) => return end,
        };
        self.epoch.store(lease.epoch, Ordering::Release);
        let (name, epoch) = (&lease.destination, lease.epoch);
        let is_one_of_many = self.context.is_one_of_many;
        routine!(logger::LEAD, is_one_of_many, destination = %name, epoch, "leading");
        self.context.meters.leading.set(1.0);
        // Sessions that open together share their checks and rows. One that opens later reads the
        // whole backlog again. All arms are cancel-safe, and `sessions` checks the last two again.
        tokio::select! {
            biased;
            () = claims.end() => {}
            () = self.context.stop.cancelled() => {}
            () = self.context.deadline.over() => {}
        }
        let suspended = self.context.progress.history().suspended.take();
        let mut driver = suspended.and_then(|s| s.resume(self.context.clone(), epoch));
        if driver.is_none() {
            self.context.report(|condition| condition.lead_begins());
        }
        let end = loop {
            let end = self.sessions(&lease, &mut driver).await;
            let newest = self.newest.borrow().clone();
            if end != LeadEnd::HandedOver || Arc::ptr_eq(&newest, &self.context) {
                break end;
            }
            (self.context, driver) = (newest, None);
        };
        if end == LeadEnd::Stalled {
            self.context.gives_up();
        }
        self.release_lease(&lease, end).await;
        if is_one_of_many {
            // Its backlog and its outage remain, and no other relay reports them.
            self.context.meters.leading.set(0.0);
            self.context.progress.history().suspended = driver.and_then(Driver::suspend);
        } else {
            self.context.meters.stand_by();
        }
        if !matches!(end, LeadEnd::NeedsOperator | LeadEnd::Stalled) {
            self.context.health.clear(&self.context.name);
        }
        routine!(
            logger::LEAD,
            is_one_of_many,
            destination = %name,
            epoch,
            ?end,
            "no longer leading"
        );
        end
    }

    async fn claim(&self, seen: &LeaseRow) -> Result<Lease, LeadEnd> {
        let context = &self.context;
        // All arms are cancel-safe. The semaphore is never closed.
        let _permit = tokio::select! {
            biased;
            permit = context.commons.leases.acquire() => permit,
            () = context.stop.cancelled() => return Err(LeadEnd::HandedOver),
            () = context.deadline.over() => return Err(LeadEnd::Lost),
        };
        self.compare_log().await?;
        let claim = self.relay.store.claim(seen, &self.relay.options.instance);
        match bounded_by(context.options.lease_ttl, "claim", claim).await {
            Ok(lease) => lease.ok_or(LeadEnd::Lost),
            Err(error) => {
                tracing::warn!(
                    target: logger::LEAD,
                    destination = %seen.destination,
                    %error,
                    "failed to claim a lease"
                );
                Err(LeadEnd::Lost)
            }
        }
    }

    /// Repeats the guard of the relay's start, for destinations and brokers that came later.
    async fn compare_log(&self) -> Result<(), LeadEnd> {
        let context = &self.context;
        let Some((log, admin)) = context
            .broker
            .local_log()
            .zip(self.relay.store.admin_port())
        else {
            return Ok(());
        };
        let noted = admin.note_log(&context.name, log);
        match bounded_by(context.options.lease_ttl, "note the broker log", noted).await {
            Ok(()) => Ok(()),
            Err(error @ StoreError::Refused { .. }) if self.relay.store_options.is_strict => {
                self.stopped(&error);
                Err(LeadEnd::NeedsOperator)
            }
            // The consumers may have applied all that the other directory holds.
            Err(StoreError::Refused { problem, cure }) => {
                let text = || format!("consumers may miss messages: {problem}. Hint: {cure}");
                let name = Some(&*context.name);
                (context.alerts.about(REPLACED_LOG)).fire(AlertKind::Losses, name, text);
                Ok(())
            }
            Err(error) => {
                tracing::warn!(target: logger::LEAD, %error, "failed to compare the broker log");
                Err(LeadEnd::Lost)
            }
        }
    }

    /// Opens one session after the other for as long as the lease holds.
    async fn sessions(&self, lease: &Lease, driver: &mut Option<Driver>) -> LeadEnd {
        let mut failures = 0;
        let mut refused = None;
        loop {
            if self.context.stop.is_cancelled() {
                return LeadEnd::HandedOver;
            }
            if self.context.deadline.is_over() {
                return LeadEnd::Lost;
            }
            let began = Instant::now();
            let error = match self.session(lease, &mut refused, driver).await {
                Ok(Ended::Stopped) => return LeadEnd::HandedOver,
                Ok(Ended::Stalled) => return LeadEnd::Stalled,
                Ok(Ended::Changed) => continue,
                Ok(Ended::LeaseOver | Ended::Fenced) => return LeadEnd::Lost,
                Ok(Ended::Forked(error)) => {
                    let name = &self.context.name;
                    tracing::warn!(
                        target: logger::LEAD,
                        destination = %name,
                        %error,
                        "the broker rejects this store"
                    );
                    self.stopped(&error);
                    continue;
                }
                Ok(Ended::Store(error)) | Err(error) => error,
            };
            if let Some(end) = self.judge(&error) {
                return end;
            }
            // A destination that waits for an operator has an alert already.
            if refused.is_none() {
                self.context.session_failed(&error);
                if self.context.store_has_stalled() && !self.context.deadline.is_over() {
                    return LeadEnd::Stalled;
                }
            }
            // A session that lasted resets the count of consecutive failures.
            if began.elapsed() > self.context.options.outage_backoff.max {
                failures = 0;
            }
            failures += 1;
            self.back_off(failures).await;
        }
    }

    /// `refused` is the store's history that the broker rejects. The relay holds the lease and
    /// sends nothing until `outbox adopt` begins a new history.
    async fn session(
        &self,
        lease: &Lease,
        refused: &mut Option<String>,
        driver: &mut Option<Driver>,
    ) -> Result<Ended, StoreError> {
        let context = &self.context;
        let expected = *context.control.borrow();
        let open = self.relay.store.open(lease);
        let session = context.store_call("open", open).await?;
        let version = session.opened().control_version;
        if version < expected {
            // The session would end at once as outdated, until a heartbeat has read this version.
            let text = "the store has lost an operator's last changes to the destination, as after \
                        a failover or a restore; the relay continues without them";
            return Err(StoreError::Outage(text.into()));
        }
        let compared = review::mismatch(&self.relay, &context.name, version);
        if context.store_call("compare", compared).await?.is_some() {
            return Ok(Ended::Stopped);
        }
        let history = session.opened().incarnation.clone();
        if refused.as_ref() == Some(&history) {
            drop(session);
            self.wait(limits::STOPPED_RETRY).await;
            return Ok(Ended::Changed);
        }
        context.meters.sessions.increment(1);
        context.report(|condition| {
            (condition.is_open, condition.has_reopened) = (true, true);
            condition.stopped = None;
        });
        let driver =
            driver.get_or_insert_with(|| Driver::new(context.clone(), &*session, lease.epoch));
        let ended = driver.run(session).await;
        if matches!(ended, Ended::Forked(_) | Ended::Fenced) {
            let diverged = self.relay.store.diverged(lease, &history);
            if bounded_by(context.options.lease_ttl, "diverged", diverged).await? {
                tracing::warn!(
                    target: logger::LEAD,
                    destination = %context.name,
                    "the broker is ahead of the store: a failover lost transactions. Delivery \
                     resumes under a new history, and may send duplicates"
                );
                *refused = None;
                return Ok(Ended::Changed);
            }
        }
        *refused = matches!(ended, Ended::Forked(_)).then_some(history);
        Ok(ended)
    }

    /// Returns `None` if another session may succeed.
    fn judge(&self, error: &StoreError) -> Option<LeadEnd> {
        let name = &self.context.name;
        tracing::warn!(
            target: logger::LEAD,
            destination = %name,
            error = %error,
            "store session failed"
        );
        if matches!(error, StoreError::LeaseLost { .. }) {
            return Some(LeadEnd::Lost);
        }
        if error.class() != Class::Permanent {
            return None;
        }
        self.stopped(error);
        Some(LeadEnd::NeedsOperator)
    }

    /// Reports that the destination needs an operator. `error` completes "failed to".
    fn stopped(&self, error: &dyn std::error::Error) {
        let text = error.to_string();
        self.context.activity.stop(text.clone());
        self.context
            .report(|condition| condition.stopped = Some(text));
    }

    async fn back_off(&self, failures: u32) {
        self.wait(self.context.options.outage_backoff.delay(failures))
            .await;
    }

    async fn wait(&self, delay: Duration) {
        // All arms are timers or tokens, so they are cancel-safe, and the loop checks again.
        tokio::select! {
            biased;
            () = tokio::time::sleep(delay) => {}
            () = self.context.stop.cancelled() => {}
            () = self.context.deadline.over() => {}
        }
    }

    /// Releases the lease, so that another relay can claim it at once. A lost lease is not changed.
    async fn release_lease(&self, lease: &Lease, end: LeadEnd) {
        let options = &self.context.options;
        // A lost lease often means a silent store. Waiting for it would delay the next claim.
        let limit = match end {
            LeadEnd::Lost => options.lease_ttl / 3,
            _ => options.lease_ttl,
        };
        let release = async {
            let _permit = self.context.commons.leases.acquire().await;
            self.relay.store.release(lease).await
        };
        if let Err(error) = bounded_by(limit, "release", release).await {
            let destination = &lease.destination;
            tracing::warn!(
                target: logger::LEAD,
                %destination,
                %error,
                "failed to release a lease; retrying later"
            );
        }
    }
}
