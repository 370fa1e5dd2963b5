//! A healthy store's messages wait for a bounded time, whatever the other stores do.

use std::collections::{BTreeMap, BTreeSet};

use super::{Judge, Rule};
use crate::plan::Millis;
use crate::stores::plan::{
    Ailment, Incident, Kind, LEASE_TTL, Mishap, Planned, TIME_SLICE, VISIT_INTERVAL,
};

const STEP: Millis = 100;
/// A visit, a wake and a publish.
const DELIVERY: Millis = 500;
/// How long another store may keep a slot that is needed.
const TURN: Millis = TIME_SLICE + 1_000;
/// The same for a store that is failing, or that two relays want.
const SLOW_TURN: Millis = 3 * LEASE_TTL;
/// The others notice that a relay is gone, and then wait for its leases.
const TAKEOVER: Millis = 3 * LEASE_TTL;
/// The longest backoff after a broker's failure.
const BACKOFF: Millis = 6_000;
/// The timeout of a visit.
const VISIT_TIMEOUT: Millis = 8_000;

/// Returns the longest part of `from..until` in which no time `is_excused`.
pub fn longest(from: Millis, until: Millis, is_excused: impl Fn(Millis) -> bool) -> Millis {
    let (mut since, mut longest) = (from, 0);
    for at in (from..until).step_by(STEP as usize) {
        match is_excused(at) {
            true => since = at + STEP,
            false => longest = longest.max(at - since),
        }
    }
    longest
}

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
        let all = self.trace.publishes.iter();
        let failures = all.filter(|p| p.store == store && !p.failed.is_empty());
        let failures: Vec<Millis> = failures.map(|publish| publish.from).collect();
        let is_excused = |at| {
            failures.iter().any(|f| (*f..f + BACKOFF).contains(&at)) || self.is_excused(store, at)
        };
        let waited = longest(ready, sent, is_excused);
        let queue = self.queue(store, ready, sent);
        let text = || format!("route {route}: {message:?} sent at {sent}; queue: {queue} ms");
        let limit = VISIT_INTERVAL + queue + DELIVERY;
        let is_calm = |incident: &Incident| {
            incident.from > sent || incident.until + 4 * VISIT_INTERVAL < ready
        };
        let is_rung = message.rings.is_some()
            && message.due.is_none()
            && plan.incidents.iter().all(is_calm)
            && failures
                .iter()
                .all(|f| *f > sent || f + VISIT_INTERVAL < ready);
        self.require(waited <= limit, Rule::Delayed, text);
        let is_prompt = !is_rung || waited <= queue + DELIVERY;
        self.require(is_prompt, Rule::DelayedAfterRing, text);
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
                    && (0..plan.relays).any(|relay| plan.hinders(i.kind, relay, *other))
            });
            let wakes = self.trace.connections.iter();
            let mut wakes = wakes.filter(|c| !c.is_visit && c.store == *other);
            let first = wakes.clone().find(|c| from < c.until).map(|c| c.process);
            let is_contested =
                wakes.any(|c| c.from < until && from < c.until && Some(c.process) != first);
            if is_slow || is_contested {
                SLOW_TURN
            } else {
                TURN
            }
        };
        let longest = others.iter().map(turn).max().unwrap_or(0);
        longest.max(others.iter().map(turn).sum::<Millis>() / plan.slots as Millis)
    }

    /// Returns whether nothing has to be delivered from `store` at the time `at`.
    fn is_excused(&self, store: usize, at: Millis) -> bool {
        let plan = self.plan;
        let is_hindered = |relay| plan.at(at).any(|i| plan.hinders(i.kind, relay, store));
        (0..plan.relays).all(is_hindered)
            || plan.incidents.iter().any(|i| self.excuses(i, store, at))
    }

    fn excuses(&self, incident: &Incident, store: usize, at: Millis) -> bool {
        let (plan, Incident { from, until, kind }) = (self.plan, *incident);
        let after = |start: Millis, time| (start..start + time).contains(&at);
        if !(0..plan.relays).any(|relay| plan.hinders(kind, relay, store)) {
            // The first visits that hang take their server's share, and can delay the relays' meeting.
            let hangs = matches!(
                kind,
                Kind::Store(_, Ailment::Hanging)
                    | Kind::Server {
                        is_silent: true,
                        ..
                    }
            );
            return hangs && after(from, VISIT_TIMEOUT);
        }
        let recovery = match kind {
            Kind::Store(_, Ailment::Unopenable | Ailment::Copied | Ailment::Corrupt) => {
                4 * VISIT_INTERVAL
            }
            Kind::Store(_, Ailment::Removed) => 0,
            Kind::Broker(_) => BACKOFF,
            _ => TAKEOVER,
        };
        let takeover = match kind {
            // Its record lasts for three intervals, and the last relay visits once in eight.
            Kind::Relay(_, Mishap::CannotReach(_) | Mishap::Lacks(_)) => {
                (3 + 4 * (plan.relays as Millis - 1)) * VISIT_INTERVAL
            }
            _ => TAKEOVER,
        };
        let is_taken_over = at < until && after(from, takeover);
        is_taken_over || after(until, recovery)
    }
}
