//! What a seed draws: the life of a service's replicas, and who else turns up at its database.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::plan::Millis;

/// The quiet time after each act. A change applies within a lease TTL of the last old relay's end,
/// and a killed relay looks alive for another.
pub const QUIET: Millis = 15_000;

/// The service that deploys.
pub const SHOP: &str = "shop";

/// What a relay's file says.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    pub destination: &'static str,
    pub topics: Vec<String>,
    pub broker: String,
    pub retention_hours: u64,
}

/// Whose relay it is.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Role {
    /// The shop's, with settings that all its replicas have at some time.
    Deployed,
    /// The shop's, with settings that are withdrawn before all replicas have them.
    Canary,
    /// A developer's. It has no application.
    Stray,
    /// Another service's.
    Neighbor,
}

/// One run of an application and its relay. The application commits from `commits_from` on.
#[derive(Clone, Debug)]
pub struct Replica {
    pub name: String,
    pub role: Role,
    pub config: Config,
    pub commits_from: Millis,
    pub starts: Millis,
    pub ends: Millis,
    pub is_killed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Act {
    /// Replaces the replicas one by one.
    Deploy,
    /// Does the same, with the settings from before the last deploy.
    Rollback,
    /// Stops every replica first.
    Recreate,
    Canary,
    Stray,
    Neighbor,
}

#[derive(Debug)]
pub struct Plan {
    pub seed: u64,
    pub catches_up: bool,
    pub acts: Vec<(Millis, Act)>,
    pub replicas: Vec<Replica>,
    /// The shop's settings in the order of their deploys.
    pub deployed: Vec<Config>,
    pub ends: Millis,
}

struct Author {
    rng: StdRng,
    plan: Plan,
    now: Millis,
    /// The shop's running replicas, as indexes into the plan's.
    running: Vec<usize>,
}

impl Plan {
    pub fn draw(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let first = Config {
            destination: SHOP,
            topics: vec!["orders".to_owned()],
            broker: "first".to_owned(),
            retention_hours: 168,
        };
        let plan = Self {
            seed,
            catches_up: rng.random_bool(0.7),
            acts: Vec::new(),
            replicas: Vec::new(),
            deployed: vec![first.clone()],
            ends: 0,
        };
        let mut author = Author {
            rng,
            plan,
            now: 3_000,
            running: Vec::new(),
        };
        for _ in 0..author.rng.random_range(2..=4) {
            let replica = author.start(Role::Deployed, &first);
            author.running.push(replica);
            author.wait(300);
        }
        for _ in 0..3 {
            author.now += QUIET;
            author.act();
        }
        author.plan.ends = author.now + QUIET;
        author.plan
    }
}

impl Author {
    fn act(&mut self) {
        use Act::{Canary, Deploy, Neighbor, Recreate, Rollback, Stray};
        let acts = [
            Deploy, Deploy, Rollback, Rollback, Recreate, Canary, Stray, Neighbor,
        ];
        let act = acts[self.rng.random_range(0..acts.len())];
        self.plan.acts.push((self.now, act));
        let current = self.plan.deployed.last().expect("the first").clone();
        let changed = self.change(&current);
        match act {
            Deploy => self.roll(changed),
            Rollback => {
                let earlier = self.plan.deployed.iter().nth_back(1).cloned();
                self.roll(earlier.unwrap_or(changed));
            }
            Recreate => self.recreate(changed),
            Canary => self.visit(Role::Canary, &changed),
            Stray => {
                let stray = Config {
                    broker: "laptop".to_owned(),
                    retention_hours: 1,
                    ..current
                };
                self.visit(Role::Stray, &stray);
            }
            Neighbor => {
                let number = self.plan.acts.len();
                let neighbor = Config {
                    // Its file may be a copy of the shop's.
                    destination: [SHOP, ["a", "b", "c"][number - 1]][self.rng.random_range(0..2)],
                    topics: vec![format!("invoices-{number}")],
                    broker: format!("neighbor-{number}"),
                    retention_hours: 24,
                };
                self.start(Role::Neighbor, &neighbor);
            }
        }
    }

    /// Returns settings with a new topic, a new broker, another retention, or several of those.
    fn change(&mut self, current: &Config) -> Config {
        let (mut next, number) = (current.clone(), self.plan.acts.len());
        let changes = self.rng.random_range(1..8);
        if changes & 1 != 0 {
            next.topics.push(format!("topic-{number}"));
        }
        if changes & 2 != 0 {
            next.broker = format!("broker-{number}");
        }
        if changes & 4 != 0 {
            next.retention_hours = [48, 720][self.rng.random_range(0..2)];
        }
        next
    }

    fn roll(&mut self, next: Config) {
        let surges: bool = self.rng.random();
        for slot in 0..self.running.len() {
            let old = self.running[slot];
            if !surges {
                self.stop(old);
                self.wait(2_000);
            }
            self.running[slot] = self.start(Role::Deployed, &next);
            self.wait(4_000);
            if surges {
                self.stop(old);
            }
            for later in slot + 1..self.running.len() {
                self.maybe_restart(later);
            }
        }
        self.plan.deployed.push(next);
    }

    fn recreate(&mut self, next: Config) {
        for replica in self.running.clone() {
            self.stop(replica);
        }
        self.wait(8_000);
        for slot in 0..self.running.len() {
            self.running[slot] = self.start(Role::Deployed, &next);
            self.wait(100);
        }
        self.plan.deployed.push(next);
    }

    /// One relay comes and goes, while the shop's restart.
    fn visit(&mut self, role: Role, config: &Config) {
        let visitor = self.start(role, config);
        for slot in 0..self.running.len() {
            self.wait(6_000);
            self.maybe_restart(slot);
        }
        self.wait(6_000);
        self.stop(visitor);
    }

    fn maybe_restart(&mut self, slot: usize) {
        if self.rng.random() {
            let old = self.running[slot];
            let Replica { name, config, .. } = self.plan.replicas[old].clone();
            self.stop(old);
            self.wait(2_000);
            let new = self.start(Role::Deployed, &config);
            self.running[slot] = new;
            // A container that restarts in its pod keeps its name.
            if self.plan.replicas[old].is_killed {
                self.plan.replicas[new].name = name;
            }
            self.wait(2_000);
        }
    }

    fn start(&mut self, role: Role, config: &Config) -> usize {
        let index = self.plan.replicas.len();
        self.plan.replicas.push(Replica {
            name: format!("relay-{index}"),
            role,
            config: config.clone(),
            commits_from: self.now - self.rng.random_range(0..3_000),
            starts: self.now,
            ends: Millis::MAX,
            is_killed: false,
        });
        index
    }

    fn stop(&mut self, replica: usize) {
        let replica = &mut self.plan.replicas[replica];
        (replica.ends, replica.is_killed) = (self.now, self.rng.random_bool(0.25));
    }

    fn wait(&mut self, longest: Millis) {
        self.now += self.rng.random_range(1..=longest);
    }
}
