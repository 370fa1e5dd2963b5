//! Resolves the alerts that another relay has fired, or this one before a restart.
//!
//! An alert that still applies is fired again, and so becomes this relay's own. A job resolves the
//! others like its own. A lead cannot: it starts without any trouble, before it has tried its
//! broker. Its alerts resolve only when the store shows that they are over.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{AlertKind, DestinationStatus, LeadState, OpenAlert, Reading, Tally};
use tokio::time::Instant;

use super::{STORED_AFTER, age, backlog_end, events_end, is_held};
use crate::alerts::{Alerts, Identity, StoreName, word};
use crate::leadership::lead::{LEADER_ALERTS, REPLACED_LOG};
use crate::leadership::membership::SETTINGS;
use crate::leadership::scope::Scope;
use crate::leadership::store_relay::StoreRelay;
use crate::leadership::undeclared::UNDECLARED;
use crate::runtime::timeout::bounded_by;
use crate::{limits, logger};

/// The open alerts in the store that this relay does not know as its own.
pub(super) struct Takeover {
    foreign: Option<Vec<(Identity, OpenAlert)>>,
    /// Since when this relay has been responsible for each that the store must decide.
    adopted_at: HashMap<Identity, Instant>,
    began: Instant,
}

/// What decides whether an alert is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Judge {
    AnotherRelay,
    PeriodicJob,
    Store,
    /// Nothing checks it any more.
    Nobody,
}

impl Takeover {
    pub fn new() -> Self {
        Self {
            foreign: None,
            adopted_at: HashMap::new(),
            began: Instant::now(),
        }
    }

    pub fn has_read(&self) -> bool {
        self.foreign.is_some()
    }

    pub fn has_any(&self) -> bool {
        self.foreign.as_ref().is_some_and(|all| !all.is_empty())
    }

    /// Returns whether a relay that has just started may soon lead what it has found alerts for.
    pub fn is_urgent(&self) -> bool {
        self.has_any() && self.began.elapsed() < limits::SURVEY_INTERVAL
    }

    /// Reads the open alerts. After a failure, it takes none over until the next call.
    pub async fn read(&mut self, relay: &StoreRelay, alerts: &Alerts) {
        let admin = relay.store.admin_port();
        let Some(store) = admin.as_deref().and_then(|admin| admin.open_alerts()) else {
            return;
        };
        let read = bounded_by(limits::STORE_CALL_MAX, "read alerts", store.read_alerts()).await;
        if let Err(error) = &read {
            tracing::debug!(target: logger::SURVEY, %error, "failed to read the open alerts");
        }
        let foreign = |open: OpenAlert| {
            let id = Identity {
                kind: open.kind,
                subject: open.subject.clone(),
                cause: open.origin.cause.as_deref().map(Arc::from),
            };
            (!alerts.knows(&id)).then_some((id, open))
        };
        self.foreign = (read.ok()).map(|all| all.into_iter().filter_map(foreign).collect());
        if !self.has_any() {
            self.adopted_at.clear();
            alerts.inherit(Vec::new());
        }
    }

    /// Passes the alerts that a job decides to that job, and notes those that the store decides.
    pub fn adopt(&mut self, view: &View<'_>) {
        let (mut for_jobs, mut adopted_at) = (Vec::new(), HashMap::new());
        for (id, open) in self.foreign.iter().flatten() {
            match view.judge(id, open) {
                Judge::PeriodicJob => for_jobs.push((id.clone(), store_name(open))),
                Judge::Store => {
                    // A wake or a single run reads the alerts only after it has begun to deliver.
                    let first = if view.is_daemon {
                        Instant::now()
                    } else {
                        self.began
                    };
                    let at = self.adopted_at.get(id).copied().unwrap_or(first);
                    adopted_at.insert(id.clone(), at);
                }
                Judge::AnotherRelay | Judge::Nobody => {}
            }
        }
        self.adopted_at = adopted_at;
        view.alerts.inherit(for_jobs);
    }

