//! Serves one store: visits it and wakes it, as its [`Schedule`] decides.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use outbox_core::fleet::{Declared, Roster};
use outbox_core::{StoreError, Visit, Visited};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::failure::{Failure, Step};
use super::members::weight;
use super::schedule::{Found, Next, Now, Schedule, VISIT_SPACING};
use super::set::StoreHandle;
use super::shared::Shared;
use super::upkeep::Upkeep;
use super::wake::{Purpose, Wake, Woken};
use crate::leadership::scope::Scope;
use crate::logger;
use crate::monitoring::telemetry;

pub(super) struct StoreWorker {
    shared: Arc<Shared>,
    store: Arc<StoreHandle>,
    scope: Scope,
    pub upkeep: Upkeep,
    failure: Option<Failure>,
    schedule: Schedule,
    /// By the last visit, this relay is to change a declaration.
    must_amend: bool,
}

/// Returns the store's destinations that are not paused, and that this relay may lead.
pub(super) fn served<'a>(
    visit: &'a Visit,
    store: &'a StoreHandle,
) -> impl Iterator<Item = &'a Visited> {
    let is_ours = |name: &str| {
        store.source.destinations().iter().any(|d| d.name == name)
            && store.membership.may_lead(name)
    };
    let all = visit.destinations.iter();
    all.filter(move |found| !found.paused && is_ours(&found.destination.name))
}

/// Returns whether a wake would deliver, fire a timer, declare, or take over the leases of a dead
/// relay.
pub(super) fn has_work(visit: &Visit, store: &StoreHandle) -> bool {
    let differs = store.source.destinations().iter().any(|wanted| {
        let mut stored = visit.destinations.iter().map(|found| &found.destination);
        let stored = stored.find(|stored| stored.name == wanted.name);
        stored.is_none_or(|stored| !wanted.changes(stored).is_empty())
    });
    // Once it has been opened, the membership knows whether a difference is this relay's to declare.
    (differs && store.membership.config().is_none())
        || visit.timer_in == Some(Duration::ZERO)
        || served(visit, store).any(|found| found.has_work || found.owner.is_some())
}

impl StoreWorker {
    /// `scope` may come from the store's previous worker, with alerts that are firing.
    pub fn new(shared: Arc<Shared>, store: Arc<StoreHandle>, scope: Scope, upkeep: Upkeep) -> Self {
        // Another hash than the one that ranks the relays, which is high at the owner.
        let phase = weight(&shared.options.instance, &store.name);
        let is_unwell = scope.alerts.is_any_firing();
        Self {
            upkeep,
            failure: None,
            must_amend: false,
            schedule: Schedule::new(shared.began, phase, shared.many.visit_interval, is_unwell),
            shared,
            store,
            scope,
        }
    }

    /// Runs until `stop`.
    pub async fn run(&mut self, stop: &CancellationToken) {
        let known = self.shared.members.changed.after(0);
        if stop.run_until_cancelled(known).await.is_none() {
            return;
        }
        let mut next = match self.update_rank() {
            true => Some(Instant::now()),
            false => None,
        };
        if !self.schedule.is_owner() {
            self.stand_down();
        }
        while stop.run_until_cancelled(self.wait(next)).await.is_some() {
            let Some(after) = self.turn(stop).await else {
                return;
            };
            next = after;
        }
    }

    /// Returns whether this relay has just become the owner.
    fn update_rank(&mut self) -> bool {
        let rank = self.shared.members.before_me(&self.store.name).len();
        let is_new = self.schedule.ranked(rank);
        self.store.shown().is_served = self.schedule.serves();
        is_new
    }

    /// Resolves at `next`, at a regular visit, or when there is another reason for one.
    async fn wait(&mut self, next: Option<Instant>) {
        let (shared, store) = (self.shared.clone(), self.store.clone());
        let (earliest, recoveries) = (
            Instant::now() + VISIT_SPACING,
            store.server.recovered.count(),
        );
        loop {
            let changes = shared.members.changed.count();
            if self.update_rank() {
                return;
            }
            let regular = self.schedule.regular_visit(self.now());
            let at = next.map_or(regular, |next| next.min(regular));
            let is_failing = self.failure.is_some();
            // Every arm is cancel-safe.
            tokio::select! {
                biased;
                () = sleep_until(at) => if next == Some(at) || !self.skips().await {
                    return;
                },
                () = store.nudge.notified() => return sleep_until(earliest.min(at)).await,
                () = store.server.witness.notified(), if !is_failing => return,
                _ = store.server.recovered.after(recoveries), if is_failing => return,
                _ = shared.members.changed.after(changes) => if self.is_proposing() {
                    return;
                },
            }
        }
    }

