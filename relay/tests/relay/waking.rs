//! How long a rare message waits, and how many calls of the store it costs, in simulated time.

use std::time::Duration;

use outbox_core::Seq;
use tokio::time::Instant;

use crate::support::long_poll::LongPoll;
use crate::support::{Bed, Running, ScriptedBroker, destination, message, pass};

const MS: Duration = Duration::from_millis(1);

async fn start(long_poll: LongPoll, names: &[&str]) -> (Bed, Running) {
    let destinations: Vec<_> = names.iter().map(|name| destination(name)).collect();
    let bed = Bed::with(ScriptedBroker::plain(), &destinations);
    bed.store.tables().long_poll = long_poll;
    let relay = bed.start("a");
    bed.enqueue("k");
    bed.done().await;
    (bed, relay)
}

/// Commits `seq`, and returns the milliseconds until every destination has sent it.
async fn wait_of(bed: &Bed, seq: Seq) -> u128 {
    let sent = || bed.broker.state().stored.len();
    let (began, expected) = (Instant::now(), sent() + bed.destinations.len());
    bed.store.commit(seq);
    while sent() < expected && began.elapsed().as_secs() < 10 {
        pass(MS).await;
    }
    began.elapsed().as_millis()
}

/// Sends a message about every 3 s. Returns the longest wait in milliseconds, and the calls of the
/// store in a second.
async fn rare_messages(long_poll: LongPoll, names: &[&str]) -> (u128, u64) {
    let (bed, relay) = start(long_poll, names).await;
    let (began, mut longest) = (Instant::now(), 0);
    for n in 0..12 {
        pass((2_900 + 73 * n) * MS).await;
        let seq = bed.store.begin(message("k"));
        longest = longest.max(wait_of(&bed, seq).await);
    }
    relay.stop().await;
    let tables = bed.store.tables();
    let calls = tables.calls + tables.long_polls;
    (longest, calls / began.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn long_poll_wakes_every_destination_with_few_calls() {
    for names in [&["d"][..], &["d", "e", "f"]] {
        let (wait, calls) = rare_messages(LongPoll::Works, names).await;
        assert!(wait <= 5 && calls <= 6, "{wait} ms, {calls} calls a second");
    }
}

#[tokio::test(start_paused = true)]
async fn one_message_starts_no_flood_of_polls() {
    let (wait, calls) = rare_messages(LongPoll::Unsupported, &["d"]).await;
    assert!(
        wait <= 35 && calls <= 45,
        "{wait} ms, {calls} calls a second"
    );
}

#[tokio::test(start_paused = true)]
async fn faulty_long_poll_costs_at_most_a_second_and_a_few_calls() {
    for fault in LongPoll::FAULTS {
        let (wait, calls) = rare_messages(fault, &["d", "e"]).await;
        assert!(
            wait <= 1_000 && calls <= 130,
            "{fault:?}: {wait} ms, {calls}/s"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn late_commit_does_not_wait_for_the_long_poll() {
    let (bed, relay) = start(LongPoll::Works, &["d", "e"]).await;
    for open_ms in [50, 400, 1_100, 5_000] {
        pass(3_000 * MS).await;
        let late = bed.store.begin(message("late"));
        bed.enqueue("k");
        pass(open_ms * MS).await;
        let wait = wait_of(&bed, late).await;
        assert!(wait <= 50, "{wait} ms after {open_ms} ms");
    }
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn stopping_relay_waits_up_to_a_second_for_its_long_poll() {
    for (long_poll, unfinished) in [(LongPoll::Works, 0), (LongPoll::Hangs, 1)] {
        let (bed, relay) = start(long_poll, &["d"]).await;
        pass(1_200 * MS).await;
        let began = Instant::now();
        relay.stop().await;
        assert!(began.elapsed() <= 1_100 * MS, "{:?}", began.elapsed());
        let tables = bed.store.tables();
        assert_eq!(tables.long_polls - tables.long_polls_ended, unfinished);
    }
}

#[tokio::test(start_paused = true)]
async fn steady_traffic_needs_no_long_poll() {
    let (bed, relay) = start(LongPoll::Works, &["d"]).await;
    for _ in 0..500 {
        bed.enqueue("k");
        pass(4 * MS).await;
    }
    let long_polls = bed.store.tables().long_polls;
    assert!(long_polls <= 4, "{long_polls}");
    relay.stop().await;
}