    /// Resolves the alerts that are over, except those that a job decides.
    pub fn resolve(&mut self, view: &View<'_>) {
        let Some(foreign) = &mut self.foreign else {
            return;
        };
        foreign.retain(|(id, open)| {
            let is_over = match self.adopted_at.get(id) {
                Some(at) => view.is_over(id, open, at.elapsed()),
                None => view.judge(id, open) == Judge::Nobody,
            };
            if is_over && !view.alerts.knows(id) {
                (view.alerts).resolve_inherited(id.clone(), store_name(open), text(id, open));
            }
            !is_over
        });
    }
}

fn store_name(open: &OpenAlert) -> StoreName {
    open.origin.store.as_deref().map(Arc::from)
}

fn is_brokers_loss(id: &Identity) -> bool {
    id.kind == AlertKind::Losses && id.cause() == "broker"
}

fn text(id: &Identity, open: &OpenAlert) -> String {
    if let Some(name) = id.subject.as_ref().filter(|_| is_brokers_loss(id)) {
        return format!(
            "destination {name:?}: relay {:?} ended before it saw the repair of the broker's loss. \
             Hint: run the `outbox reconcile` command of its alert",
            open.relay
        );
    }
    let cause = id.cause.as_ref().map(|cause| format!(" ({cause})"));
    let subject = id.subject.as_ref().map(|name| format!(" for {name:?}"));
    format!(
        "the alert {}{}{}, which relay {:?} fired, no longer applies",
        word(id.kind),
        cause.unwrap_or_default(),
        subject.unwrap_or_default(),
        open.relay
    )
}

/// What this relay and the store know at one moment.
pub(super) struct View<'a> {
    relay: &'a StoreRelay,
    reading: &'a Reading,
    alerts: Alerts,
    /// The state of each lead, and how many messages it has sent.
    led: BTreeMap<String, (LeadState, u64)>,
    /// A wake or a single run often judges an alert after the lead that has sent a message.
    delivered_at: BTreeMap<String, Instant>,
    /// This relay runs the jobs that only one relay needs to run.
    is_coordinator: bool,
    is_daemon: bool,
}

impl<'a> View<'a> {
    pub fn new(
        relay: &'a StoreRelay,
        reading: &'a Reading,
        scope: &Scope,
        is_daemon: bool,
    ) -> Self {
        Self {
            relay,
            reading,
            alerts: scope.alerts.clone(),
            led: scope.health.led(),
            delivered_at: scope.health.delivered_at(),
            is_coordinator: !is_daemon || scope.health.is_coordinator(),
            is_daemon,
        }
    }

    /// Returns whether this relay leads the destination. A wake or a single run may have just ended
    /// its lead.
    pub fn serves(&self, name: &str) -> bool {
        self.destination(name).is_some_and(|(d, _)| match &d.owner {
            _ if d.paused => false,
            Some(owner) => *owner == self.relay.options.instance,
            None => !self.is_daemon && self.relay.brokers.current().contains_key(name),
        })
    }

    fn destination(&self, name: &str) -> Option<(&DestinationStatus, &Tally)> {
        self.reading.destinations().find(|(d, _)| d.name == name)
    }

