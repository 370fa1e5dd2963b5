//! Healthy keys beside many failing ones.

use std::time::Duration;

use outbox_core::{Pending, Seq};

use crate::support::{Bed, Fate, ScriptedBroker, message, pass};

const FAILING: usize = 2_000;

fn is_failing(message: &Pending) -> bool {
    message.seq <= FAILING as Seq
}

/// Returns a bed whose first messages all get `fate`, at a broker that takes 1 ms for each.
fn crowded(broker: ScriptedBroker, fate: Fate) -> Bed {
    let bed = Bed::new(broker);
    bed.broker.script(move |message| match is_failing(message) {
        true => fate,
        false => Fate::Accept,
    });
    bed.broker.state().pace = Duration::from_millis(1);
    bed.enqueue_distinct(FAILING);
    bed
}

async fn until_all_have_rows(bed: &Bed) {
    let rows = || bed.store.tables().destinations["d"].rows.len();
    bed.until("all have a row", || rows() == FAILING).await;
}

/// Sends `count` healthy messages, one at a time. Returns the most other messages that the broker
/// tried while one waited.
async fn most_tried_before_a_healthy_one(bed: &Bed, count: usize) -> usize {
    let mut most = 0;
    for _ in 0..count {
        let (tried, seq) = (bed.broker.state().tried, bed.enqueue("healthy"));
        let is_last = || bed.broker.state().stored.last().map(|s| s.seq) == Some(seq);
        bed.until("it is sent", is_last).await;
        most = most.max(bed.broker.state().tried - tried - 1);
    }
    most
}

