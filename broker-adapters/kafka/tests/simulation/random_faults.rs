//! Concurrent calls under random faults. A seed draws the faults, and the sockets add their timing.

use std::collections::{HashMap, HashSet};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Notify;

use super::*;

const BROKERS: usize = 3;
const CALLERS: Seq = 5;
const KEYS: Seq = 4 * CALLERS;
const MESSAGES: Seq = 200;

/// Sends the messages of its own keys in small calls. Those keys share partitions with other
/// callers.
async fn caller(broker: Arc<dyn Broker>, number: Seq, cancel: Arc<Notify>) {
    let seqs = (0..MESSAGES).filter(|seq| seq % CALLERS == number);
    let all: Vec<_> = seqs
        .map(|seq| message(seq, Some(&(seq % KEYS).to_string())))
        .collect();
    for mut messages in all.chunks(2 + number as usize).map(<[_]>::to_vec) {
        while !messages.is_empty() {
            tokio::select! {
                () = call(&*broker, &mut messages) => {}
                () = cancel.notified() => {}
            }
        }
    }
}

/// Only cancelled calls and repeatedly dropped connections can cause duplicates. Odd seeds have
/// them.
async fn run(seed: u64) {
    let (mut cluster, mut rng) = (Cluster::start(BROKERS).await, StdRng::seed_from_u64(seed));
    let (broker, cancel) = (connect(&cluster.address()), Arc::new(Notify::new()));
    let callers = (0..CALLERS).map(|number| caller(broker.clone(), number, cancel.clone()));
    let (callers, is_harsh) = (JoinSet::from_iter(callers), seed % 2 == 1);
    let handle = |cluster: &mut Cluster, produce: Produce| match rng.random_range(0..30) {
        0 => {
            cluster.store(&produce);
            produce.fail(Code::RequestTimedOut);
        }
        1 => produce.fail(Code::NotEnoughReplicas),
        2 | 3 => {
            let (partition, leader) = (
                rng.random_range(0..PARTITIONS),
                rng.random_range(0..BROKERS),
            );
            for view in cluster.views().iter_mut() {
                view[partition] = (leader, view[partition].1 + 1);
            }
            cluster.accept(produce);
        }
        4 | 5 if is_harsh => drop(cluster.store(&produce)),
        6 if is_harsh => drop(produce),
        7 | 8 if is_harsh => {
            cancel.notify_one();
            cluster.accept(produce);
        }
        _ => cluster.accept(produce),
    };
    serve(&mut cluster, callers.join_all(), handle).await;

    let (mut seen, mut last) = (HashSet::new(), HashMap::new());
    for &seq in cluster.logs.iter().flat_map(|log| &log.seqs) {
        assert!(
            seen.insert(seq) || is_harsh,
            "seed {seed}: {seq} is stored twice"
        );
        assert!(
            seq < KEYS || seen.contains(&(seq - KEYS)),
            "seed {seed}: {seq} is early"
        );
        last.insert(seq % KEYS, seq);
    }
    assert_eq!(seen.len() as Seq, MESSAGES, "seed {seed}");
    assert!(
        last.values().all(|seq| *seq >= MESSAGES - KEYS),
        "seed {seed}: a key ends with an old message"
    );
}

#[test]
fn overlapping_calls_keep_order_and_sequence_numbers() {
    let seeds = std::env::var("OUTBOX_SIMULATE_SEEDS").map_or(4, |n| n.parse().expect("a number"));
    for seed in 0..seeds {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.expect("a runtime").block_on(run(seed));
    }
}
