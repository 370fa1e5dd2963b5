//! When a relay has the store fire its timers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outbox_relay::Relay;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::support::{Bed, ScriptedBroker, message, pass};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

/// Returns how long it takes until the broker has `count` messages. Time is paused.
async fn until_sent(bed: &Bed, count: usize) -> Duration {
    let began = Instant::now();
    bed.until("the timers fire", || bed.broker.seqs().len() == count)
        .await;
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn timer_fires_on_time_although_a_later_one_was_known() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.store.set_timer(HOUR, message("later"));
    let relay = bed.start("a");
    pass(10 * SECOND).await;
    bed.store.set_timer(Duration::ZERO, message("now"));
    assert!(until_sent(&bed, 1).await < SECOND);
    bed.store.set_timer(5 * SECOND, message("soon"));
    let took = until_sent(&bed, 2).await;
    assert!(
        (5 * SECOND..5 * SECOND + SECOND / 5).contains(&took),
        "{took:?}"
    );
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn waiting_and_held_timers_add_no_calls() {
    let bed = Bed::new(ScriptedBroker::plain());
    let relay = bed.start("a");
    let calls_in_a_minute = async || {
        bed.store.tables().timer_calls = 0;
        pass(60 * SECOND).await;
        bed.store.tables().timer_calls
    };
    let without = calls_in_a_minute().await;
    bed.store.set_timer(HOUR, message("later"));
    assert!(calls_in_a_minute().await <= without + 1);
    bed.store.tables().are_timers_held = true;
    bed.store.set_timer(Duration::ZERO, message("held"));
    assert!(calls_in_a_minute().await <= without + 1);
    bed.store.tables().are_timers_held = false;
    assert!(until_sent(&bed, 1).await < SECOND);
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn timers_fire_after_an_outage() {
    let bed = Bed::new(ScriptedBroker::plain());
    let relay = bed.start("a");
    pass(SECOND).await;
    bed.store.tables().down = true;
    for key in 0..25 {
        bed.store.set_timer(SECOND, message(&key.to_string()));
    }
    pass(30 * SECOND).await;
    bed.store.tables().down = false;
    until_sent(&bed, 25).await;
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn relay_that_seldom_polls_learns_of_a_timer_by_a_wake_up() {
    let bed = Bed::new(ScriptedBroker::plain());
    let mut options = bed.options("a");
    (options.poll_idle, options.lease_ttl) = (HOUR, 4 * HOUR);
    let (relay, bell) = bed.start_with_bell(options);
    pass(60 * SECOND).await;
    let calls = bed.store.tables().timer_calls;
    pass(600 * SECOND).await;
    assert_eq!(bed.store.tables().timer_calls, calls);
    bed.store.set_timer(10 * SECOND, message("k"));
    bell.ring();
    assert!(until_sent(&bed, 1).await < 11 * SECOND);
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn one_run_delivers_the_timers_that_are_due() {
    let bed = Bed::new(ScriptedBroker::plain());
    for key in 0..25 {
        bed.store
            .set_timer(Duration::ZERO, message(&key.to_string()));
    }
    bed.store.set_timer(HOUR, message("later"));
    let brokers = BTreeMap::from([("d".to_owned(), Arc::new(bed.broker.clone()) as _)]);
    let relay = Relay::new(Arc::new(bed.store.clone()), brokers, bed.options("once"));
    let drained = relay.run_once(None, CancellationToken::new()).await;
    let drained = drained.expect("the store works");
    assert_eq!((drained.sent, drained.has_backlog), (25, false));
}