    fn judge(&self, id: &Identity, open: &OpenAlert) -> Judge {
        let options = &self.relay.options;
        let mut alive = self.reading.relays.iter().filter(|relay| relay.alive);
        let is_orphan = open.relay == options.instance || alive.all(|r| r.instance != open.relay);
        // A single run ignores some settings, so it cannot tell that a job was removed.
        let job = |is_configured: bool| match is_configured {
            true => Judge::PeriodicJob,
            false if self.is_daemon => Judge::Nobody,
            false => Judge::AnotherRelay,
        };
        let if_orphan = |judge| match is_orphan && self.is_coordinator {
            true => judge,
            false => Judge::AnotherRelay,
        };
        if !is_orphan && !self.is_daemon {
            return Judge::AnotherRelay;
        }
        // The subjects of checks and stores have a colon, and no destination's name has.
        let name = (id.subject.as_deref()).filter(|name| !name.contains(':'));
        if let Some(name) = name.filter(|_| LEADER_ALERTS.contains(&id.kind)) {
            return match self.destination(name) {
                _ if id.cause() == SETTINGS => if_orphan(Judge::Nobody),
                None if id.cause() == UNDECLARED
                    && self.relay.brokers.current().contains_key(name) =>
                {
                    Judge::AnotherRelay
                }
                None => if_orphan(Judge::Nobody),
                Some(_) if id.cause() == UNDECLARED => if_orphan(Judge::Nobody),
                Some((d, _)) if d.paused && id.kind != AlertKind::Losses => {
                    if_orphan(Judge::Nobody)
                }
                Some(_) if !self.serves(name) => Judge::AnotherRelay,
                Some(_) if id.cause().starts_with("reconciliation") => {
                    job(self.relay.reconciling().any(|of| of.destination == name))
                }
                // Only the relay that got the broker's report knows the window.
                Some(_) if is_brokers_loss(id) && !is_orphan => Judge::AnotherRelay,
                Some(_) => Judge::Store,
            };
        }
        match id.kind {
            _ if !self.is_coordinator => Judge::AnotherRelay,
            _ if id.check().is_some() => Judge::PeriodicJob,
            AlertKind::Unapplied => Judge::PeriodicJob,
            AlertKind::Undecided => job(options.prepared.is_some()),
            AlertKind::Stopped | AlertKind::DefaultPartition if id.subject.is_none() => {
                if_orphan(job(options.maintenance.is_some()))
            }
            AlertKind::Dead | AlertKind::Unrouted | AlertKind::UnexpectedDuplicate => {
                if_orphan(Judge::Store)
            }
            // The store was unavailable, and has just been read.
            _ => if_orphan(Judge::Nobody),
        }
    }

    /// Returns whether an alert that the store decides is over. This relay has not fired it in the
    /// time `adopted_for`.
    fn is_over(&self, id: &Identity, open: &OpenAlert, adopted_for: Duration) -> bool {
        let options = &self.relay.options;
        let name = id.subject.as_deref().unwrap_or_default();
        let open_for = outbox_core::age(open.at, options.clock.now());
        let are_events_over = || {
            // Its relay has ended, so the store has all that it will get.
            let quiet_for = open_for.max(STORED_AFTER);
            events_end(id, quiet_for, &self.reading.tallies, Some(self.reading)).is_some()
        };
        let Some((status, tally)) = self.destination(name) else {
            return are_events_over();
        };
        let (state, sent) = self
            .led
            .get(name)
            .map(|(state, sent)| (state, *sent))
            .unzip();
        let has_opened = match state {
            Some(state) => !matches!(state, LeadState::Opening | LeadState::Stopped { .. }),
            None => !self.is_daemon,
        };
        let ended_at = self.delivered_at.get(name);
        let delivers = tally.pending + tally.retrying == 0
            || sent > Some(0)
            || (!self.is_daemon && ended_at.is_some_and(|at| at.elapsed() < open_for))
            || (tally.retrying == 0 && age(tally) < adopted_for);
        match id.kind {
            AlertKind::Outage if is_held(id) => {
                delivers && (tally.retrying == 0 || adopted_for >= limits::HELD_FOUND_WITHIN)
            }
            AlertKind::Outage => delivers,
            AlertKind::Lag => backlog_end(id, tally, options.alerts.lag_after).is_some(),
            AlertKind::StuckGap => status.gaps == 0 || adopted_for / 2 >= options.alerts.gap_after,
            AlertKind::Stopped => has_opened,
            AlertKind::Losses if id.cause() == REPLACED_LOG => has_opened,
            _ => are_events_over(),
        }
    }
}
