//! Connections are bounded, and an idle store costs only its visits.

use std::collections::BTreeMap;

use super::{Judge, Rule};
use crate::plan::Millis;
use crate::spans::Spans;
use crate::stores::plan::{END, IDLE_AFTER, LEASE_TTL, QUIET, VISIT_INTERVAL};
use crate::stores::world::Connection;

/// Stores that every relay visits often, to find the others.
const ANCHORS: usize = 2;

impl Judge<'_> {
    pub fn connections(&mut self) {
        self.limits();
        self.visits();
        for wake in self.trace.connections.iter().filter(|c| !c.is_visit) {
            self.idleness(wake);
        }
        let leased = &self.trace.leased;
        self.require(leased.is_empty(), Rule::IdleConnection, || {
            format!("stores {leased:?} keep a lease")
        });
    }

    fn limits(&mut self) {
        let mut groups: BTreeMap<_, Vec<Millis>> = BTreeMap::new();
        for new in &self.trace.connections {
            let group = (new.process, self.plan.servers[new.store], new.is_visit);
            let ends = groups.entry(group).or_default();
            ends.retain(|until| *until > new.from);
            ends.push(new.until);
            let limit = match new.is_visit {
                true => self.plan.visits + 1,
                false => self.plan.slots,
            };
            self.require(ends.len() <= limit, Rule::TooManyConnections, || {
                format!("{new:?} exceeds {limit}")
            });
        }
    }

    /// The owner visits once in an interval, the next relay once in four, and the third in eight.
    fn visits(&mut self) {
        let intervals = ((END - QUIET) / VISIT_INTERVAL) as usize;
        let backups: usize = (1..self.plan.relays).map(|n| intervals / (4 * n) + 1).sum();
        let mut counts = vec![(0, 0); self.plan.servers.len()];
        let all = self.trace.connections.iter();
        for connection in all.filter(|c| (QUIET..END).contains(&c.from)) {
            let (visits, wakes) = &mut counts[connection.store];
            *if connection.is_visit { visits } else { wakes } += 1;
        }
        let own = match self.plan.is_paced {
            true => intervals.max((END - QUIET) as usize / 1_000 / counts.len()),
            false => intervals,
        };
        // One wake may be for maintenance, and a visit follows it.
        let often = counts.iter().filter(|c| c.0 > own + backups + 2);
        let text = || format!("visits and wakes of the idle stores: {counts:?}");
        self.require(often.count() <= ANCHORS, Rule::TooManyVisits, text);
        self.require(counts.iter().all(|c| c.1 <= 1), Rule::IdleConnection, text);
    }

    fn idleness(&mut self, wake: &Connection) {
        let all = self.trace.publishes.iter();
        let publishes = all.filter(|p| p.store == wake.store).map(|p| p.until);
        let mut times = vec![wake.from];
        times.extend(publishes.filter(|at| (wake.from..wake.until).contains(at)));
        times.push(wake.until.min(END));
        // A relay may have to wait for another's lease.
        let limit = match (wake.from >= QUIET, self.plan.relays) {
            (true, _) => 1_000,
            (false, 1) => IDLE_AFTER + 2_000,
            (false, _) => LEASE_TTL + 3_000,
        };
        let incidents = self.plan.incidents.iter();
        let failures: Spans = incidents
            .filter(|i| self.plan.hinders(i.kind, wake.process.relay, wake.store))
            .map(|i| (i.from, i.until + 3 * LEASE_TTL))
            .collect();
        for pair in times.windows(2) {
            let deadline = failures.restarting(pair[0], |start| start + limit);
            self.require(pair[1] <= deadline, Rule::IdleConnection, || {
                format!("{wake:?} is idle from {} to {}", pair[0], pair[1])
            });
        }
    }
}
