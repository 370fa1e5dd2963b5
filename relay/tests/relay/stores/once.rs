//! One run over many stores.

use std::time::Duration;

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{Fleet, start};
use crate::support::{Fate, message, pass};

const DEADLINE: Duration = Duration::from_secs(6);

/// Returns the sent messages of each store and whether a backlog remains, or `None` for an error.
async fn drain(fleet: &Fleet, deadline: Option<Duration>) -> Vec<Option<(u64, bool)>> {
    let relay = fleet.relay(fleet.bed.options("once"));
    let run = relay.run_once(deadline, CancellationToken::new());
    let limit = deadline.unwrap_or(Duration::from_secs(120));
    let results = timeout(limit, run).await.expect("it ends in time");
    let results = results.expect("valid options").into_values();
    results
        .map(|r| r.ok().map(|d| (d.sent, d.has_backlog)))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn run_delivers_and_maintains_more_stores_than_it_has_slots() {
    let fleet = Fleet::new(6, "d");
    (0..6).for_each(|store| fleet.enqueue(store, store));
    let expected: Vec<_> = (0..6).map(|sent| Some((sent, false))).collect();
    assert_eq!(drain(&fleet, None).await, expected);
    assert!(!fleet.is_leased());
    for store in 0..6 {
        assert_eq!(fleet.store(store).tables().rounds.len(), 1, "{store}");
    }
}

#[tokio::test(start_paused = true)]
async fn unavailable_store_fails_alone() {
    let fleet = Fleet::new(3, "d");
    (0..3).for_each(|store| fleet.enqueue(store, 1));
    fleet.store(1).tables().down = true;
    for (deadline, sent) in [(Some(DEADLINE), 1), (None, 0)] {
        let healthy = Some((sent, false));
        assert_eq!(drain(&fleet, deadline).await, [healthy, None, healthy]);
    }
}

#[tokio::test(start_paused = true)]
async fn deadline_leaves_backlogs_and_the_next_run_sends_no_duplicate() {
    let fleet = Fleet::new(3, "d");
    fleet.bed.broker.state().pace = Duration::from_millis(10);
    (0..3).for_each(|store| fleet.enqueue(store, 1_000));
    let first = drain(&fleet, Some(DEADLINE)).await;
    assert!(!fleet.is_leased());
    for (first, second) in first.into_iter().zip(drain(&fleet, None).await) {
        let (sent, has_backlog) = first.expect("it works");
        assert_eq!((has_backlog, second), (true, Some((1_000 - sent, false))));
    }
    assert_eq!(fleet.bed.broker.seqs().len(), 3_000);
}

#[tokio::test(start_paused = true)]
async fn unavailable_broker_ends_the_run_although_stores_take_turns() {
    let fleet = Fleet::new(6, "d");
    fleet.bed.broker.state().outage = true;
    (0..6).for_each(|store| fleet.enqueue(store, 1));
    assert_eq!(drain(&fleet, None).await, [Some((0, true)); 6]);
    assert!(!fleet.is_leased());
}

#[tokio::test(start_paused = true)]
async fn bad_message_uses_an_attempt_although_stores_take_turns() {
    let fleet = Fleet::new(6, "d");
    let broker = &fleet.bed.broker;
    broker.script(|m| [Fate::Accept, Fate::Transient][usize::from(m.seq == 1)]);
    for (key, has_used_one) in [("bad", false), ("good", true)] {
        for store in 0..6 {
            fleet.store(store).enqueue(message(key));
        }
        drain(&fleet, None).await;
        for store in 0..6 {
            let attempts = fleet.store(store).tables().destinations["d"].rows[&1].attempts;
            assert_eq!(attempts > 0, has_used_one, "{store}");
        }
        pass(Duration::from_secs(60)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn lease_of_a_live_relay_is_left_alone_and_that_of_a_dead_one_is_taken() {
    let fleet = Fleet::new(1, "d");
    fleet.bed.broker.state().outage = true;
    fleet.enqueue(0, 1);
    let other = start(fleet.relay(fleet.bed.options("other")));
    fleet.bed.until("it leads", || fleet.is_leased()).await;
    assert_eq!(drain(&fleet, None).await, [Some((0, true))]);
    assert_eq!(fleet.store(0).tables().destinations["d"].epoch, 1);

    other.kill().await;
    fleet.bed.broker.state().outage = false;
    assert_eq!(drain(&fleet, None).await, [Some((1, false))]);
}
