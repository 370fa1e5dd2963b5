//! A healthy store's messages wait for a bounded time, whatever the other stores do.

use std::collections::{BTreeMap, BTreeSet};

use super::{Judge, Rule};
use crate::plan::{Millis, Span};
use crate::spans::Spans;
use crate::stores::plan::{
    Ailment, Incident, Kind, LEASE_TTL, Mishap, Planned, TIME_SLICE, VISIT_INTERVAL,
};

/// A visit, a wake and a publish.
const DELIVERY: Millis = 500;
/// How long another store may keep a slot that is needed.
const TURN: Millis = TIME_SLICE + 1_000;
/// The same for a store that is failing, or that two relays want.
const SLOW_TURN: Millis = 3 * LEASE_TTL;
/// The others notice that a relay is gone, and then wait for its leases.
const TAKEOVER: Millis = 3 * LEASE_TTL;
/// The same after a relay has stopped and released its leases.
const HANDOVER: Millis = 3_000;
/// The interval at which a relay asks for leases.
const HEARTBEAT: Millis = 900;
/// The longest backoff after a broker's failure.
const BACKOFF: Millis = 6_000;
/// The timeout of a visit.
const VISIT_TIMEOUT: Millis = 8_000;

impl Judge<'_> {
    pub fn delays(&mut self) {
        let mut first = BTreeMap::new();
        for publish in &self.trace.publishes {
            for index in &publish.stored {
                first.entry((*index, publish.route)).or_insert(publish.from);
            }
        }
        for ((index, route), sent) in first {
            let message = self.plan.messages[index];
            let ready = message.ends.max(message.due.unwrap_or(0));
            if sent > ready + DELIVERY {
                self.delay(&message, (ready, sent), route);
            }
        }
    }

    fn delay(&mut self, message: &Planned, (ready, sent): (Millis, Millis), route: usize) {
        let (plan, store) = (self.plan, message.store);
        let queue = self.queue(store, ready, sent);
        let incidents = plan
            .incidents
            .iter()
            .filter(|i| !matches!(i.kind, Kind::Broker(other) if other != route));
        let mut waits: Vec<Span> = incidents
            .clone()
            .flat_map(|i| self.waits(i, store))
            .collect();
        for publish in self
            .trace
            .publishes
            .iter()
            .filter(|p| p.store == store && p.route == route)
        {
            if publish
                .failed
                .iter()
                .any(|index| plan.messages[*index].key == message.key)
            {
                waits.push((publish.from, publish.until + BACKOFF));
            }
        }
        let waits = Spans::from_iter(waits);
        let handover = self.handover(store, ready, sent);
        let is_within = |bound| {
            let end_of = |start: Millis| start.max(ready + bound) + queue + handover + DELIVERY;
            sent <= waits.restarting(ready, end_of)
        };
        let text = || format!("route {route}: {message:?} sent at {sent}; queue: {queue} ms");
        self.require(is_within(VISIT_INTERVAL), Rule::Delayed, text);
        let mut ongoing = incidents.filter(|i| i.from <= sent && ready <= i.until);
        if ongoing.any(|i| self.affects(i, store)) || waits.touches(ready, ready) {
            return;
        }
        if message.rings.is_some() && message.due.is_none() {
            self.require(is_within(0), Rule::DelayedAfterRing, text);
        }
        if let Some(last) = self.last_traffic(store, ready)
            && !waits.touches(last, sent)
        {
            self.require(
                is_within((ready - last) / 4),
                Rule::DelayedAfterTraffic,
                text,
            );
        }
    }

    /// Returns how long after `ready` a relay that had `store` open may have waited for its own next
    /// heartbeat, to take the leases that another had released.
    fn handover(&self, store: usize, ready: Millis, sent: Millis) -> Millis {
        let connections = self.trace.connections.iter();
        let wakes = connections.filter(|c| !c.is_visit && c.store == store);
        let handed = wakes.clone().filter(|old| {
            let mut open = wakes.clone().filter(|new| new.from < old.until);
            old.until <= sent && open.any(|new| new.process != old.process && sent <= new.until)
        });
        let waits = handed.map(|old| (old.until + HEARTBEAT).saturating_sub(ready.max(old.until)));
        waits.max().unwrap_or(0)
    }

    /// Returns when the owner of `store` last sent a message, if that was in its latest wake before
    /// `at`.
    fn last_traffic(&self, store: usize, at: Millis) -> Option<Millis> {
        let connections = self.trace.connections.iter();
        let wakes = connections.filter(|c| !c.is_visit && c.store == store && c.from <= at);
        // Relays that start together may both wake a store. The owner is the one that stays.
        let wake = wakes.max_by_key(|wake| wake.until)?;
        let mut publishes = self.trace.publishes.iter();
        let last = publishes.rfind(|p| p.store == store && p.from <= at && !p.stored.is_empty())?;
        // A relay that gets a wake-up notification delivers for the owner, which then does not see
        // the traffic.
        let before = wake.from.saturating_sub(VISIT_INTERVAL)..=wake.from;
        let is_rung = |m: &Planned| {
            m.store == store && m.rings == Some(wake.process.relay) && before.contains(&m.ends)
        };
        // Until relays that start together have met, each takes itself for the owner.
        let has_met = wake.until.max(last.from) >= LEASE_TTL;
        let is_owner = self.plan.relays == 1 || has_met && !self.plan.messages.iter().any(is_rung);
        (is_owner && wake.process == last.process && wake.from <= last.from).then_some(last.from)
    }

    /// Returns how long the other stores of the server may have kept its slots. Each store that was
    /// awake counts once, so a store that takes turn after turn is noticed.
    fn queue(&self, store: usize, from: Millis, until: Millis) -> Millis {
        let (plan, mut others) = (self.plan, BTreeSet::new());
        for wake in self.trace.connections.iter().filter(|c| !c.is_visit) {
            let is_near = plan.servers[wake.store] == plan.servers[store] && wake.store != store;
            if is_near && wake.from < until && from < wake.until {
                others.insert(wake.store);
            }
        }
        if others.len() < plan.slots {
            return 0;
        }
        let turn = |other: &usize| {
            let is_slow = plan.incidents.iter().any(|i| {
                (i.from < until && from < i.until + TAKEOVER)
                    && !matches!(i.kind, Kind::Broker(_))
                    && self.affects(i, *other)
            });
            let wakes = self.trace.connections.iter();
            let mut wakes = wakes.filter(|c| !c.is_visit && c.store == *other);
            // A turn that began with a wait for another relay's leases is longer.
            let is_contested = wakes.clone().find(|c| from < c.until).is_some_and(|first| {
                let since = from.min(first.from);
                wakes.any(|c| c.from < until && since < c.until && c.process != first.process)
            });
            if is_slow || is_contested {
                SLOW_TURN
            } else {
                TURN
            }
        };
        let longest = others.iter().map(turn).max().unwrap_or(0);
        longest.max(others.iter().map(turn).sum::<Millis>() / plan.slots as Millis)
    }

    fn affects(&self, incident: &Incident, store: usize) -> bool {
        (0..self.plan.relays).any(|relay| self.plan.hinders(incident.kind, relay, store))
    }

    /// Returns the times in which `incident` may keep the messages of `store` waiting.
    fn waits(&self, incident: &Incident, store: usize) -> Vec<Span> {
        let (plan, Incident { from, until, kind }) = (self.plan, *incident);
        if !self.affects(incident, store) {
            // The first visits that hang take their server's share, and can delay the relays'
            // meeting.
            let hangs = matches!(
                kind,
                Kind::Store(_, Ailment::Hanging)
                    | Kind::Server {
                        is_silent: true,
                        ..
                    }
            );
            return Vec::from_iter(hangs.then_some((from, from + VISIT_INTERVAL + VISIT_TIMEOUT)));
        }
        let recovered = until
            + match kind {
                Kind::Store(_, Ailment::Unopenable | Ailment::Copied | Ailment::Corrupt) => {
                    5 * VISIT_INTERVAL
                }
                Kind::Store(_, Ailment::Removed) => VISIT_INTERVAL,
                Kind::Broker(_) => BACKOFF + VISIT_INTERVAL,
                _ => TAKEOVER + VISIT_INTERVAL,
            };
        let taken_over = from
            + match kind {
                Kind::Relay(_, Mishap::Stopped) => HANDOVER,
                Kind::Relay(_, Mishap::Killed | Mishap::Frozen) => TAKEOVER,
                // Its record lasts for three intervals, and the last relay visits once in eight.
                Kind::Relay(..) => (3 + 4 * (plan.relays as Millis - 1)) * VISIT_INTERVAL,
                _ => return vec![(from, recovered)],
            };
        let at_once = plan
            .incidents
            .iter()
            .filter(|i| i.from <= taken_over && from <= i.until && self.affects(i, store));
        match plan.relays > 1 && at_once.count() == 1 {
            true => vec![(from, taken_over.min(until)), (until, recovered)],
            false => vec![(from, recovered)],
        }
    }
}
