//! Plays a plan with real relays, and records what the brokers and the operator see.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{
    Admin, Alert, AlertSink, AlertState, Answer, Batch, Broker, Capabilities, CheckError, Clock,
    Destination, Message, Outcome, Seq,
};
use outbox_operations::difference::Configured;
use outbox_operations::fleet::{Skips, catch_up};
use outbox_relay::{AlertOptions, MaintenanceOptions, Relay, RelayOptions, StoreOptions};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::admin::MemoryAdmin;
use super::plan::{Plan, QUIET, Replica, Role};
use crate::memory::{MemoryStore, TestClock, destination};
use crate::plan::Millis;

/// The time between two looks at the store, and between two commits.
const TICK: Millis = 100;

/// What the store knows of its relays.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Rules {
    /// Their configurations, as PostgreSQL and MySQL do.
    Fleet,
    /// Nothing, as every store of 1.2.0.
    LastStartWins,
}

#[derive(Debug, PartialEq)]
pub struct Commit {
    pub at: Millis,
    pub seq: Seq,
    /// The index of the replica whose application made it.
    pub replica: usize,
    pub topic: String,
    pub key: u8,
}

#[derive(Debug, PartialEq)]
pub struct Record {
    pub at: Millis,
    pub seq: Seq,
    /// The index of the replica whose relay sent it to its broker.
    pub replica: usize,
}

#[derive(Debug, Default, PartialEq)]
pub struct Trace {
    pub messages: Vec<Commit>,
    pub records: Vec<Record>,
    /// The alerts that fired, and the relays that failed.
    pub alerts: Vec<(Millis, String)>,
    /// When a destination's topics had changed.
    pub route_changes: Vec<Millis>,
    /// The retention of each round of maintenance that removed messages.
    pub removals: Vec<(Millis, Duration)>,
    /// What `outbox destination catch-up` sent at the end, because `outbox status` asked for it.
    pub caught_up: Vec<String>,
}

#[derive(Clone)]
struct World {
    clock: TestClock,
    store: MemoryStore,
    trace: Arc<Mutex<Trace>>,
}

pub fn run(plan: &Plan, rules: Rules) -> Trace {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(play(plan, rules))
}

async fn play(plan: &Plan, rules: Rules) -> Trace {
    let clock = TestClock::new();
    let mut store = MemoryStore::new(Arc::new(clock.clone()));
    let admin = Arc::new(MemoryAdmin {
        store: store.clone(),
        rules,
        state: Mutex::default(),
    });
    store.admin = Some(admin.clone());
    let trace = Arc::default();
    let world = World {
        clock,
        store,
        trace,
    };
    let mut relays = JoinSet::new();
    for (index, replica) in plan.replicas.iter().enumerate() {
        relays.spawn((world.clone()).live(index, replica.clone(), plan.catches_up, plan.seed));
    }
    let rng = &mut StdRng::seed_from_u64(plan.seed);
    world.watch(plan.ends, || world.commit(plan, rng)).await;
    world.watch(plan.ends + QUIET, || ()).await;
    world.follow_hints(&*admin).await;
    world.watch(plan.ends + QUIET + 3_000, || ()).await;
    relays.shutdown().await;
    std::mem::take(&mut *world.trace())
}

impl World {
    fn now(&self) -> Millis {
        self.clock.boot().as_millis() as Millis
    }

