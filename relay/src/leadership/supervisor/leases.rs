//! What a heartbeat changes: which leads begin, continue and end.

use std::collections::{BTreeSet, HashMap};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use outbox_core::{AlertKind, Board, Broker, Lease, LeaseRow};
use tokio::sync::watch;
use tokio::task::{Id, JoinError};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use super::Supervisor;
use crate::alerts::Identity;
use crate::delivery::context::lease::Deadline;
use crate::delivery::context::{Context, Progress};
use crate::leadership::balance::{View, balance};
use crate::leadership::heartbeat::Cadence;
use crate::leadership::lead::{Claims, LEADER_ALERTS, LeadEnd, Leader};
use crate::leadership::membership::SETTINGS;
use crate::leadership::undeclared::UNDECLARED;
use crate::monitoring::telemetry::Meters;
use crate::runtime::timeout::bounded_by;
use crate::{limits, logger};

const PAUSED: &str = "is paused";

/// A destination this relay leads, or is about to.
pub(super) struct Led {
    deadline: Deadline,
    pub stop: CancellationToken,
    abandon: CancellationToken,
    control: watch::Sender<i64>,
    epoch: Arc<AtomicI64>,
    progress: Arc<Progress>,
    /// The lead's context, with its newest broker.
    context: watch::Sender<Arc<Context>>,
}

