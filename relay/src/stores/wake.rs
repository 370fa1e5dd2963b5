//! One period in which a store is open, and this relay leads its destinations.
//!
//! A wake costs the server about as much as eight visits, and runs `password_command` again. A
//! dormant store takes up a resend, discard or resume only at its next visit.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use outbox_core::StoreError;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::set::{StoreHandle, WakeState};
use super::shared::Shared;
use super::slots::{Offer, Slot};
use super::source::OpenedStore;
use super::starts::ByDestination;
use super::upkeep::{Upkeep, Working};
use crate::assembly::guards::{self, Opening};
use crate::assembly::once::{self, Drained, Finish};
use crate::jobs::open_alerts::while_saving;
use crate::jobs::survey;
use crate::jobs::timers::Timers;
use crate::leadership::name;
use crate::leadership::scope::Scope;
use crate::leadership::store_relay::StoreRelay;
use crate::leadership::supervisor::Supervisor;
use crate::monitoring::situation::{Phase, Situation};
use crate::monitoring::telemetry;
use crate::runtime::timeout::bounded_by;

/// A store counts as idle after this long without a message. Between the messages of a steady
/// stream it is busy, and keeps its slot.
const QUIET_MIN: Duration = Duration::from_millis(200);

/// A time slice lasts at least this many times what the store took to open, which bounds the share
/// of time that goes into opening stores.
const SLICE_FACTOR: u32 = 4;

const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a store wakes, which decides when it becomes dormant again.
#[derive(Debug)]
pub(super) enum Purpose<'a> {
    /// It has work. It stays awake for a while after the last message.
    Work,
    /// It stays awake only if it finds a message.
    Inspection,
    /// It ends as soon as it has caught up.
    Once(&'a mut Finish),
}

/// How a wake has ended.
#[derive(Debug, Default)]
pub(super) struct Woken {
    pub situation: Situation,
    /// When it last sent a message.
    pub sent_at: Option<Instant>,
    /// It has left the store to another relay, or can no longer use it.
    pub is_unwanted: bool,
    /// For [`Purpose::Once`], if it is finished.
    pub drained: Option<Drained>,
}

pub(super) struct Wake<'a> {
    pub shared: &'a Shared,
    pub store: &'a StoreHandle,
    pub scope: &'a Scope,
    pub stop: &'a CancellationToken,
}

