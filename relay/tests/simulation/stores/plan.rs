//! What happens in a run with many stores, and how a seed draws it.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::plan::Millis;
use crate::random::pick;

/// The relays' settings.
pub const VISIT_INTERVAL: Millis = 10_000;
pub const IDLE_AFTER: Millis = 3_000;
pub const TIME_SLICE: Millis = 1_000;
pub const LEASE_TTL: Millis = 5_000;

/// Every incident and transaction has ended.
pub const HEALED: Millis = 150_000;
/// From here to the end, every store is idle.
pub const QUIET: Millis = 240_000;
pub const END: Millis = QUIET + 8 * VISIT_INTERVAL;

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub relays: usize,
    pub routes: usize,
    /// The server of each store.
    pub servers: Vec<usize>,
    /// Stores that may be awake, and visits that may be in progress, for each relay and server.
    pub slots: usize,
    pub visits: usize,
    /// Each store is visited more often, up to one visit a second for all stores.
    pub is_paced: bool,
    /// In the order in which they begin. A message's payload is its index.
    pub messages: Vec<Planned>,
    pub incidents: Vec<Incident>,
}

#[derive(Clone, Copy, Debug)]
pub struct Planned {
    pub store: usize,
    pub key: usize,
    pub begins: Millis,
    pub ends: Millis,
    pub commits: bool,
    pub due: Option<Millis>,
    /// Attempts that each broker fails.
    pub failures: usize,
    /// The relay that gets a wake-up notification at the commit.
    pub rings: Option<usize>,
}

#[derive(Clone, Copy, Debug)]
pub struct Incident {
    pub from: Millis,
    pub until: Millis,
    pub kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    Relay(usize, Mishap),
    Store(usize, Ailment),
    /// It rejects connections, or is silent.
    Server {
        server: usize,
        is_silent: bool,
    },
    Broker(usize),
}

/// A relay that is killed or stopped is replaced at the end, by one with another name.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Mishap {
    Killed,
    Stopped,
    /// Its calls to all stores stall, while its clock runs.
    Frozen,
    CannotReach(usize),
    Lacks(usize),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Ailment {
    /// No relay has it.
    Removed,
    Unmigrated,
    Hanging,
    /// Only visits work.
    Unopenable,
    /// Sessions are rejected until an operator acts.
    Copied,
    /// Sessions fail, but heartbeats work.
    Corrupt,
}

impl Planned {
    fn plain(store: usize, key: usize, at: Millis) -> Self {
        Self {
            store,
            key,
            begins: at,
            ends: at,
            commits: true,
            due: None,
            failures: 0,
            rings: None,
        }
    }
}

pub fn store_name(store: usize) -> String {
    format!("tenant_{store:02}")
}

pub fn server_name(server: usize) -> String {
    format!("db{server}:5432")
}

impl Plan {
    pub fn at(&self, now: Millis) -> impl Iterator<Item = &Incident> {
        let all = self.incidents.iter();
        all.filter(move |incident| (incident.from..incident.until).contains(&now))
    }

    pub fn has(&self, kind: Kind, now: Millis) -> bool {
        self.at(now).any(|incident| incident.kind == kind)
    }

    pub fn lacks(&self, relay: usize, store: usize, now: Millis) -> bool {
        self.has(Kind::Store(store, Ailment::Removed), now)
            || self.has(Kind::Relay(relay, Mishap::Lacks(store)), now)
    }

    /// Returns whether an incident keeps `relay` from serving `store`.
    pub fn hinders(&self, kind: Kind, relay: usize, store: usize) -> bool {
        match kind {
            Kind::Relay(other, _) if other != relay => false,
            Kind::Relay(_, Mishap::CannotReach(server)) | Kind::Server { server, .. } => {
                self.servers[store] == server
            }
            Kind::Relay(_, Mishap::Lacks(other)) | Kind::Store(other, _) => other == store,
            Kind::Relay(..) | Kind::Broker(_) => true,
        }
    }

