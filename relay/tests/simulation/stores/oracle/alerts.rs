//! An alert names what has failed, once, and ends with the failure.

use std::collections::BTreeMap;

use outbox_core::AlertState;

use super::{Judge, Rule};
use crate::plan::{Millis, route_name};
use crate::stores::plan::{
    Ailment, END, Incident, Kind, Mishap, VISIT_INTERVAL, server_name, store_name,
};
use crate::stores::world::{Connection, Notice};

/// A failure that lasts this long is alerted.
const NOTICED: Millis = 6 * VISIT_INTERVAL;
/// A shorter failure is not alerted.
const OUTAGE_AFTER: Millis = 5_000;
/// An alert may come this long after the end of its cause.
const LATE: Millis = 2 * VISIT_INTERVAL;

impl<'a> Judge<'a> {
    pub fn alerts(&mut self) {
        for incident in &self.plan.incidents {
            self.is_alerted(incident);
        }
        let mut counts = BTreeMap::new();
        for notice in self.firing() {
            let count = counts.entry((notice.process, &notice.subject, &notice.store));
            let count = *count.and_modify(|count| *count += 1).or_insert(1);
            let is_true = self.has_cause(notice, count);
            self.require(is_true, Rule::FalseAlert, || format!("{notice:?}"));
        }
        self.resolutions();
    }

    fn firing(&self) -> impl Iterator<Item = &'a Notice> + use<'a> {
        let notices = self.trace.notices.iter();
        notices.filter(|notice| notice.state == AlertState::Firing)
    }

    fn stores_of(&self, server: usize) -> impl Iterator<Item = usize> + use<'a> {
        let servers = &self.plan.servers;
        (0..servers.len()).filter(move |store| servers[*store] == server)
    }

    fn is_alerted(&mut self, incident: &Incident) {
        let (from, until) = (incident.from, incident.from + NOTICED);
        let overlaps = |other: &&Incident| other.from < until && from < other.until + LATE;
        let name = match incident.kind {
            Kind::Relay(..) | Kind::Store(_, Ailment::Removed) => return,
            // An open session of a copy continues.
            Kind::Store(store, Ailment::Copied | Ailment::Unopenable)
                if self.sends(store, from) =>
            {
                return;
            }
            Kind::Store(store, _) => store_name(store),
            Kind::Server { server, .. } => match self.stores_of(server).collect::<Vec<_>>()[..] {
                [only] => store_name(only),
                _ => server_name(server),
            },
            Kind::Broker(route) => format!("{:?}", route_name(route)),
        };
        if until <= incident.until && self.plan.incidents.iter().filter(overlaps).count() == 1 {
            let mut firing = self.firing();
            let is_sent = firing.any(|n| (from..until).contains(&n.at) && n.text.contains(&name));
            self.require(is_sent, Rule::MissingAlert, || format!("{incident:?}"));
        }
    }

    fn sends(&self, store: usize, from: Millis) -> bool {
        let mut publishes = self.trace.publishes.iter();
        publishes.any(|p| p.store == store && (from..from + LATE).contains(&p.from))
    }

    /// Returns whether the notice's broker has rejected a message of `store` for long enough.
    fn is_rejected(&self, store: usize, notice: &Notice) -> bool {
        let mut rejected = BTreeMap::new();
        for publish in self.trace.publishes.iter().filter(|p| p.store == store) {
            if publish.from < notice.at && notice.subject == Some(route_name(publish.route)) {
                rejected.retain(|index, _| !publish.stored.contains(index));
                for index in &publish.failed {
                    rejected.entry(*index).or_insert(publish.from);
                }
            }
        }
        rejected.values().any(|at| at + OUTAGE_AFTER <= notice.at)
    }

    /// `count`: how often its relay has sent it.
    fn has_cause(&self, notice: &Notice, count: usize) -> bool {
        let (plan, relay) = (self.plan, notice.process.relay);
        let begun = || plan.incidents.iter().filter(|i| i.from <= notice.at);
        let recent = || begun().filter(|i| notice.at < i.until + LATE);
        let mut stores = 0..plan.servers.len();
        if let Some(store) = stores.find(|store| notice.store == Some(store_name(*store))) {
            let is_own = |i: &Incident| matches!(i.kind, Kind::Store(other, _) if other == store);
            // A relay with one store on a server cannot tell their failures apart.
            let is_alone = |at| {
                let all = self.stores_of(plan.servers[store]);
                all.filter(|other| !plan.lacks(relay, *other, at)).count() <= 1
            };
            let was_alone = is_alone(notice.at) || is_alone(notice.at.saturating_sub(LATE));
            let is_shared = |i: &Incident| {
                plan.hinders(i.kind, relay, store) && !matches!(i.kind, Kind::Broker(_))
            };
            return recent().any(|i| is_own(i) || (was_alone && is_shared(i)))
                || self.is_rejected(store, notice);
        }
        let mut servers = plan.servers.iter();
        if let Some(server) = servers.find(|s| notice.text.contains(&server_name(**s))) {
            let is_cause = |i: &&Incident| {
                !matches!(i.kind, Kind::Broker(_))
                    && (self.stores_of(*server)).any(|store| plan.hinders(i.kind, relay, store))
            };
            let is_down = |store| {
                let mut causes = recent().filter(is_cause);
                causes.any(|i| plan.hinders(i.kind, relay, store))
            };
            return self.stores_of(*server).all(is_down)
                && count <= begun().filter(is_cause).count();
        }
        let is_broker = |i: &Incident| matches!(i.kind, Kind::Broker(route) if notice.subject == Some(route_name(route)));
        recent().any(is_broker) && (plan.relays > 1 || count <= begun().count())
    }

    /// A relay that ends, or whose store moves, leaves its alerts to the next one.
    fn resolutions(&mut self) {
        let mut last = BTreeMap::new();
        for notice in self.trace.notices.iter().filter(|notice| notice.at < END) {
            let process = notice.store.is_none().then_some(notice.process);
            let kind = format!("{:?}", notice.kind);
            last.insert((kind, &notice.subject, &notice.store, process), notice);
        }
        for notice in last.into_values().filter(|n| n.state == AlertState::Firing) {
            let is_left = self.plan.incidents.iter().any(|i| match i.kind {
                Kind::Relay(relay, Mishap::Killed | Mishap::Stopped)
                    if relay == notice.process.relay =>
                {
                    notice.process.started < i.from
                }
                Kind::Relay(..) => notice.store.is_some() && notice.at < i.until + LATE,
                _ => false,
            });
            let is_left = is_left || self.has_moved(notice);
            self.require(is_left, Rule::UnresolvedAlert, || format!("{notice:?}"));
        }
    }

    /// Returns whether the store has moved after the wake that fired `notice`.
    fn has_moved(&self, notice: &Notice) -> bool {
        let connections = self.trace.connections.iter();
        let mut wakes =
            connections.filter(|c| !c.is_visit && notice.store == Some(store_name(c.store)));
        let is_own = |wake: &Connection| wake.process == notice.process;
        wakes
            .clone()
            .any(|c| is_own(c) && (c.from..=c.until).contains(&notice.at))
            && wakes
                .find(|c| notice.at < c.from)
                .is_some_and(|c| !is_own(c))
    }
}
