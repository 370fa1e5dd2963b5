//! `kill -9` of the broker at random instants, under the load of several producers.
//!
//! The producers' acknowledgements are recorded outside the broker (`ledger`), and finally compared
//! with everything that a reader gets (`reading`, `verdict`).

mod ledger;
mod producer;
mod reading;
mod transactional;
mod verdict;
pub mod wire;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use outbox_broker::client::{Admin, ClientOptions};
use outbox_tests::seed::Seed;
use outbox_tests::servers::{Server, kafka};
use rand::RngExt;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::harness::{PATIENCE, Place};
use ledger::{KINDS, Kind, Ledger, PARTITIONS, PLACES, TOPICS, Unit};
use producer::Producer;
use verdict::Read;
use wire::Wire;

/// Kills in a run; `OUTBOX_BROKER_KILLS` asks for more.
const KILLS: u64 = 20;
/// Producers of each kind.
const PRODUCERS: u64 = 2;
/// The share of starts that are killed before the broker serves.
const STARTS_KILLED: f64 = 0.2;
/// The share of kills after which every byte of the log is verified.
const VERIFIED: f64 = 0.1;

/// The broker, which dies often.
struct Victim {
    place: Place,
    server: Server,
    up: watch::Sender<bool>,
}

impl Victim {
    fn new() -> Self {
        Self {
            place: Place::new(),
            server: Server::empty("outbox-broker", kafka::GREETING).expect("a folder and a port"),
            up: watch::Sender::new(false),
        }
    }

    fn command(&self) -> std::process::Command {
        let address = self.server.address();
        let arguments = ["broker", "--listen", &address, "--data-dir", "data"];
        self.place.command(&arguments)
    }

    fn start(&mut self) {
        let command = self.command();
        self.server.spawn(command).expect("it starts");
        self.up.send_replace(true);
    }

    fn kill(&mut self) {
        self.up.send_replace(false);
        self.server.kill().expect("killed");
    }

    /// Verifies every byte of the log in its current state.
    fn verify(&self, when: &str) {
        let folder = self.server.folder().join("data");
        let folder = folder.to_str().expect("a path in UTF-8");
        let ran = self
            .place
            .run(&["log", "verify", "--json", "--dir", folder]);
        let document = ran.ended_with(0).json();
        let damage = document["damage"].as_array().map(Vec::len);
        assert_eq!(damage, Some(0), "{when}: {document}");
    }
}

impl Drop for Victim {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the end of its log:\n{}", self.server.log_tail());
        }
    }
}

#[test]
fn kill_minus_nine_of_the_broker_breaks_no_promise_to_its_producers() {
    let kills = std::env::var("OUTBOX_BROKER_KILLS");
    let kills = kills.map_or(KILLS, |kills| kills.parse().expect("a number of kills"));
    let mut seed = Seed::from_environment();
    eprintln!("{seed}");
    let runtime = Runtime::new().expect("a runtime");
    let mut victim = Victim::new();
    victim.start();
    runtime.block_on(create_topics(&victim.server.address()));

    let ledger = Arc::new(Ledger::new());
    let stop = Arc::new(AtomicBool::new(false));
    let mut producers = JoinSet::new();
    for number in 0..PRODUCERS * KINDS.len() as u64 {
        let producer = Producer {
            number,
            seed: seed.fork(),
            ledger: ledger.clone(),
            address: victim.server.address(),
            up: victim.up.subscribe(),
            stop: stop.clone(),
            next: 0,
            wire: None,
        };
        let kind = KINDS[number as usize % KINDS.len()];
        producers.spawn_on(producer.run(kind), runtime.handle());
    }
    for kill in 0..kills {
        runtime.block_on(load(&ledger, &mut producers, &mut seed));
        pause(&mut seed, 20_000);
        victim.kill();
        if seed.random_bool(VERIFIED) {
            victim.verify(&format!("after kill {kill} ({seed})"));
        }
        if seed.random_bool(STARTS_KILLED) {
            victim.server.launch(victim.command()).expect("launched");
            pause(&mut seed, 40_000);
            victim.kill();
        }
        victim.start();
    }
    stop.store(true, Ordering::Relaxed);
    runtime.block_on(async {
        while let Some(ended) = timeout(PATIENCE, producers.join_next())
            .await
            .expect("the producers end")
        {
            ended.expect("a producer that did not fail");
        }
    });

    let read = runtime.block_on(read(&victim.server.address()));
    let stopped = victim.server.stop().expect("signalled");
    assert!(stopped, "it stops when it is asked to ({seed})");
    victim.verify("at the end");
    judge(kills, &ledger, &read, &seed);
}

async fn create_topics(address: &str) {
    let mut admin = Admin::connect(&ClientOptions::new(address))
        .await
        .expect("an administrator");
    for (topic, flush) in TOPICS {
        // Small segments, so that kills hit segment rolls.
        let configs = [("flush", flush), ("segment.bytes", "1048576")];
        let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let partitions = Some(PARTITIONS as i32);
        let created = admin.create_topic(topic, partitions, &configs).await;
        created.expect("a topic");
    }
}

/// Waits for a random number of responses.
async fn load(ledger: &Ledger, producers: &mut JoinSet<()>, seed: &mut Seed) {
    let mut settled = ledger.settled();
    let goal = *settled.borrow() + seed.random_range(1..300);
    let answered = settled.wait_for(|settled| *settled >= goal);
    tokio::select! {
        answered = timeout(PATIENCE, answered) => {
            let answered = answered.unwrap_or_else(|_| panic!("nothing is answered ({seed})"));
            answered.expect("the ledger is there");
        }
        Some(ended) = producers.join_next() => {
            ended.unwrap_or_else(|error| panic!("a producer failed: {error} ({seed})"));
            panic!("a producer ended by itself ({seed})");
        }
    }
}

/// The random instant of a kill: up to `micros` µs from now.
fn pause(seed: &mut Seed, micros: u64) {
    std::thread::sleep(Duration::from_micros(seed.random_range(0..micros)));
}

async fn read(address: &str) -> Read {
    let mut wire = Wire::connect(address).await.expect("a connection");
    let (mut everything, mut committed) = (Vec::new(), Vec::new());
    for place in 0..PLACES {
        everything.push(reading::everything(&mut wire, place).await);
        committed.push(reading::committed(&mut wire, place).await);
    }
    Read {
        everything,
        committed,
    }
}

fn judge(kills: u64, ledger: &Ledger, read: &Read, seed: &Seed) {
    let (units, ids) = ledger.take();
    let broken = verdict::broken(&units, read);
    let first: Vec<_> = broken.iter().take(10).collect();
    assert!(
        broken.is_empty(),
        "{} promises are broken ({seed}): {first:#?}",
        broken.len()
    );
    let unique: HashSet<_> = ids.iter().collect();
    assert_eq!(unique.len(), ids.len(), "a producer id came twice ({seed})");
    eprintln!("{kills} kills, {} answers lost", ledger.lost());
    for kind in KINDS {
        tell(kind, &units, read, kills);
    }
    assert!(ledger.lost() >= kills, "the kills took hardly an answer");
}

/// Prints how many units of one kind were checked, and asserts that they were enough.
fn tell(kind: Kind, units: &[Unit], read: &Read, kills: u64) {
    let count = verdict::count(kind, units, read);
    eprintln!("{kind:?}: {count:?}");
    assert!(count.done >= kills, "{kind:?}: {count:?} shows nothing");
    let undone = count.undone > 0;
    assert_eq!(undone, kind == Kind::Transactional, "{kind:?}: {count:?}");
}
