//! One run over one store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{Clock, OnDead, StoreError};
use outbox_relay::{Drained, Relay, RelayError};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::support::{Bed, Fate, ScriptedBroker, destination, message, pass};

const DEADLINE: Duration = Duration::from_secs(6);

async fn run_once(bed: &Bed, deadline: Option<Duration>) -> Result<Drained, RelayError> {
    let brokers = BTreeMap::from([("d".to_owned(), Arc::new(bed.broker.clone()) as _)]);
    let relay = Relay::new(Arc::new(bed.store.clone()), brokers, bed.options("once"));
    let run = relay.run_once(deadline, CancellationToken::new());
    let limit = deadline.unwrap_or(Duration::from_secs(60));
    timeout(limit, run).await.expect("it ends in time")
}

/// Returns the number of sent messages, and whether a backlog remains.
async fn drain(bed: &Bed, deadline: Option<Duration>) -> (u64, bool) {
    let drained = run_once(bed, deadline).await.expect("the store works");
    assert_eq!(drained.stopped, None);
    assert_ne!(bed.store.owners()["d"].as_deref(), Some("once"));
    (drained.sent, drained.has_backlog)
}

#[tokio::test(start_paused = true)]
async fn run_delivers_what_is_due_maintains_and_releases_its_lease() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.enqueue_many("k", 3);
    let mut later = message("later");
    later.deliver_after = Some(bed.clock.now() + Duration::from_secs(100));
    bed.store.enqueue(later);
    let began = Instant::now();
    assert_eq!(drain(&bed, None).await, (3, false));
    assert!(began.elapsed() < Duration::from_secs(1));
    assert_eq!(bed.store.tables().rounds.len(), 1);
    assert_eq!(drain(&bed, None).await, (0, false));

    pass(Duration::from_secs(100)).await;
    assert_eq!(drain(&bed, None).await, (1, false));
    assert_eq!(bed.broker.seqs(), [1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn deadline_leaves_a_backlog_and_the_next_run_sends_no_duplicate() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.broker.state().pace = Duration::from_millis(10);
    bed.enqueue_distinct(1_000);
    let (sent, has_backlog) = drain(&bed, Some(DEADLINE)).await;
    assert!(sent > 0 && has_backlog, "{sent}");
    assert_eq!(drain(&bed, None).await, (1_000 - sent, false));
    let mut seqs = bed.broker.seqs();
    seqs.sort_unstable();
    assert_eq!(seqs, Vec::from_iter(1..=1_000));
}

#[tokio::test(start_paused = true)]
async fn unavailable_broker_ends_the_run_with_a_backlog() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.broker.state().outage = true;
    bed.enqueue("k");
    for deadline in [None, Some(DEADLINE)] {
        assert_eq!(drain(&bed, deadline).await, (0, true));
    }
    assert_eq!(bed.attempts(), 0);
}

#[tokio::test(start_paused = true)]
async fn bad_message_dies_over_several_runs_once_another_has_passed() {
    for broker in [ScriptedBroker::plain(), ScriptedBroker::overlapping()] {
        let mut skipping = destination("d");
        (skipping.on_dead, skipping.retry.max_attempts) = (OnDead::Skip, Some(2));
        let bed = Bed::with(broker, &[skipping]);
        bed.broker
            .script(|m| [Fate::Accept, Fate::Transient][usize::from(m.seq == 1)]);
        bed.enqueue_many("k", 2);
        for (good, attempts) in [(0, 0), (0, 0), (1, 1), (0, 2)] {
            bed.enqueue_distinct(good);
            drain(&bed, None).await;
            assert_eq!(bed.attempts(), attempts);
            pass(Duration::from_secs(60)).await;
        }
        assert_eq!(bed.dead(), [1]);
        assert_eq!(bed.broker.seqs(), [3, 2], "the same run sends its follower");
    }
}

#[tokio::test(start_paused = true)]
async fn outage_over_several_runs_uses_no_attempt_and_prolongs_no_run() {
    for fate in [Fate::Transient, Fate::Held] {
        let bed = Bed::new(ScriptedBroker::overlapping());
        bed.broker
            .script(move |m| if m.seq == 1 { Fate::Accept } else { fate });
        for _ in 0..4 {
            bed.enqueue_distinct(2);
            let began = Instant::now();
            drain(&bed, None).await;
            assert!(began.elapsed() < DEADLINE, "{fate:?}");
            pass(Duration::from_secs(60)).await;
        }
        assert_eq!(bed.attempts(), 0, "{fate:?}");
        bed.broker.script(|_| Fate::Accept);
        assert_eq!(drain(&bed, None).await, (7, false));
    }
}

#[tokio::test(start_paused = true)]
async fn run_ends_although_bad_messages_keep_coming() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.broker
        .script(|m| [Fate::Accept, Fate::Transient][m.seq as usize % 2]);
    bed.enqueue_distinct(1);
    drain(&bed, None).await;
    pass(Duration::from_secs(60)).await;
    bed.enqueue_distinct(1);
    let writer = async {
        loop {
            pass(Duration::from_millis(50)).await;
            bed.enqueue_distinct(1);
        }
    };
    tokio::select! {
        _ = drain(&bed, None) => assert!(bed.attempts() > 0),
        () = writer => {}
    }
}

#[tokio::test(start_paused = true)]
async fn dead_message_is_no_backlog() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.broker
        .script(|m| [Fate::Accept, Fate::Permanent][m.seq as usize % 2]);
    bed.enqueue_distinct(2);
    assert_eq!(drain(&bed, None).await, (1, false));
    assert_eq!(bed.dead(), [1]);
}

#[tokio::test(start_paused = true)]
async fn run_ends_although_a_writer_never_stops() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.broker.state().latency = Duration::from_millis(50);
    bed.enqueue_many("k", 10);
    let writer = async {
        loop {
            pass(Duration::from_millis(5)).await;
            bed.enqueue("k");
        }
    };
    tokio::select! {
        (sent, has_backlog) = drain(&bed, None) => assert!(sent >= 10 && !has_backlog, "{sent}"),
        () = writer => {}
    }
}

#[tokio::test(start_paused = true)]
async fn lease_of_a_live_relay_is_left_alone_and_that_of_a_dead_one_is_taken() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.broker.state().outage = true;
    bed.enqueue("k");
    let other = bed.start("other");
    bed.until("it leads", || bed.store.owners()["d"].is_some())
        .await;
    assert_eq!(drain(&bed, None).await, (0, true));
    assert_eq!(bed.store.owners()["d"].as_deref(), Some("other"));
    assert_eq!(bed.store.tables().destinations["d"].epoch, 1);

    other.kill().await;
    bed.broker.state().outage = false;
    assert_eq!(drain(&bed, None).await, (1, false));
}

#[tokio::test(start_paused = true)]
async fn unavailable_store_is_an_error() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.store.tables().down = true;
    for deadline in [None, Some(DEADLINE)] {
        let error = run_once(&bed, deadline).await.expect_err("it is down");
        assert!(
            matches!(error, RelayError::Store(StoreError::Outage(_))),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn copied_store_is_reported_as_stopped() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.store.tables().foreign = true;
    bed.enqueue("k");
    let drained = run_once(&bed, None).await.expect("it responds");
    assert!(drained.has_backlog);
    assert!(drained.stopped.is_some_and(|why| why.contains("a copy")));
}
