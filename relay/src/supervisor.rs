//! The supervisor: beats, and decides which destinations this relay leads.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use outbox_core::{AlertKind, Board, Broker, Class, Lease, LeaseRow, StoreError};
use tokio::sync::{mpsc, watch};
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use crate::balance::{View, balance};
use crate::beat::{Beaten, beat};
use crate::board::Observer;
use crate::broker_set::Brokers;
use crate::commons::Commons;
use crate::lead::{Claims, Context, LeadEnd, Leader, Progress, TOLD_BY_LEADS, bounded_by};
use crate::lease::Deadline;
use crate::limits;
use crate::scope::{Scope, routine};
use crate::situation::{Activity, Phase, Situation};
use crate::store_relay::StoreRelay;
use crate::telemetry::{self, Meters};
use crate::undeclared::Undeclared;

/// How often a supervisor that can end by itself asks whether it should.
const ASK_INTERVAL: Duration = Duration::from_millis(20);

/// Returns whether the supervisor is to end.
pub(crate) type IsOver<'a> = &'a mut (dyn FnMut(&Situation) -> bool + Send);

/// How a supervisor has ended.
pub(crate) struct Supervised {
    /// With the phase that it had when it began to end.
    pub situation: Situation,
    /// Why the heartbeats failed, if that ended it.
    pub error: Option<StoreError>,
}

/// A destination this relay leads, or is about to.
struct Led {
    deadline: Deadline,
    stop: CancellationToken,
    abandon: CancellationToken,
    control: watch::Sender<i64>,
    epoch: Arc<AtomicI64>,
    progress: Arc<Progress>,
    /// The lead's context, with its newest broker.
    context: watch::Sender<Arc<Context>>,
}

pub(crate) struct Supervisor<'a> {
    relay: &'a StoreRelay,
    scope: &'a Scope,
    commons: Arc<Commons>,
    observer: Observer,
    brokers: Brokers,
    /// Every destination that has had a broker here, including removed ones.
    served: BTreeSet<String>,
    led: BTreeMap<String, Led>,
    leads: JoinSet<LeadEnd>,
    names: HashMap<Id, String>,
    /// Destinations left alone until a time of the boot clock.
    resting: BTreeMap<String, Duration>,
    /// The destinations that are not paused and have a broker; `None` before the first heartbeat.
    wanted: Option<Vec<String>>,
    activities: BTreeMap<String, Arc<Activity>>,
    /// Until then, a lease that this relay lacks may belong to a dead relay.
    takeover_until: Instant,
    undeclared: Undeclared,
    /// Gives back orphaned leases.
    releasing: Option<AbortOnDropHandle<()>>,
    beaten_at: Instant,
    stop: CancellationToken,
    abandon: CancellationToken,
}

impl<'a> Supervisor<'a> {
    pub fn new(relay: &'a StoreRelay, scope: &'a Scope, shutdown: &CancellationToken) -> Self {
        let polling = scope.budget.polling.clone();
        Self {
            relay,
            scope,
            commons: Arc::new(Commons::new(&relay.options, relay.poll_dormant, polling)),
            observer: Observer::default(),
            brokers: Brokers::new(),
            served: BTreeSet::new(),
            led: BTreeMap::new(),
            leads: JoinSet::new(),
            names: HashMap::new(),
            resting: BTreeMap::new(),
            wanted: None,
            activities: BTreeMap::new(),
            takeover_until: Instant::now(),
            undeclared: Undeclared::default(),
            releasing: None,
            beaten_at: Instant::now(),
            stop: shutdown.child_token(),
            abandon: CancellationToken::new(),
        }
    }