#[tokio::test(start_paused = true)]
async fn healthy_message_waits_for_few_retries_and_all_keys_drain_in_order() {
    for fate in [Fate::Transient, Fate::Held] {
        let bed = crowded(ScriptedBroker::plain(), fate);
        let relay = bed.start("a");
        until_all_have_rows(&bed).await;
        // Turns are longer until the first healthy message has been sent.
        most_tried_before_a_healthy_one(&bed, 3).await;
        let tried = bed.broker.state().tried;
        let most = most_tried_before_a_healthy_one(&bed, 300).await;
        assert!(most <= 100, "{fate:?}: {most} retries went first");
        let retries = bed.broker.state().tried - tried - 300;
        assert!(retries >= FAILING / 2, "{fate:?}: only {retries} retries");
        for n in 0..200 {
            bed.enqueue(&format!("key-{n:08}"));
        }
        bed.broker.script(|_| Fate::Accept);
        bed.done().await;
        assert_eq!(bed.broker.seqs().len(), FAILING + 503);
        assert_eq!(bed.broker.out_of_order(), []);
        relay.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn failing_retries_never_open_the_breaker_for_new_messages() {
    let bed = crowded(ScriptedBroker::plain(), Fate::Transient);
    let relay = bed.start("a");
    until_all_have_rows(&bed).await;
    for _ in 0..10 {
        let seq = bed.enqueue("healthy");
        let is_settled = || bed.store.tables().destinations["d"].cursor == seq;
        bed.until("it is settled", is_settled).await;
        assert_eq!(bed.store.state_of("d", seq), None, "it was held");
        pass(Duration::from_millis(700)).await;
    }
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn pages_continue_while_an_overlapping_retry_hangs() {
    let bed = crowded(ScriptedBroker::overlapping(), Fate::Transient);
    bed.broker.state().overlapping_latency = Duration::from_secs(5);
    let relay = bed.start("a");
    until_all_have_rows(&bed).await;
    let calls = || bed.broker.state().overlapping_calls;
    bed.until("a retry is in flight", || calls() == 1).await;
    assert_eq!(most_tried_before_a_healthy_one(&bed, 10).await, 0);
    assert_eq!(calls(), 1);
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn retries_keep_a_share_of_a_broker_that_has_a_backlog() {
    let bed = crowded(ScriptedBroker::plain(), Fate::Held);
    bed.enqueue_many("healthy", 30_000);
    let relay = bed.start("a");
    let sent = || bed.broker.state().stored.len();
    bed.until("the backlog is sent", || sent() == 30_000).await;
    let retries = bed.broker.state().tried - 30_000 - FAILING;
    assert!((FAILING..15_000).contains(&retries), "{retries} retries");
    relay.stop().await;
}

/// Other writers commit while a large transaction inserts its last messages.
#[tokio::test(start_paused = true)]
async fn healthy_messages_within_the_end_of_a_failing_transaction_are_not_held() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.broker.script(accepts_only_healthy);
    let relay = bed.start("a");
    let mut keys = (0..).map(|n| message(&format!("bad-{n}")));
    let mut insert = |count| -> Vec<Seq> {
        let messages = keys.by_ref().take(count);
        messages.map(|message| bed.store.begin(message)).collect()
    };
    let cursor = || bed.store.tables().destinations["d"].cursor;
    let (mut open, mut healthy) = (Vec::new(), Vec::new());
    for _ in 0..30 {
        open.extend(insert(500));
        healthy.push(bed.enqueue("healthy"));
    }
    let is_read = |seqs: &[Seq]| Some(&cursor()) == seqs.last();
    bed.until("the cursor passes", || is_read(&healthy)).await;
    // This store returns all late messages in one page, where PostgreSQL needs several.
    open.iter().for_each(|seq| bed.store.commit(*seq));
    let rows = || bed.store.tables().destinations["d"].rows.len();
    bed.until("they are held", || rows() == open.len()).await;
    for n in 0..4 {
        healthy.push(bed.enqueue(&format!("healthy-{n}")));
        let end = insert(100);
        end.iter().for_each(|seq| bed.store.commit(*seq));
        open.extend(end);
    }
    bed.until("all are read", || is_read(&open)).await;
    let mut sent = bed.broker.seqs();
    sent.sort_unstable();
    assert_eq!(sent, healthy);
    let tried = bed.broker.state().tried;
    assert!(tried < open.len() / 2, "{tried} requests");
    relay.stop().await;
}

/// A probe passes, the breaker closes, and the rest of that page opens it again.
#[tokio::test(start_paused = true)]
async fn healthy_messages_after_a_page_that_reopens_the_breaker_are_not_held() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.broker.script(accepts_only_healthy);
    let relay = bed.start("a");
    let mut keys = (0..).map(|n| format!("bad-{n}"));
    let mut enqueue_bad = |count| {
        let seqs = keys.by_ref().take(count).map(|key| bed.enqueue(&key));
        seqs.max().unwrap()
    };
    let until_read = async |seq| {
        let cursor = || bed.store.tables().destinations["d"].cursor;
        bed.until("the cursor passes", || cursor() == seq).await;
    };
    until_read(enqueue_bad(5_000)).await;
    enqueue_bad(60);
    let mut healthy = vec![bed.enqueue("healthy")];
    until_read(enqueue_bad(2)).await;
    assert_eq!(bed.broker.seqs(), healthy);
    healthy.extend((0..50).map(|n| bed.enqueue(&format!("healthy-{n}"))));
    until_read(healthy[50]).await;
    let mut sent = bed.broker.seqs();
    sent.sort_unstable();
    assert_eq!(sent, healthy);
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn failing_retries_hold_no_other_retry_while_new_messages_pass() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.broker.script(accepts_only_healthy);
    bed.broker.state().pace = Duration::from_millis(1);
    bed.enqueue_distinct(FAILING);
    let relay = bed.start("a");
    until_all_have_rows(&bed).await;
    for _ in 0..300 {
        bed.enqueue("healthy");
        pass(Duration::from_millis(200)).await;
    }
    let errors = (1..=FAILING as Seq).filter_map(|seq| bed.store.row("d", seq)?.last_error);
    let untried = errors.filter(|error| error.starts_with("not tried"));
    assert_eq!(untried.count(), 0);
    relay.stop().await;
}

fn accepts_only_healthy(message: &Pending) -> Fate {
    match message
        .key
        .as_ref()
        .is_some_and(|key| key.starts_with("healthy"))
    {
        true => Fate::Accept,
        false => Fate::Transient,
    }
}