impl Wake<'_> {
    /// Waits for a slot, opens the store, delivers and closes it. Returns `None` after a stop that
    /// came before it was open.
    pub async fn run(
        &self,
        purpose: Purpose<'_>,
        upkeep: &mut Upkeep,
    ) -> Option<Result<Woken, StoreError>> {
        let Self {
            shared,
            store,
            stop,
            ..
        } = *self;
        let waits_since = matches!(purpose, Purpose::Work).then(Instant::now);
        self.show(WakeState::Waiting, waits_since);
        let starts = shared.starts.of(&store.name, &shared.stores);
        let starts = stop.run_until_cancelled(starts).await?;
        let slots = async {
            [
                store.server.slots.acquire().await,
                shared.slots.acquire().await,
            ]
        };
        let slots = stop.run_until_cancelled(slots).await?;
        self.show(WakeState::Awake, None);
        metrics::counter!(telemetry::WAKES).increment(1);
        let woke_at = Instant::now();
        let open = bounded_by(OPEN_TIMEOUT, "open", store.source.open());
        let woken = match stop.run_until_cancelled(open).await? {
            Ok(opened) => {
                let relay = self.relay(opened, &starts);
                let work = Box::pin(async {
                    match stop.run_until_cancelled(self.guard(&relay)).await? {
                        Ok(true) => {}
                        // Another process of this name serves it.
                        Ok(false) => return Some(Ok(Woken::default())),
                        Err(error) => return Some(Err(error)),
                    }
                    Some(
                        self.deliver(&relay, (&slots, woke_at), purpose, upkeep)
                            .await,
                    )
                });
                let woken = while_saving(&relay, &self.scope.alerts, work).await;
                timeout(CLOSE_TIMEOUT, relay.store.close()).await.ok();
                woken?
            }
            Err(error) => Err(error),
        };
        self.show(WakeState::Dormant, None);
        Some(woken)
    }

    fn show(&self, wake_state: WakeState, waits_since: Option<Instant>) {
        let mut shown = self.store.shown();
        (shown.wake_state, shown.waits_since) = (wake_state, waits_since);
    }

    fn relay(&self, mut opened: OpenedStore, starts: &ByDestination) -> StoreRelay {
        for configured in &mut opened.options.destinations {
            let destination = &mut configured.destination;
            destination.start = *starts.get(&destination.name).unwrap_or(&destination.start);
        }
        self.shared.relay(self.store, opened)
    }

    /// Returns whether this relay has got its name in the store.
    async fn guard(&self, relay: &StoreRelay) -> Result<bool, StoreError> {
        let opening = match self.store.is_guarded.load(Ordering::Relaxed) {
            true => Opening::LaterWake,
            false => Opening::FirstWake,
        };
        let guarded = async {
            let guarded = guards::run(relay, opening).await;
            guarded.map_err(|error| guards::as_store_error(relay, error))
        };
        bounded_by(OPEN_TIMEOUT, "guard", guarded).await?;
        self.store.is_guarded.store(true, Ordering::Relaxed);
        bounded_by(OPEN_TIMEOUT, "guard", name::take(relay)).await
    }

    async fn deliver(
        &self,
        relay: &StoreRelay,
        (slots, woke_at): (&[Slot<'_>; 2], Instant),
        purpose: Purpose<'_>,
        upkeep: &mut Upkeep,
    ) -> Result<Woken, StoreError> {
        let (working, must_end) = (Working::new(), AtomicBool::new(false));
        let is_once = matches!(purpose, Purpose::Once(_));
        if is_once {
            self.stop
                .run_until_cancelled(upkeep.rounds.before_delivery(relay))
                .await
                .transpose()?;
        }
        let mut ending = Ending::new(self, slots, woke_at, purpose);
        let started = CancellationToken::new();
        let timers = Timers::new(relay);
        let mut is_over = |situation: &Situation| {
            let is_busy = working.is_in_round.load(Ordering::Relaxed) || timers.is_queueing();
            let is_comparing = working.is_comparing.load(Ordering::Relaxed);
            let is_over = ending.is_over(situation, is_busy, is_comparing)
                || must_end.load(Ordering::Relaxed);
            if ending.slice_until.is_some() {
                started.cancel();
            }
            slots.iter().filter(|_| is_over).for_each(Slot::leave);
            is_over
        };
        let beside = async {
            // The store has few connections, and its sessions open first.
            let started = started.cancelled();
            if is_once {
                started.await;
                upkeep.rounds.beside_delivery(relay).await;
                working.is_in_round.store(false, Ordering::Relaxed);
            } else {
                let watch = async {
                    self.until_unwanted(woke_at).await;
                    must_end.store(true, Ordering::Relaxed);
                };
                let upkeep = async {
                    started.await;
                    upkeep.run(relay, &working).await;
                };
                tokio::join!(biased; timers.run(&self.scope.health), upkeep, watch);
            }
            std::future::pending().await
        };
        let mut supervisor = Supervisor::new(relay, self.scope);
        // Dropping `beside` rolls a round of maintenance or timers back. The rest only reads.
        let ended = tokio::select! {
            biased;
            ended = supervisor.supervise(self.stop, Some(&mut is_over)) => ended,
            never = beside => never,
        };
        let situation = ended.situation;
        ending.count(&situation);
        if let Some(error) = ended.error {
            return Err(error);
        }
        let mut drained = None;
        if is_once && (ending.is_finished || self.stop.is_cancelled()) {
            let (began, rounds) = (self.shared.began, &mut upkeep.rounds);
            drained = Some(once::conclude(relay, &situation, began, rounds, self.stop).await);
        }
        if !is_once && self.store.server.slots.has_room() && self.shared.slots.has_room() {
            // The gauges keep these values while the store is dormant.
            let mut shown = BTreeSet::new();
            let look = timeout(
                CLOSE_TIMEOUT,
                survey::measure(&*relay.store, self.scope, &mut shown),
            );
            self.stop.run_until_cancelled(look).await;
        }
        upkeep.rounds.alerts.finish(relay, self.stop).await;
        Ok(Woken {
            situation,
            sent_at: ending.sent_at,
            is_unwanted: must_end.load(Ordering::Relaxed),
            drained,
        })
    }

    /// Keeps this relay's record valid. Resolves when another relay serves the store and has
    /// visited it, and so waits for its leases, or when the store can no longer be used.
    async fn until_unwanted(&self, woke_at: Instant) {
        let Self { shared, store, .. } = *self;
        let mut visited_at = woke_at;
        loop {
            // Both arms are cancel-safe.
            let is_witness = tokio::select! {
                biased;
                () = store.server.witness.notified() => true,
                () = sleep(shared.options.beat_interval()) => false,
            };
            if !is_witness
                && shared.members.before_me(&store.name).is_empty()
                && visited_at.elapsed() < shared.many.visit_interval
            {
                continue;
            }
            visited_at = Instant::now();
            match shared.visit(store, shared.validity()).await {
                Ok(visit) => {
                    let serving = shared.members.serving(&store.name, &visit);
                    if serving.is_some_and(|relay| relay.age < visited_at - woke_at) {
                        return;
                    }
                }
                Err(StoreError::Schema { .. }) => return,
                // Its open connections may still work. The heartbeats show whether they do.
                Err(_) => {}
            }
        }
    }
}

/// Decides when an awake store goes back to sleep.
struct Ending<'a> {
    wake: &'a Wake<'a>,
    slots: &'a [Slot<'a>; 2],
    purpose: Purpose<'a>,
    woke_at: Instant,
    /// When its time slice ends; `None` while it starts.
    slice_until: Option<Instant>,
    sent: u64,
    sent_at: Option<Instant>,
    is_finished: bool,
}