    fn trace(&self) -> MutexGuard<'_, Trace> {
        self.trace.lock().expect("never poisoned")
    }

    async fn until(&self, time: Millis) {
        sleep(Duration::from_millis(
            time.saturating_sub(self.now()).min(1 << 30),
        ))
        .await;
    }

    /// Calls `tick` and notes the store's changes until `end`.
    async fn watch(&self, end: Millis, mut tick: impl FnMut()) {
        let routes = || {
            let tables = self.store.tables();
            Vec::from_iter(tables.destinations.values().map(|rows| rows.routes.clone()))
        };
        while self.now() < end {
            let before = routes();
            tick();
            self.until(self.now() + TICK).await;
            let (now, mut trace) = (self.now(), self.trace());
            trace
                .route_changes
                .extend((routes() != before).then_some(now));
            let rounds = std::mem::take(&mut self.store.tables().rounds).into_iter();
            let removals = rounds.filter(|round| round.removes);
            (trace.removals).extend(removals.map(|round| (now, round.retention)));
        }
    }

    /// Has one running application commit a message.
    fn commit(&self, plan: &Plan, rng: &mut StdRng) {
        let at = self.now();
        let runs = |r: &Replica| r.role != Role::Stray && (r.commits_from..r.ends).contains(&at);
        let running: Vec<_> = (0..plan.replicas.len())
            .filter(|index| runs(&plan.replicas[*index]))
            .collect();
        let Some(&replica) = running.get(rng.random_range(0..running.len().max(1))) else {
            return;
        };
        let topics = &plan.replicas[replica].config.topics;
        let topic = topics[rng.random_range(0..topics.len())].clone();
        let key = rng.random_range(0..3);
        let seq = (self.store).enqueue(Message::bytes(&topic, "x").key(format!("{key}")));
        self.trace().messages.push(Commit {
            at,
            seq,
            replica,
            topic,
            key,
        });
    }

    /// Sends skipped messages, if the status reports any.
    async fn follow_hints(&self, admin: &dyn Admin) {
        let Some(fleet) = admin.fleet() else { return };
        let roster = fleet.roster().await.expect("in memory");
        for (name, finding) in outbox_core::fleet::findings(&roster) {
            if finding.check == "skipped" {
                let done = catch_up(admin, &name, Skips::Send).await;
                self.trace()
                    .caught_up
                    .extend(done.expect("declared").topics);
            }
        }
    }

    async fn live(self, index: usize, replica: Replica, catches_up: bool, seed: u64) {
        self.until(replica.starts).await;
        let relay = self.relay(index, &replica, catches_up, seed);
        let shutdown = CancellationToken::new();
        let end = async {
            self.until(replica.ends).await;
            if !replica.is_killed {
                shutdown.cancel();
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            () = end => {}
            ended = relay.run(shutdown.clone()) => match ended {
                Ok(()) => assert!(shutdown.is_cancelled(), "{replica:?} ended unasked"),
                Err(error) => self.trace().alerts.push((self.now(), error.to_string())),
            },
        }
    }

    fn relay(&self, index: usize, replica: &Replica, catches_up: bool, seed: u64) -> Relay {
        let config = &replica.config;
        let patterns = config.topics.iter().map(|t| t.parse().expect("valid"));
        let declared = Destination {
            patterns: patterns.collect(),
            broker: format!("test://{}", config.broker),
            ..destination(config.destination)
        };
        let mut configured = Configured::new(declared, false);
        configured.catches_up = catches_up;
        let mut store_options = StoreOptions::default();
        store_options.destinations = vec![configured];
        store_options.records_history = false;
        let options = RelayOptions {
            instance: replica.name.clone(),
            clock: Arc::new(self.clock.clone()),
            seed: Some(seed + index as u64),
            poll_busy: Duration::from_millis(100),
            poll_idle: Duration::from_millis(200),
            alerts: AlertOptions {
                sinks: vec![Arc::new(self.clone())],
                interval: Duration::from_secs(1),
                ..AlertOptions::default()
            },
            maintenance: Some(MaintenanceOptions {
                interval: Duration::from_secs(2),
                retention: Duration::from_secs(3_600 * config.retention_hours),
                retention_at: None,
            }),
            ..RelayOptions::default()
        };
        let broker: Arc<dyn Broker> = Arc::new(Connection(self.clone(), index));
        let brokers = BTreeMap::from([(config.destination.to_owned(), broker)]);
        Relay::new(Arc::new(self.store.clone()), brokers, options).with_store_options(store_options)
    }
}

#[async_trait]
impl AlertSink for World {
    fn name(&self) -> &str {
        "ledger"
    }

    async fn send(&self, alert: &Alert) -> Result<(), Box<dyn Error + Send + Sync>> {
        if alert.state == AlertState::Firing {
            self.trace().alerts.push((self.now(), alert.text.clone()));
        }
        Ok(())
    }
}

/// One replica's connection to its broker, which accepts everything and drops no duplicates.
struct Connection(World, usize);

#[async_trait]
impl Broker for Connection {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            fences: false,
            drops_duplicates: false,
        }
    }

    async fn check(&self) -> Result<(), CheckError> {
        Ok(())
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        let Self(world, replica) = self;
        let (at, replica) = (world.now(), *replica);
        let records = batch.messages.iter().map(|m| Record {
            at,
            seq: m.seq,
            replica,
        });
        world.trace().records.extend(records);
        sleep(Duration::from_millis(5)).await;
        Answer {
            outcomes: vec![Outcome::Sent { duplicate: false }; batch.messages.len()],
            stopped: None,
        }
    }
}
