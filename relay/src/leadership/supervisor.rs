//! The supervisor sends heartbeats, and decides which destinations this relay leads.

mod leases;
mod peers;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{AlertKind, Board, Class, StoreError};
use tokio::sync::{mpsc, watch};
use tokio::task::{Id, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::brokers::set::Brokers;
use crate::delivery::context::commons::Commons;
use crate::leadership::board::Observer;
use crate::leadership::farewell::{self, Farewell};
use crate::leadership::fitness::Fitness;
use crate::leadership::heartbeat::{Cadence, Heartbeat, beat};
use crate::leadership::lead::LeadEnd;
use crate::leadership::name;
use crate::leadership::scope::{Scope, routine};
use crate::leadership::store_relay::StoreRelay;
use crate::leadership::undeclared::Undeclared;
use crate::monitoring::situation::{Activity, Phase, Situation};
use crate::monitoring::telemetry;
use crate::runtime::timeout::bounded_by;
use crate::{limits, logger};
use leases::Led;

/// How often a supervisor that can end by itself asks whether it should.
const ASK_INTERVAL: Duration = Duration::from_millis(20);

/// A relay that stood by waits this many times as long before it alerts on the store's outage, so
/// that a service's replicas do not all page. It still alerts if the leader has gone too.
const STANDBY_ALERT_FACTOR: u32 = 60;

/// Returns whether the supervisor is to end.
pub(crate) type IsOver<'a> = &'a mut (dyn FnMut(&Situation) -> bool + Send);

/// How a supervisor has ended.
pub(crate) struct Supervised {
    /// With the phase that it had when it began to end.
    pub situation: Situation,
    /// Why the heartbeats failed, if that ended it.
    pub error: Option<StoreError>,
    /// It has ended because another process has taken its name.
    pub has_lost_name: bool,
}

pub(crate) struct Supervisor<'a> {
    relay: Arc<StoreRelay>,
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
    fitness: Arc<Fitness>,
    /// The live relays that can lead none of `wanted`.
    bystanders: BTreeSet<String>,
    /// This relay's last heartbeat. A lower one means that the store has lost its row.
    own_beat: i64,
    has_lost_name: bool,
    cadence: watch::Sender<Cadence>,
    /// Releases orphaned leases.
    releasing: Option<AbortOnDropHandle<()>>,
    heartbeat_at: Instant,
    stop: CancellationToken,
    abandon: CancellationToken,
}

impl<'a> Supervisor<'a> {
    pub fn new(relay: &StoreRelay, scope: &'a Scope) -> Self {
        let polling = scope.budget.polling.clone();
        let long_polled = relay.long_polls.then(|| relay.store.clone());
        let commons = Commons::new(&relay.options, relay.poll_dormant, polling, long_polled);
        Self {
            relay: Arc::new(relay.clone()),
            scope,
            commons: Arc::new(commons),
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
            fitness: Arc::default(),
            bystanders: BTreeSet::new(),
            own_beat: i64::MIN,
            has_lost_name: false,
            cadence: watch::Sender::new(Cadence::Regular),
            releasing: None,
            heartbeat_at: Instant::now(),
            stop: CancellationToken::new(),
            abandon: CancellationToken::new(),
        }
    }

    /// Runs until `shutdown`. With `is_over`, it also ends when that returns true, or when the
    /// store is unavailable. Calls in progress then finish, however long they take.
    pub async fn supervise(
        &mut self,
        shutdown: &CancellationToken,
        is_over: Option<IsOver<'_>>,
    ) -> Supervised {
        let (beats_out, mut beats) = mpsc::channel(1);
        let beater = beat(
            self.relay.store.clone(),
            self.relay.options.clone(),
            self.relay.clock.clone(),
            self.scope.health.clone(),
            self.scope.alerts.clone(),
            (beats_out, self.cadence.subscribe()),
        );
        let beside = self.beside_heartbeats(shutdown, is_over.is_none());
        // A spawned heartbeat would queue behind the tasks of all destinations in each round trip.
        // This future does not when `block_on` polls it, as in `outbox relay`.
        let (phase, error) = tokio::select! {
            biased;
            never = beater => match never {},
            ended = self.lead(shutdown, is_over, &mut beats) => ended,
            never = beside => match never {},
        };
        let has_lost_name = self.has_lost_name || name::is_lost(&self.relay);
        if !has_lost_name {
            self.leave().await;
        }
        let grace = self.relay.options.shutdown_grace;
        self.commons.polls.finish(grace).await;
        let situation = Situation {
            phase,
            ..self.situation()
        };
        Supervised {
            situation,
            error,
            has_lost_name,
        }
    }