    /// Returns whether the regular visit that is due now can be skipped.
    async fn skips(&mut self) -> bool {
        let Some(visit) = self.schedule.skippable_since(self.now()) else {
            return false;
        };
        let skips = self.shared.is_unchanged(&self.store).await
            && self.store.visits.load(Ordering::SeqCst) == visit;
        if skips {
            self.schedule.skipped();
        }
        metrics::counter!(telemetry::VISITS_SKIPPED).increment(skips.into());
        skips
    }

    /// Visits the store, and wakes it if necessary. Returns the time of a visit that is due before
    /// the regular one, or `None` after a stop.
    async fn turn(&mut self, stop: &CancellationToken) -> Option<Option<Instant>> {
        let (shared, store) = (self.shared.clone(), self.store.clone());
        let is_rung = store.take_wake_up();
        self.schedule.visit_begins(self.now(), is_rung);
        let is_own = self.failure.as_ref().is_some_and(|f| f.is_own(&store));
        let (began, number) = (Instant::now(), store.visits.load(Ordering::SeqCst) + 1);
        let skip_for = shared.skipping(&store).filter(|_| self.schedule.is_owner());
        let visit = shared.visit(&store, shared.validity() + skip_for.unwrap_or_default());
        let visit = match stop.run_until_cancelled(visit).await? {
            Ok(visit) => visit,
            Err(error) => return Some(Some(self.failed(Step::Visit, &error, is_own))),
        };
        self.visited(&visit);
        let Some(purpose) = self.purpose(&visit, is_rung) else {
            if let Some(period) =
                skip_for.filter(|_| !self.has_work(&visit) && !self.is_proposing())
            {
                self.schedule
                    .allow_skipping(self.now(), number, began, period);
            }
            return Some(self.next_visit(&visit));
        };
        let wake = Wake {
            shared: &shared,
            store: &store,
            scope: &self.scope,
            stop,
        };
        // Boxed, so that the task of a dormant store is small.
        match Box::pin(wake.run(purpose, &mut self.upkeep)).await? {
            Ok(woken) => self.woke(&woken),
            Err(error) => {
                let is_outage = matches!(error, StoreError::Outage(_));
                self.schedule.wake_failed(self.now(), is_outage);
                return Some(Some(self.failed(Step::Wake, &error, is_own)));
            }
        }
        // A relay that got a wake-up notification while this one held the leases relies on this
        // visit.
        Some(Some(Instant::now()))
    }

    fn has_work(&self, visit: &Visit) -> bool {
        self.must_amend || has_work(visit, &self.store)
    }

    fn is_proposing(&self) -> bool {
        self.store.membership.proposals(|all| all.is_waiting())
    }

    /// Compares this relay with the declarations, without opening the store.
    fn review(&mut self, roster: &Roster) {
        let (membership, options) = (&self.store.membership, &self.shared.options);
        if let Some(meeting) = self.shared.members.meeting() {
            membership.meet(meeting);
        }
        let roster = membership.see(roster.clone(), Some(&self.store.name));
        let is_uncounted = |d: &&Declared| d.skipped().iter().any(|one| one.count.is_none());
        self.must_amend = !membership.plan(options.lease_ttl).is_empty()
            || membership.uncounted(&roster).iter().any(is_uncounted);
        membership.log();
        membership.alert(&self.scope.alerts, &options.instance);
    }

    fn visited(&mut self, visit: &Visit) {
        let (members, name) = (&self.shared.members, &self.store.name);
        let is_attended = members.serving(name, visit).is_some();
        self.schedule
            .visited(members.before_me(name).len(), is_attended);
        self.store.shown().is_served = self.schedule.serves();
        // Before it stands down: a store that was failing has no record of the alert.
        if self.failure.as_ref().is_some_and(|f| f.step == Step::Visit) {
            Failure::end(&mut self.failure, (&self.scope.alerts, &self.store));
        }
        if !self.schedule.serves() {
            return self.stand_down();
        }
        if let Some(roster) = &visit.roster {
            self.review(roster);
        }
        for found in &visit.destinations {
            let set = |name, value| {
                let gauges = &self.scope.gauges;
                gauges
                    .of_destination(name, &found.destination.name)
                    .set(value);
            };
            // A survey has counted further than a visit does.
            let surveyed = self.gauge(telemetry::DEAD_NOW, &found.destination.name);
            if found.is_dead_exact() || surveyed < found.dead as f64 {
                set(telemetry::DEAD_NOW, found.dead as f64);
                set(telemetry::DEAD_EXACT, f64::from(found.is_dead_exact()));
            }
            if !(found.has_work || found.has_waiting) {
                set(telemetry::BACKLOG, 0.0);
                set(telemetry::BACKLOG_EXACT, 1.0);
                set(telemetry::BACKLOG_AGE, 0.0);
            }
            if !found.has_work && !found.paused {
                for name in [
                    telemetry::PENDING,
                    telemetry::OLDEST,
                    telemetry::GAPS,
                    telemetry::GAP_AGE,
                ] {
                    set(name, 0.0);
                }
            }
            if found.paused || !(found.has_work || found.has_waiting) {
                set(telemetry::LAG, 0.0);
                set(telemetry::OUTAGE, 0.0);
            }
        }
    }