impl<'a> Ending<'a> {
    fn new(
        wake: &'a Wake<'a>,
        slots: &'a [Slot<'a>; 2],
        woke_at: Instant,
        purpose: Purpose<'a>,
    ) -> Self {
        Self {
            wake,
            slots,
            purpose,
            woke_at,
            slice_until: None,
            sent: 0,
            sent_at: None,
            is_finished: false,
        }
    }

    fn count(&mut self, situation: &Situation) {
        if situation.sent > self.sent {
            (self.wake.store.sent).fetch_add(situation.sent - self.sent, Ordering::Relaxed);
            (self.sent, self.sent_at) = (situation.sent, Some(Instant::now()));
        }
    }

    /// `is_busy`: maintenance, checks or a timer are in progress. See [`Working`] for the other.
    fn is_over(&mut self, situation: &Situation, is_busy: bool, is_comparing: bool) -> bool {
        let is_working = is_busy || is_comparing;
        let (many, now) = (&self.wake.shared.many, Instant::now());
        self.count(situation);
        self.wake.store.shown().is_stopped = !situation.stopped.is_empty();
        let options = &self.wake.shared.options;
        let has_started = situation.phase != Phase::Starting
            || now - self.woke_at >= options.lease_ttl * 2 + options.stall_timeout();
        if self.slice_until.is_none() && has_started {
            // Waiting for a dead relay's lease is not repeated, so it earns no longer slice.
            let opening = (now - self.woke_at).min(many.time_slice);
            self.slice_until = Some(now + many.time_slice.max(opening * SLICE_FACTOR));
        }
        let is_idle = situation.phase == Phase::Idle && !is_working;
        let active_at = self.sent_at.unwrap_or(self.woke_at);
        let is_done = match &mut self.purpose {
            Purpose::Once(finish) => {
                self.is_finished = finish.is_reached(situation);
                self.is_finished && !is_working
            }
            Purpose::Inspection if self.sent_at.is_none() => is_idle,
            // Only an operator can help, so no message is to be expected.
            _ if situation.stopped.len() == situation.destinations.len() => is_idle,
            _ => is_idle && now - active_at >= many.idle_after,
        };
        let offer = match self.slice_until {
            _ if is_comparing => None,
            _ if is_idle && now - active_at >= QUIET_MIN => Some(Offer::Idle(active_at)),
            Some(until) if now >= until => Some(Offer::Busy(self.woke_at)),
            _ => None,
        };
        is_done || self.slots.iter().any(|slot| slot.must_yield(offer))
    }
}