    /// Acts on heartbeats until every lead has ended. Returns the parts of [`Supervised`].
    async fn lead(
        &mut self,
        shutdown: &CancellationToken,
        mut is_over: Option<IsOver<'_>>,
        beats: &mut mpsc::Receiver<Heartbeat>,
    ) -> (Phase, Option<StoreError>) {
        if is_over.is_some() {
            self.stop = shutdown.child_token();
        }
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
                    self.relay.membership.asked.notify_one();
                }
                Some(heartbeat) = beats.recv() => match heartbeat.board {
                    Err(failed) if is_over.is_some() && self.is_lost(&failed) => error = Some(failed),
                    _ => self.on_heartbeat(heartbeat),
                },
                Some(ended) = self.leads.join_next_with_id() => self.ended(ended),
                () = tokio::time::sleep(ASK_INTERVAL), if is_over.is_some() => {}
            }
        }
        let (signalled, mut orphans) = (Instant::now(), Vec::new());
        if !self.stop.is_cancelled() {
            orphans = self.take_leave(beats).await;
            self.stop.cancel();
        }
        self.shut_down(beats, signalled).await;
        farewell::log_backlog(&self.relay, &orphans).await;
        (phase, error)
    }

    /// Keeps leading during the [`Farewell`], and returns its result.
    async fn take_leave(&mut self, beats: &mut mpsc::Receiver<Heartbeat>) -> Vec<String> {
        let (relay, cadence) = (self.relay.clone(), self.cadence.clone());
        let farewell = Farewell {
            relay: &relay,
            scope: self.scope,
            cadence: &cadence,
            wanted: (self.wanted.clone()).unwrap_or_else(|| self.brokers.keys().cloned().collect()),
        };
        let mut farewell = std::pin::pin!(farewell.prepare(!self.led.is_empty()));
        loop {
            // `farewell` is kept across rounds, and the receivers lose nothing.
            tokio::select! {
                biased;
                orphans = &mut farewell => return orphans,
                Some(heartbeat) = beats.recv() => self.on_heartbeat(heartbeat),
                Some(ended) = self.leads.join_next_with_id() => self.ended(ended),
            }
        }
    }

    /// Returns whether no lease can be held after a heartbeat has failed with `error`.
    fn is_lost(&self, error: &StoreError) -> bool {
        self.wanted.is_none()
            || error.class() == Class::Permanent
            || self.heartbeat_at.elapsed() >= self.relay.options.lease_ttl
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
            self.fitness.clear(name);
            // Another log directory needs a new claim, which compares it with the store.
            let new = new.filter(|new| [None, old.local_log()].contains(&new.local_log()));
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

    /// Records in the store that this relay has left.
    async fn leave(&self) {
        let options = &self.relay.options;
        let leave = self.relay.store.leave(&options.instance);
        if let Err(error) = bounded_by(options.beat_interval(), "leave", leave).await {
            tracing::warn!(
                target: logger::SUPERVISOR,
                %error,
                "failed to deregister this relay; other relays take over when its heartbeat expires"
            );
        }
    }

    /// Waits for the leads, which have seen the token too, and keeps their leases alive meanwhile.
    /// The grace counts from `signalled`.
    async fn shut_down(&mut self, beats: &mut mpsc::Receiver<Heartbeat>, signalled: Instant) {
        let grace = self.relay.options.shutdown_grace;
        let end = signalled + grace;
        let reserve = end - grace / limits::SETTLE_RESERVE_DIVISOR;
        routine!(
            logger::SUPERVISOR,
            self.scope.is_one_of_many,
            leads = self.led.len(),
            "stopping: finishing in-flight messages"
        );
        while !self.leads.is_empty() {
            let abandoned = self.abandon.is_cancelled();
            // Cancel-safe for the same reasons as above; the others are timers.
            tokio::select! {
                biased;
                Some(heartbeat) = beats.recv() => self.on_heartbeat(heartbeat),
                Some(ended) = self.leads.join_next_with_id() => self.ended(ended),
                () = tokio::time::sleep_until(reserve), if !abandoned => self.abandon.cancel(),
                () = tokio::time::sleep_until(end) => {
                    tracing::warn!(
                        target: logger::SUPERVISOR,
                        leads = self.led.len(),
                        "abandoned the remaining in-flight messages"
                    );
                    self.leads.shutdown().await;
                }
            }
        }
    }

    fn on_heartbeat(&mut self, heartbeat: Heartbeat) {
        match heartbeat.board {
            Ok(board) => {
                metrics::counter!(telemetry::BEATS).increment(1);
                self.heartbeat_at = Instant::now();
                self.scope.health.beat(self.relay.options.clock.boot());
                self.scope.alerts.resolve(AlertKind::Outage, None, || {
                    "the store is available again".into()
                });
                self.saw(heartbeat.sent, &board);
            }
            Err(error) => self.missed(&error),
        }
    }

    fn missed(&self, error: &StoreError) {
        metrics::counter!(telemetry::BEAT_FAILURES).increment(1);
        tracing::warn!(target: logger::SUPERVISOR, %error, "failed to write a heartbeat");
        // For one of many stores, the visits decide whether the store or its server has failed.
        self.relay.membership.proposals(|all| all.interrupt());
        let factor = if self.scope.health.is_standby() {
            STANDBY_ALERT_FACTOR
        } else {
            1
        };
        let after = self
            .relay
            .options
            .alerts
            .outage_after
            .saturating_mul(factor);
        let lasts = self.heartbeat_at.elapsed() >= after;
        if lasts && !self.scope.is_one_of_many {
            self.scope.alert_store_outage(error);
        }
    }

    /// Returns whether this relay has a broker for the destination, and matches its declaration.
    fn can_lead(&self, name: &str) -> bool {
        self.brokers.contains_key(name) && self.relay.membership.may_lead(name)
    }

    fn saw(&mut self, sent: Duration, board: &Board) {
        let options = self.relay.options.clone();
        let (now, live_before) = (options.clock.boot(), self.observer.live().len());
        self.observer
            .see(board, &options.instance, now, options.lease_ttl);
        let leases = board.leases.iter().filter(|lease| !lease.paused);
        let names = leases.map(|lease| lease.destination.clone());
        let wanted = names.filter(|name| self.can_lead(name));
        let wanted: Vec<String> = wanted.collect();
        self.bystanders = self.relay.membership.bystanders(&wanted);
        if self.wanted.replace(wanted).is_none() {
            self.takeover_until = Instant::now() + options.lease_ttl + options.beat_interval() * 2;
        }
        let times = (now, options.lease_ttl);
        (self.undeclared).see((&self.brokers, board), times, &self.scope.alerts);
        self.renew(sent, board);
        self.end_former_alerts(board, now);
        if !self.stop.is_cancelled() {
            self.rebalance(sent, board, now);
        }
        self.see_peers(board, live_before);
    }
}