    fn gauge(&self, name: &str, destination: &str) -> f64 {
        let mut found = 0.0;
        self.scope.gauges.values(|(other, label), value| {
            if *other == name && label.as_ref().is_some_and(|(_, of)| **of == *destination) {
                found = value;
            }
        });
        found
    }

    /// Leaves the store's alerts and gauges to the relay that serves it.
    fn stand_down(&mut self) {
        self.scope.alerts.end_all(None);
        self.scope.gauges.reset();
        self.scope.histories.lock().clear();
        self.upkeep = Upkeep::new(&self.shared, &self.scope);
        (self.failure, self.must_amend) = (None, false);
        self.schedule.stood_down();
        *self.store.shown() = Default::default();
    }

    fn purpose(&mut self, visit: &Visit, is_rung: bool) -> Option<Purpose<'static>> {
        let server = &self.store.server;
        let found = Found {
            has_work: self.has_work(visit),
            is_led: served(visit, &self.store).any(|found| found.owner.is_some()),
            is_rung,
            is_broken: self.failure.is_some() || self.store.shown().is_stopped,
        };
        let next = self.schedule.next(self.now(), found);
        tracing::debug!(
            target: logger::STORE_WORKER,
            ?found,
            ?next,
            serves = self.schedule.serves(),
            "visited the store"
        );
        match next {
            Next::Sleep => None,
            Next::Work => Some(Purpose::Work),
            Next::MayInspect => {
                let has_room = server.slots.has_room() && self.shared.slots.has_room();
                let is_due = self.upkeep.wants_inspection(server, has_room);
                (is_due || self.schedule.is_unwell()).then_some(Purpose::Inspection)
            }
        }
    }

    fn woke(&mut self, woken: &Woken) {
        let (sent, phase) = (woken.situation.sent, woken.situation.phase);
        tracing::debug!(target: logger::STORE_WORKER, sent, ?phase, "the store is dormant again");
        Failure::end(&mut self.failure, (&self.scope.alerts, &self.store));
        self.schedule
            .woke(self.now(), &woken.situation, woken.sent_at);
        if woken.sent_at.is_some() && !woken.is_unwanted {
            self.schedule.kept_the_store();
        }
    }

    /// Returns the time of the next visit.
    fn failed(&mut self, step: Step, error: &StoreError, is_own: bool) -> Instant {
        self.scope.histories.clear_store_failures();
        self.store.membership.proposals(|all| all.interrupt());
        let period = self.schedule.period(self.now());
        let failure = Failure::add(&mut self.failure, step, &self.store, error);
        let after = self.shared.options.alerts.outage_after;
        if failure.has_lasted(after) {
            // Without the store, nothing shows when a broker recovers.
            self.scope.histories.lock().clear();
            self.scope.alerts.leave_brokers();
        }
        if self.schedule.serves() {
            failure.alert((&self.scope.alerts, &self.store), error, after, is_own);
        }
        // Also where another relay serves it: a store that is failing cannot be an anchor.
        Instant::now() + failure.delay(period)
    }

    fn next_visit(&self, visit: &Visit) -> Option<Instant> {
        let due = served(visit, &self.store).filter_map(|found| found.due_in);
        // A proposal applies one lease TTL after the last relay that it replaces.
        let is_due = self.is_proposing() && self.shared.members.has_one_group();
        let proposal = is_due.then_some(self.shared.options.lease_ttl);
        let due_in = due.chain(visit.timer_in).chain(proposal).min();
        self.schedule.extra_visit(self.now(), due_in)
    }

    fn now(&self) -> Now {
        Now {
            at: Instant::now(),
            interval: self.shared.interval(),
        }
    }
}
