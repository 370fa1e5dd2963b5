//! Runs `paging` against a simulated server in small random steps, and checks that every committed
//! message is handed out once and in order.
//!
//! - `server` models PostgreSQL's xids, snapshots, locks and sequence.
//! - `writers` are the cluster's other transactions, which advance one step at a time.
//! - `table` runs the reader's statements. Writers run between any two of them.
//! - `cached` adds the cache of `sharing`, in every second run.
//! - `session` drives the reader: pages, delayed settlements, crashes and copies.
//! - `guarantees` checks the output against the server's state alone.
//! - `faults` each break one rule that reading relies on. Each must be detected, because a
//!   simulation that cannot fail proves nothing.
//!
//! A failure names its seed, and `OUTBOX_TEST_SEED` repeats it. `OUTBOX_SIMULATION_STEPS` runs
//! longer. The simulation uses private items, so `src/lib.rs` includes it in the library's tests.

mod cached;
mod faults;
mod guarantees;
mod random;
mod server;
mod session;
mod table;
mod writers;

use std::time::Duration;

use outbox_core::PageLimit;

use cached::Shared;
use faults::Fault;
use guarantees::Violation;
use outbox_test_servers::depth;
use random::Random;
use session::{Behavior, Session};
use table::{Cost, World};

/// Steps of one seed.
const STEPS_EACH: u64 = 20_000;

/// Steps of all seeds, unless the environment asks for more.
const STEPS: u64 = 1_000_000;

/// Each fault must be detected within this many seeds. Most are within the first ten.
const FAULT_SEEDS: u64 = 200;

/// At most one in this many messages may be a duplicate of a settled one.
const REPEATED_ONE_IN: u64 = 50;

/// The totals of one or more runs.
#[derive(Debug, Default)]
struct Totals {
    steps: u64,
    handed_out: u64,
    /// Settled messages that came again after a crash.
    repeated: u64,
    /// Pages that came from other sessions' statements.
    shared: u64,
}

/// Runs random writers while the reader reads, settles and crashes. Finally all transactions end,
/// and the reader catches up.
fn run(seed: u64, fault: Option<Fault>) -> Result<Totals, Violation> {
    let mut world = World::new(Random::new(seed), fault);
    let mut session = Session::new(behavior(&mut world.random));
    let shares = fault.map_or(seed % 2 == 1, |fault| fault == Fault::SequenceAfterSnapshot);
    session.shared = shares.then(Shared::new);
    while world.steps < STEPS_EACH {
        if world.random.one_in(500) {
            world.writers.change(&mut world.random);
            world.others = world.random.pick(&[1, 4, 15, 60]);
            session.behavior = behavior(&mut world.random);
        }
        world.others_run();
        session.act(&mut world)?;
    }
    world.others = 0;
    world.writers.end_all(&mut world.server, &mut world.random);
    session.drain(&mut world)?;
    Ok(Totals {
        steps: world.steps,
        handed_out: world.guarantees.handed_out,
        repeated: world.guarantees.repeated,
        shared: session.shared.map_or(0, |shared| shared.hits),
    })
}

fn behavior(random: &mut Random) -> Behavior {
    Behavior {
        limit: PageLimit {
            rows: random.pick(&[1, 3, 40, 1_000, 8_192]),
            bytes: random.pick(&[1, 500, 20_000, 8 << 20]),
        },
        read_ahead: random.pick(&[2, 20, 500, 20_000]),
        settles: random.pick(&[2, 5, 30]),
        crashes: random.pick(&[20, 200, 1_000_000]),
        window: random.pick(&[100, 5_000, 1_000_000]),
    }
}

fn from_environment(name: &str) -> Option<u64> {
    std::env::var(name)
        .ok()
        .map(|text| text.parse().expect("a number"))
}

#[test]
fn every_committed_message_comes_out_once_and_in_order() {
    let steps = from_environment("OUTBOX_SIMULATION_STEPS").unwrap_or(depth(STEPS / 5, STEPS));
    let first = outbox_test_servers::seed();
    let mut totals = Totals::default();
    for seed in first.. {
        let one = run(seed, None)
            .unwrap_or_else(|violation| panic!("{violation}\nreplay with OUTBOX_TEST_SEED={seed}"));
        totals.steps += one.steps;
        totals.handed_out += one.handed_out;
        totals.repeated += one.repeated;
        totals.shared += one.shared;
        if totals.steps >= steps {
            break;
        }
    }
    let rare = totals.repeated < totals.handed_out / REPEATED_ONE_IN;
    assert!(rare, "from seed {first}, too many came again: {totals:?}");
    assert!(totals.shared > 100, "{totals:?}");
}

#[test]
fn every_loosened_rule_is_noticed() {
    let noticed = |fault| (0..FAULT_SEEDS).any(|seed| run(seed, Some(fault)).is_err());
    let missed: Vec<Fault> = Fault::ALL
        .into_iter()
        .filter(|&fault| !noticed(fault))
        .collect();
    assert_eq!(missed, []);
}

/// One transaction stays open, and a million seqs roll back around what others commit.
#[test]
fn a_forgotten_transaction_and_a_million_rolled_back_seqs_cost_next_to_nothing() {
    let mut world = World::new(Random::new(1), None);
    world.others = 0;
    let mut session = Session::new(Behavior {
        limit: PageLimit::default(),
        read_ahead: usize::MAX,
        settles: 1,
        crashes: usize::MAX,
        window: 1_000_000,
    });
    let forgotten = enqueue(&mut world, 1);
    for turn in 1..=100_000 {
        let rolled_back = enqueue(&mut world, 10);
        let committed = enqueue(&mut world, 1);
        world.server.end(rolled_back, false);
        world.server.end(committed, true);
        world.now += Duration::from_millis(1);
        if turn % 10 == 0 {
            session.poll(&mut world).expect("nothing is broken");
        }
        if turn % 20 == 0 {
            session.settle_all(&mut world);
        }
    }
    let Cost {
        range_reads,
        late_reads,
        read_again,
    } = world.cost;
    assert_eq!(range_reads, 10_000, "one for each page");
    assert!(
        late_reads < range_reads / 20,
        "{late_reads} statements more for {range_reads} pages"
    );
    assert!(read_again < 100_000, "{read_again} rows were read again");
    world.server.end(forgotten, true);
    session.drain(&mut world).expect("nothing is lost");
}

fn enqueue(world: &mut World, rows: usize) -> u32 {
    let transaction = world.server.begin();
    world.server.lock_table(transaction);
    world.server.take_xid(transaction);
    (0..rows).for_each(|_| world.server.nextval(transaction, 1, true));
    transaction
}