    /// Runs until `shutdown`. With `is_over` it also ends when that says so, or when the store is
    /// unavailable. Calls in progress then finish, however long they take.
    pub async fn supervise(
        &mut self,
        shutdown: &CancellationToken,
        mut is_over: Option<IsOver<'_>>,
    ) -> Supervised {
        let (beats_out, mut beats) = mpsc::channel(1);
        let beater = beat(
            self.relay.store.clone(),
            self.relay.options.clone(),
            self.relay.clock.clone(),
            self.scope.health.clone(),
            self.scope.alerts.clone(),
            beats_out,
        );
        let beater = AbortOnDropHandle::new(tokio::spawn(beater));
        let mut brokers = self.relay.brokers.changes();
        self.use_brokers(brokers.borrow_and_update().clone());
        let (mut phase, mut error) = (Phase::Starting, None);
        loop {
            self.scope.health.turned(self.relay.options.clock.boot());
            if let Some(is_over) = is_over.as_mut().filter(|_| !self.stop.is_cancelled()) {
                let situation = self.situation();
                phase = situation.phase;
                if error.is_some() || is_over(&situation) {
                    self.stop.cancel();
                }
            }
            if self.stop.is_cancelled() && self.leads.is_empty() {
                break;
            }
            // Cancel-safe: both receivers lose nothing, and the token stays cancelled.
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                Ok(()) = brokers.changed() => {
                    let brokers = brokers.borrow_and_update().clone();
                    self.use_brokers(brokers);
                }
                Some(beaten) = beats.recv() => match beaten.board {
                    Err(failed) if is_over.is_some() && self.is_lost(&failed) => error = Some(failed),
                    _ => self.beaten(beaten),
                },
                Some(ended) = self.leads.join_next_with_id() => self.ended(ended),
                () = tokio::time::sleep(ASK_INTERVAL), if is_over.is_some() => {}
            }
        }
        self.shut_down(&mut beats).await;
        drop(beater);
        self.leave().await;
        let situation = Situation {
            phase,
            ..self.situation()
        };
        Supervised { situation, error }
    }

    /// Returns whether no lease can be held after a heartbeat has failed with `error`.
    fn is_lost(&self, error: &StoreError) -> bool {
        self.wanted.is_none()
            || error.class() == Class::Permanent
            || self.beaten_at.elapsed() >= self.relay.options.lease_ttl
    }

    fn situation(&self) -> Situation {
        let Some(wanted) = &self.wanted else {
            return Situation::default();
        };
        Situation::of(wanted.iter().map(|name| {
            let mut reached = self
                .activities
                .get(name)
                .map(|a| a.get())
                .unwrap_or_default();
            if !self.led.contains_key(name) && reached.stopped.is_none() {
                reached.phase = match Instant::now() < self.takeover_until {
                    true => Phase::Starting,
                    false => Phase::Idle,
                };
            }
            (name.clone(), reached)
        }))
    }

    /// Passes replaced brokers to their leads, and stops the leads of removed destinations.
    fn use_brokers(&mut self, brokers: Brokers) {
        for (name, old) in &self.brokers {
            let new = brokers.get(name);
            if new.is_some_and(|new| Arc::ptr_eq(new, old)) {
                continue;
            }
            // The new broker may work where the old one did not.
            self.resting.remove(name);
            match (self.led.get(name), new) {
                (Some(led), Some(new)) => led.switch_to(new.clone()),
                (Some(led), None) => led.stop.cancel(),
                (None, _) => {}
            }
        }
        telemetry::register(brokers.keys(), &self.scope.gauges);
        self.served.extend(brokers.keys().cloned());
        self.brokers = brokers;
    }

    /// Beats no more, and says so.
    async fn leave(&self) {
        let options = &self.relay.options;
        let leave = self.relay.store.leave(&options.instance);
        if let Err(error) = bounded_by(options.beat_interval(), "leave", leave).await {
            tracing::warn!(
                %error,
                "failed to deregister this relay; other relays take over when its heartbeat expires"
            );
        }
    }

    /// Waits for the leads, which have seen the token too, and keeps their leases alive meanwhile.
    async fn shut_down(&mut self, beats: &mut mpsc::Receiver<Beaten>) {
        let grace = self.relay.options.shutdown_grace;
        let end = Instant::now() + grace;
        let reserve = end - grace / limits::SETTLE_RESERVE_DIVISOR;
        routine!(
            self.scope.is_one_of_many,
            leads = self.led.len(),
            "stopping: finishing in-flight messages"
        );
        while !self.leads.is_empty() {
            let abandoned = self.abandon.is_cancelled();
            // Cancel-safe for the same reasons as above; the others are timers.
            tokio::select! {
                biased;
                Some(beaten) = beats.recv() => self.beaten(beaten),
                Some(ended) = self.leads.join_next_with_id() => self.ended(ended),
                () = tokio::time::sleep_until(reserve), if !abandoned => self.abandon.cancel(),
                () = tokio::time::sleep_until(end) => {
                    tracing::warn!(
                        leads = self.led.len(),
                        "abandoned the remaining in-flight messages"
                    );
                    self.leads.shutdown().await;
                }
            }
        }
    }

    fn beaten(&mut self, beaten: Beaten) {
        match beaten.board {
            Ok(board) => {
                metrics::counter!(telemetry::BEATS).increment(1);
                self.beaten_at = Instant::now();
                self.scope.health.beat(self.relay.options.clock.boot());
                self.scope.alerts.resolve(AlertKind::Outage, None, || {
                    "the store is available again".into()
                });
                self.saw(beaten.sent, &board);
            }
            Err(error) => self.missed(&error),
        }
    }

    fn missed(&self, error: &StoreError) {
        metrics::counter!(telemetry::BEAT_FAILURES).increment(1);
        tracing::warn!(%error, "failed to write a heartbeat");
        // For one of many stores, the visits decide whether the store or its server has failed.
        let lasts = self.beaten_at.elapsed() >= self.relay.options.alerts.outage_after;
        if lasts && !self.scope.is_one_of_many {
            self.scope.alerts.fire(AlertKind::Outage, None, || {
                format!(
                    "the store is unavailable: failed to {error}. No messages are sent until it \
                     recovers"
                )
            });
        }
    }

    fn saw(&mut self, sent: Duration, board: &Board) {
        let options = &self.relay.options;
        let now = options.clock.boot();
        self.observer
            .see(board, &options.instance, now, options.lease_ttl);
        let live = self.observer.live();
        if !self.scope.is_one_of_many {
            metrics::gauge!(telemetry::RELAYS).set(live.len() as f64);
            self.scope
                .health
                .speak(live.first() == Some(&options.instance));
            self.scope.health.set_peers(live.len() > 1);
        }
        let leases = board.leases.iter().filter(|lease| !lease.paused);
        let names = leases.map(|lease| lease.destination.clone());
        let wanted = names.filter(|name| self.brokers.contains_key(name));
        if self.wanted.replace(wanted.collect()).is_none() {
            self.takeover_until = Instant::now() + options.lease_ttl + options.beat_interval() * 2;
        }
        let times = (now, options.lease_ttl);
        (self.undeclared).see((&self.brokers, board), times, &self.scope.alerts);
        self.renew(sent, board);
        self.fall_silent(board, now);
        if !self.stop.is_cancelled() {
            self.rebalance(sent, board, now);
        }
    }

    /// Extends the leases that still are ours, and ends the leads of those that are not.
    fn renew(&mut self, sent: Duration, board: &Board) {
        let options = &self.relay.options;
        let rows: HashMap<_, _> = board.leases.iter().map(|l| (&l.destination, l)).collect();
        for (name, led) in &self.led {
            match rows.get(name) {
                Some(row) if led.still_ours(row, &options.instance) => {
                    led.deadline.extend(sent, options.lease_ttl);
                    led.control.send_if_modified(|known| {
                        let newer = row.control_version > *known;
                        *known = row.control_version.max(*known);
                        newer
                    });
                }
                _ => {
                    // One that was leaving has just given its lease back.
                    if !led.stop.is_cancelled() {
                        tracing::warn!(
                            destination = %name,
                            "another relay now leads the destination"
                        );
                    }
                    led.stop.cancel();
                    led.abandon.cancel();
                }
            }
        }
    }

    /// Tells no more of destinations that are not this relay's any more: whoever leads one tells how it does.
    fn fall_silent(&mut self, board: &Board, now: Duration) {
        let ours = |lease: &&LeaseRow| !lease.paused && !self.observer.runs_elsewhere(lease, now);
        let ours = board.leases.iter().filter(ours);
        let ours: BTreeSet<&String> = ours.map(|lease| &lease.destination).collect();
        for name in &self.served {
            let is_ours = ours.contains(name) && self.brokers.contains_key(name);
            if !is_ours && !self.led.contains_key(name) {
                for kind in TOLD_BY_LEADS {
                    if kind != AlertKind::Stopped || !self.undeclared.contains(name) {
                        self.scope.alerts.leave(kind, Some(name));
                    }
                }
                self.scope.health.clear(name);
                self.scope.histories.lock().remove(name);
            }
        }
    }

    fn rebalance(&mut self, sent: Duration, board: &Board, now: Duration) {
        self.resting.retain(|_, until| *until > now);
        let ending = |led: &Led| led.stop.is_cancelled();
        let names = |which: bool| -> BTreeSet<String> {
            let chosen = self.led.iter().filter(|(_, led)| ending(led) == which);
            chosen.map(|(name, _)| name.clone()).collect()
        };
        let (led, leaving) = (names(false), names(true));
        let serves =
            |name: &str| self.brokers.contains_key(name) && !self.resting.contains_key(name);
        // Relays for many stores divide the stores, and not the destinations of each.
        let all = (self.scope.is_one_of_many).then(|| self.brokers.keys().cloned().collect());
        let plan = balance(&View {
            me: &self.relay.options.instance,
            live: self.observer.live(),
            leases: &board.leases,
            serves: &serves,
            led: &led,
            leaving: &leaving,
            unwanted: all.as_ref().unwrap_or(self.observer.unwanted()),
        });
        for name in plan.release {
            if let Some(led) = self.led.get(&name) {
                tracing::info!(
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
        self.give_back(plan.orphaned);
    }

    /// Releases leases in the background. The next heartbeat shows those that are left.
    fn give_back(&mut self, leases: Vec<Lease>) {
        let is_busy = self.releasing.as_ref().is_some_and(|t| !t.is_finished());
        if is_busy || leases.is_empty() {
            return;
        }
        let (store, limit) = (self.relay.store.clone(), self.relay.options.lease_ttl);
        let release = async move {
            for lease in leases {
                if let Err(error) = bounded_by(limit, "release", store.release(&lease)).await {
                    let destination = lease.destination;
                    return tracing::warn!(destination, %error, "failed to release a lease");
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
            bell: self.relay.bell.heard(),
            budget: self.scope.budget.clone(),
            commons: self.commons.clone(),
            meters: Meters::new(&name, &self.scope.gauges),
            health: self.scope.health.clone(),
            alerts: self.scope.alerts.clone(),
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
            store: self.relay.store.clone(),
            instance: options.instance.clone(),
            context,
            newest: led.context.subscribe(),
            epoch: led.epoch.clone(),
        };
        let span = tracing::info_span!("lead", destination = %name);
        let task = self.leads.spawn(leader.lead(seen, claims).instrument(span));
        self.names.insert(task.id(), name.clone());
        self.led.insert(name, led);
    }

    fn ended(&mut self, ended: Result<(Id, LeadEnd), JoinError>) {
        let (id, end) = match ended {
            Ok(ended) => ended,
            Err(error) => {
                if error.is_panic() {
                    tracing::error!(%error, "a destination's loop panicked; restarting it");
                }
                (error.id(), LeadEnd::Lost)
            }
        };
        let Some(name) = self.names.remove(&id) else {
            return;
        };
        let (led, options) = (self.led.remove(&name), &self.relay.options);
        // Its outage continues if the lease comes back.
        if let Some(led) = led.filter(|_| end == LeadEnd::Stalled || self.scope.is_one_of_many) {
            (self.scope.histories.lock()).insert(name.clone(), led.progress);
        }
        let rest = match end {
            LeadEnd::HandedOver => return,
            LeadEnd::Lost => limits::LOST_RETRY.min(options.lease_ttl),
            LeadEnd::Stalled => {
                // Long enough for the others to see the free lease, and to take it as unwanted.
                options.lease_ttl / limits::UNWANTED_DIVISOR + options.beat_interval() * 3
            }
            LeadEnd::NeedsPerson => limits::STOPPED_RETRY,
        };
        let until = self.relay.options.clock.boot() + rest;
        self.resting.insert(name, until);
    }
}

impl Led {
    /// Ends the current session after its in-flight batch. The next session uses `broker`.
    fn switch_to(&self, broker: Arc<dyn Broker>) {
        let stop = self.stop.child_token();
        let next = Context {
            broker,
            stop,
            began: Instant::now(),
            ..Context::clone(&self.context.borrow())
        };
        self.context.send_replace(Arc::new(next)).stop.cancel();
    }

    /// A board that was read before our claim shows the epoch before it: that is no loss.
    fn still_ours(&self, row: &LeaseRow, instance: &str) -> bool {
        let epoch = self.epoch.load(Ordering::Acquire);
        epoch == 0
            || row.epoch < epoch
            || (row.epoch == epoch && row.owner.as_deref() == Some(instance))
    }
}