    /// Two relays and six stores: a busy store, wake-up notifications, a scheduled message and a
    /// server's outage.
    pub fn sample() -> Self {
        let stream = (19_000..35_000).step_by(100);
        let mut messages: Vec<_> = stream.map(|at| Planned::plain(0, 0, at)).collect();
        for store in 0..6 {
            messages.push(Planned::plain(store, 0, 21_000));
            messages.push(Planned {
                rings: Some(0),
                ..Planned::plain(store, 0, 60_000 + 4_000 * store as Millis)
            });
        }
        messages.push(Planned {
            due: Some(HEALED + 20_000),
            ..Planned::plain(1, 1, 50_000)
        });
        messages.sort_by_key(|message| message.begins);
        let kind = Kind::Server {
            server: 0,
            is_silent: false,
        };
        let (from, until) = (90_000, HEALED);
        Self {
            seed: 0,
            relays: 2,
            routes: 1,
            servers: vec![0; 6],
            slots: 1,
            visits: 2,
            is_paced: false,
            messages,
            incidents: vec![Incident { from, until, kind }],
        }
    }

    pub fn draw(seed: u64) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let (stores, servers) = (pick(rng, &[1, 3, 6, 12, 36]), rng.random_range(1..=3));
        let mut plan = Self {
            seed,
            relays: rng.random_range(1..=3),
            routes: pick(rng, &[1, 1, 2]),
            servers: (0..stores).map(|_| rng.random_range(0..servers)).collect(),
            slots: pick(rng, &[1, 2, 4]),
            visits: pick(rng, &[2, 4]),
            is_paced: seed % 3 == 2,
            messages: Vec::new(),
            incidents: Vec::new(),
        };
        for _ in 0..pick(rng, &[0, 1, 1, 1, 2, 3, 8]) {
            plan.add_incident(rng);
        }
        for _ in 0..rng.random_range(10..40) {
            plan.add_burst(rng);
        }
        if rng.random_bool(0.3) {
            let from = plan
                .incidents
                .first()
                .map_or(0, |i| i.from.saturating_sub(10_000));
            let (store, times) = (
                rng.random_range(0..stores),
                (from..from + 40_000).step_by(100),
            );
            let stream = times.map(|at| Planned::plain(store, at as usize % 7, at));
            plan.messages.extend(stream);
        }
        plan.messages.sort_by_key(|message| message.begins);
        plan
    }

    fn add_incident(&mut self, rng: &mut StdRng) {
        use Ailment::{Copied, Corrupt, Hanging, Removed, Unmigrated, Unopenable};
        use Mishap::{CannotReach, Frozen, Killed, Lacks, Stopped};
        let store = rng.random_range(0..self.servers.len());
        let (server, is_silent) = (self.servers[store], rng.random());
        let mishaps = [Killed, Stopped, Frozen, CannotReach(server), Lacks(store)];
        let ailments = [Removed, Unmigrated, Hanging, Unopenable, Copied, Corrupt];
        let kind = match rng.random_range(0..10) {
            0..4 => Kind::Relay(rng.random_range(0..self.relays), pick(rng, &mishaps)),
            4..7 => Kind::Store(store, pick(rng, &ailments)),
            7..9 => Kind::Server { server, is_silent },
            _ => Kind::Broker(rng.random_range(0..self.routes)),
        };
        // From 0 on, a stopped relay is one that joins, and a removed store one that is added.
        let from = rng.random_range(0..HEALED - 30_000) * pick(rng, &[0, 1, 1, 1]);
        let until = HEALED.min(from + pick(rng, &[700, 6_000, 20_000, 80_000, HEALED]));
        self.incidents.push(Incident { from, until, kind });
        // Some faults show only when there is something to send.
        self.messages.push(Planned::plain(store, 0, from + 100));
    }

    fn add_burst(&mut self, rng: &mut StdRng) {
        let mut store = rng.random_range(0..self.servers.len());
        let mut at = rng.random_range(0..HEALED - 5_000);
        // Some bursts meet a store that is about to become dormant, or has just done so.
        if let Some(last) = self.messages.last().filter(|_| rng.random_bool(0.4)) {
            store = last.store;
            at = (HEALED - 5_000).min(last.ends + IDLE_AFTER + rng.random_range(0..IDLE_AFTER));
        }
        let rings = rng
            .random_bool(0.4)
            .then(|| rng.random_range(0..self.relays));
        for _ in 0..pick(rng, &[1, 1, 2, 5, 40]) {
            let mut message = Planned::plain(store, rng.random_range(0..4), at);
            message.rings = rings;
            match rng.random_range(0..40) {
                0 => message.due = Some(at + rng.random_range(0..40_000)),
                1 => message.failures = rng.random_range(1..=2),
                2 => {
                    message.ends += rng.random_range(1..5_000);
                    message.commits = rng.random_bool(0.7);
                }
                _ => {}
            }
            self.messages.push(message);
        }
    }
}
