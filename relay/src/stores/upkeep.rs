//! When the jobs are due in a store that is awake only now and then.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chrono::{DateTime, Utc};
use tokio::time::{Instant, sleep};

use super::server::Server;
use super::shared::Shared;
use crate::assembly::jobs::{PeriodicJob, Rounds};
use crate::jobs::checks;
use crate::jobs::maintenance::Maintainer;
use crate::jobs::reconciling::Overdue;
use crate::leadership::scope::Scope;
use crate::leadership::store_relay::StoreRelay;
use crate::limits;

/// The shortest time between two inspections of a store. Its server's queue can make it longer.
const INSPECTION_INTERVAL: Duration = Duration::from_secs(600);

/// The same while a check or maintenance is failing, so that a repair resolves the alert soon.
const REINSPECTION_INTERVAL: Duration = Duration::from_secs(60);

/// An inspection that has found no free slot for this long waits for one, as work does.
const INSPECTION_OVERDUE: Duration = Duration::from_secs(600);

/// What a store remembers from one wake to the next.
pub(super) struct Upkeep {
    pub rounds: Rounds,
    /// The time that the server has reserved for the next inspection.
    inspect_at: Option<Instant>,
    /// A daemon's reconciliations run beside the rounds, which they would hold up.
    overdue: Overdue,
    /// A store that was never reconciled is due at the first time of its schedule after this.
    created_at: DateTime<Utc>,
}

impl Upkeep {
    pub fn new(shared: &Shared, scope: &Scope) -> Self {
        Self {
            rounds: Rounds::new(&shared.options, scope),
            inspect_at: None,
            overdue: Overdue::new(scope, shared.options.clock.clone()),
            created_at: shared.options.clock.now(),
        }
    }

    /// Returns whether the store is to wake for an inspection: maintenance and checks without work.
    pub fn wants_inspection(&mut self, server: &Server, has_room: bool) -> bool {
        if self.overdue.is_ready() {
            return true;
        }
        let Rounds {
            keeper, checker, ..
        } = &self.rounds;
        let is_failing = keeper.as_ref().is_some_and(Maintainer::is_failing);
        let interval = match is_failing || checker.has_problems() {
            true => REINSPECTION_INTERVAL,
            false => INSPECTION_INTERVAL,
        };
        if !self.rounds.is_due(PeriodicJob::Checks, interval) {
            return false;
        }
        let at = *self.inspect_at.get_or_insert_with(|| server.inspection());
        Instant::now()
            >= if has_room {
                at
            } else {
                at + INSPECTION_OVERDUE
            }
    }

    /// Does what is due until it is dropped.
    pub async fn run(&mut self, relay: &StoreRelay, working: &Working) {
        self.overdue.plan(relay, self.created_at).await;
        if self.overdue.is_due() {
            // A comparison may resolve the alert of another relay.
            self.rounds.alerts.prepare(relay).await;
        }
        let comparisons = self.overdue.run(relay, &working.is_comparing);
        let rounds = async {
            let woke_at = Instant::now();
            loop {
                working.is_in_round.store(true, Ordering::Relaxed);
                let inspects = self.inspect_at.is_some_and(|at| at <= Instant::now());
                let awake_for = woke_at.elapsed();
                for job in PeriodicJob::ALL {
                    if is_due(&self.rounds, job, inspects, awake_for) {
                        self.rounds.run(job, relay).await.ok();
                        if job == PeriodicJob::Checks {
                            self.inspect_at = None;
                        }
                    }
                }
                working.is_in_round.store(false, Ordering::Relaxed);
                sleep(limits::TICK).await;
            }
        };
        tokio::join!(biased; comparisons, rounds);
    }
}

fn is_due(rounds: &Rounds, job: PeriodicJob, inspects: bool, awake_for: Duration) -> bool {
    let is_after = |interval| rounds.is_due(job, interval);
    // Maintenance costs as much as a whole wake, so a short one leaves it to an inspection.
    let is_long = inspects || awake_for >= limits::TICK;
    match job {
        PeriodicJob::Maintenance => {
            let interval = rounds.keeper.as_ref().map(Maintainer::interval);
            is_long && interval.is_some_and(is_after)
        }
        PeriodicJob::Consumers | PeriodicJob::Checks => {
            let has_lasted = awake_for >= checks::INTERVAL || rounds.checker.has_problems();
            inspects || (has_lasted && is_after(checks::INTERVAL))
        }
        PeriodicJob::BacklogGauges => inspects || (is_long && is_after(limits::SURVEY_INTERVAL)),
        // They have loops of their own.
        PeriodicJob::Timers | PeriodicJob::Reconciliation => false,
        PeriodicJob::History | PeriodicJob::WakeUps => false,
    }
}

/// What keeps a wake from ending.
pub(super) struct Working {
    /// Maintenance or checks are in progress, or have yet to begin.
    pub is_in_round: AtomicBool,
    /// The store then keeps its slot, because an interrupted comparison starts over.
    pub is_comparing: AtomicBool,
}

impl Working {
    pub fn new() -> Self {
        Self {
            is_in_round: AtomicBool::new(true),
            is_comparing: AtomicBool::new(false),
        }
    }
}