impl Supervisor<'_> {
    /// Extends the leases that still are ours, and ends the leads of those that are not.
    pub(super) fn renew(&mut self, sent: Duration, board: &Board) {
        let options = &self.relay.options;
        let rows: HashMap<_, _> = board.leases.iter().map(|l| (&l.destination, l)).collect();
        for (name, led) in &self.led {
            match rows.get(name) {
                Some(row) if led.still_ours(row, &options.instance) => {
                    led.deadline.extend(sent, options.lease_ttl);
                    // A failover or a restore can set the version back.
                    let version = row.control_version;
                    (led.control).send_if_modified(|known| mem::replace(known, version) != version);
                }
                _ => {
                    // A lead that was ending has just released its lease.
                    if !led.stop.is_cancelled() {
                        tracing::warn!(
                            target: logger::SUPERVISOR_LEASES,
                            destination = %name,
                            "the lease has expired, or another relay now leads the destination"
                        );
                    }
                    led.stop.cancel();
                    led.abandon.cancel();
                }
            }
        }
    }

    /// Ends the alerts of destinations that this relay no longer leads. It resolves those that no
    /// other relay will.
    pub(super) fn end_former_alerts(&mut self, board: &Board, now: Duration) {
        let rows: HashMap<_, _> = board.leases.iter().map(|l| (&l.destination, l)).collect();
        let mut reasons = HashMap::new();
        for name in (self.served.iter()).filter(|name| !self.led.contains_key(*name)) {
            let reason = match rows.get(name) {
                None => Some("was removed"),
                Some(row) if row.paused => Some(PAUSED),
                Some(row) if self.observer.runs_elsewhere(row, now) => None,
                Some(_) if self.can_lead(name) => continue,
                Some(_) if self.brokers.contains_key(name) => None,
                Some(_) => Some("is no longer in this relay's configuration"),
            };
            reasons.insert(name, reason);
            self.scope.health.clear(name);
            self.scope.histories.lock().remove(name);
        }
        let reason = |id: &Identity| {
            let is_of_lead =
                LEADER_ALERTS.contains(&id.kind) && ![UNDECLARED, SETTINGS].contains(&id.cause());
            let name = id.subject.as_ref().filter(|_| is_of_lead)?;
            reasons.get(name).copied()
        };
        self.scope.alerts.resolve_where(|id| {
            // A pause brings no message back. The next lead resolves that alert.
            let reason = reason(id)?.filter(|r| (id.kind, *r) != (AlertKind::Losses, PAUSED))?;
            Some(format!("destination {:?} {reason}", id.subject.as_ref()?))
        });
        self.scope.alerts.leave_where(|id| reason(id).is_some());
    }

    pub(super) fn rebalance(&mut self, sent: Duration, board: &Board, now: Duration) {
        self.resting.retain(|_, until| *until > now);
        let ending = |led: &Led| led.stop.is_cancelled();
        let names = |which: bool| -> BTreeSet<String> {
            let chosen = self.led.iter().filter(|(_, led)| ending(led) == which);
            chosen.map(|(name, _)| name.clone()).collect()
        };
        let (led, leaving) = (names(false), names(true));
        for (name, _) in self
            .scope
            .health
            .led()
            .iter()
            .filter(|(_, (_, sent))| *sent > 0)
        {
            if led.contains(name) && self.scope.health.outage_of(name).is_none() {
                self.fitness.clear(name);
            }
        }
        let serves = |name: &str| {
            let has_to_yield = self.fitness.is_in_doubt(name)
                && self.scope.health.has_peers()
                && self.observer.free_for(name, now) < self.others_turn();
            self.can_lead(name) && !self.resting.contains_key(name) && !has_to_yield
        };
        // Relays for many stores divide the stores, and not the destinations of each.
        let all = (self.scope.is_one_of_many).then(|| self.brokers.keys().cloned().collect());
        let view = View {
            me: &self.relay.options.instance,
            live: self.observer.live(),
            bystanders: &self.bystanders,
            leases: &board.leases,
            serves: &serves,
            led: &led,
            leaving: &leaving,
            unwanted: all.as_ref().unwrap_or(self.observer.unwanted()),
        };
        let plan = balance(&view);
        self.get_ready(&view, now);
        for name in plan.release {
            if let Some(led) = self.led.get(&name) {
                tracing::info!(
                    target: logger::SUPERVISOR_LEASES,
                    destination = %name,
                    "handing the destination over to another relay"
                );
                led.stop.cancel();
            }
        }
        let claims = Claims::begin();
        for seen in plan.take {
            self.take(seen, sent, claims.clone());
        }
        self.release_leases(plan.orphaned);
    }

    /// Sends quick heartbeats while a relay is leaving whose leases this one will claim.
    fn get_ready(&self, view: &View<'_>, now: Duration) {
        let leaving = (self.observer).leaving(now, self.relay.options.beat_interval() * 3);
        let live = view.live - &leaving;
        let inherits = !leaving.is_empty()
            && !leaving.contains(view.me)
            && !balance(&View {
                live: &live,
                ..*view
            })
            .take
            .is_empty();
        let cadence = if inherits {
            Cadence::Quick
        } else {
            Cadence::Regular
        };
        self.cadence.send_if_modified(|known| {
            *known != Cadence::Leaving && std::mem::replace(known, cadence) != cadence
        });
    }

    /// Returns a time in which the other relays see a free lease, and take it as unwanted.
    fn others_turn(&self) -> Duration {
        let options = &self.relay.options;
        options.lease_ttl / limits::UNWANTED_DIVISOR + options.beat_interval() * 3
    }

    /// Releases leases in the background. The next heartbeat shows those that are left.
    fn release_leases(&mut self, leases: Vec<Lease>) {
        let is_busy = self.releasing.as_ref().is_some_and(|t| !t.is_finished());
        if is_busy || leases.is_empty() {
            return;
        }
        let (store, limit) = (self.relay.store.clone(), self.relay.options.lease_ttl);
        let release = async move {
            for lease in leases {
                if let Err(error) = bounded_by(limit, "release", store.release(&lease)).await {
                    let destination = lease.destination;
                    return tracing::warn!(
                        target: logger::SUPERVISOR_LEASES,
                        destination,
                        %error,
                        "failed to release a lease"
                    );
                }
            }
        };
        self.releasing = Some(AbortOnDropHandle::new(tokio::spawn(release)));
    }

    fn take(&mut self, seen: LeaseRow, sent: Duration, claims: Claims) {
        let options = &self.relay.options;
        let name = seen.destination.clone();
        let Some(broker) = self.brokers.get(&name) else {
            return;
        };
        let (control, control_seen) = watch::channel(seen.control_version);
        let stop = self.stop.child_token();
        let context = Arc::new(Context {
            name: name.as_str().into(),
            broker: broker.clone(),
            clock: options.clock.clone(),
            options: options.clone(),
            deadline: Deadline::new(options.clock.clone(), sent, options.lease_ttl),
            stop: stop.child_token(),
            abandon: self.abandon.child_token(),
            control: control_seen,
            wake_ups: self.relay.bell.signal(),
            budget: self.scope.budget.clone(),
            commons: self.commons.clone(),
            meters: Meters::new(&name, &self.scope.gauges),
            health: self.scope.health.clone(),
            alerts: self.scope.alerts.clone(),
            losses: self.scope.losses.of(
                &name,
                &self.scope.alerts,
                self.relay.store.admin_port(),
                self.scope.is_one_of_many,
            ),
            progress: self
                .scope
                .histories
                .lock()
                .remove(&name)
                .unwrap_or_default(),
            activity: self.activities.entry(name.clone()).or_default().clone(),
            is_one_of_many: self.scope.is_one_of_many,
            began: Instant::now(),
        });
        context.progress.history().is_lag_surveyed = self.relay.store.admin_port().is_some();
        let led = Led {
            deadline: context.deadline.clone(),
            stop,
            abandon: context.abandon.clone(),
            control,
            epoch: Arc::default(),
            progress: context.progress.clone(),
            context: watch::Sender::new(context.clone()),
        };
        self.scope.health.counts(&name, context.meters.sent.total());
        let leader = Leader {
            relay: self.relay.clone(),
            context,
            newest: led.context.subscribe(),
            epoch: led.epoch.clone(),
        };
        let span = tracing::info_span!(
            target: logger::SUPERVISOR_LEASES,
            "lead", destination = %name
        );
        let task = self.leads.spawn(leader.lead(seen, claims).instrument(span));
        self.names.insert(task.id(), name.clone());
        self.led.insert(name, led);
    }

    pub(super) fn ended(&mut self, ended: Result<(Id, LeadEnd), JoinError>) {
        let (id, end) = match ended {
            Ok(ended) => ended,
            Err(error) => {
                if error.is_panic() {
                    tracing::error!(
                        target: logger::SUPERVISOR_LEASES,
                        %error,
                        "a destination's loop panicked; restarting it"
                    );
                }
                (error.id(), LeadEnd::Lost)
            }
        };
        let Some(name) = self.names.remove(&id) else {
            return;
        };
        let (led, options) = (self.led.remove(&name), &self.relay.options);
        // Its outage continues if the lease comes back.
        let kept = led.and_then(|led| match end {
            _ if end == LeadEnd::Stalled || self.scope.is_one_of_many => Some(led.progress),
            // Another relay may have led meanwhile, so the rest may be outdated.
            LeadEnd::Lost => led.progress.broker_outage(),
            _ => None,
        });
        if let Some(progress) = kept {
            (self.scope.histories.lock()).insert(name.clone(), progress);
        }
        let rest = match end {
            LeadEnd::HandedOver => return,
            LeadEnd::Lost => limits::LOST_RETRY.min(options.lease_ttl),
            LeadEnd::Stalled => {
                self.fitness.gave_up(&name);
                self.others_turn()
            }
            LeadEnd::NeedsOperator => limits::STOPPED_RETRY,
        };
        let until = self.relay.options.clock.boot() + rest;
        self.resting.insert(name, until);
    }
}

impl Led {
    /// Ends the current session after its in-flight batch. The next session uses `broker`.
    pub fn switch_to(&self, broker: Arc<dyn Broker>) {
        let stop = self.stop.child_token();
        let next = Context {
            broker,
            stop,
            began: Instant::now(),
            ..Context::clone(&self.context.borrow())
        };
        self.context.send_replace(Arc::new(next)).stop.cancel();
    }

    /// A board that was read before this relay's claim shows the previous epoch. The lease is not
    /// lost then.
    fn still_ours(&self, row: &LeaseRow, instance: &str) -> bool {
        let epoch = self.epoch.load(Ordering::Acquire);
        epoch == 0
            || row.epoch < epoch
            || (row.epoch == epoch && row.owner.as_deref() == Some(instance))
    }
}
