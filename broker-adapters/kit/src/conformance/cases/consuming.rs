//! Consumers apply each message once, and in order per key.

use std::time::Duration;

use outbox_consumer::testing::{record, worker_of};
use outbox_core::{Pending, RetryPolicy};
use tokio_util::sync::CancellationToken;

use super::fresh;
use crate::conformance::consuming::{
    Inbox, KEYS, applied, consume, consumer, effect_of, expect_order, numbered, publish, send,
};
use crate::conformance::{Stand, Weather};

const COUNT: usize = 3_000;
const WORKERS: usize = 4;

/// The server is killed, the network is cut, one consumer dies, and another one stops gracefully.
pub async fn consumers_apply_each_message_once_and_in_order<S: Stand>(stand: &S) {
    let topic = fresh("consumed");
    stand.create_for_consumers(&topic).await;
    publish(stand, &topic, 1..=COUNT).await;
    let (inbox, stop) = (Inbox::new(), CancellationToken::new());

    let first = consume(stand, &topic, &inbox, &stop).await;
    applied(&inbox, COUNT / 10).await;
    stand.server().kill();
    tokio::task::block_in_place(|| stand.server().restart());
    applied(&inbox, COUNT / 5).await;
    // Enough bytes for a few acknowledgements.
    stand.proxy().set(Weather::CutAfter(1_000));
    applied(&inbox, COUNT / 2).await;
    let second_stop = CancellationToken::new();
    let second = consume(stand, &topic, &inbox, &second_stop).await;
    first.abort();
    applied(&inbox, COUNT * 7 / 10).await;
    let third = consume(stand, &topic, &inbox, &stop).await;
    second_stop.cancel();
    second.await.expect("no panic").expect("it stops");
    applied(&inbox, COUNT).await;
    // A message whose acknowledgement was lost is redelivered, and may still be in flight. One more
    // message per key is applied after it.
    let last = COUNT + KEYS;
    publish(stand, &topic, COUNT + 1..=last).await;
    applied(&inbox, last).await;
    stop.cancel();
    third.await.expect("no panic").expect("it stops");

    assert_eq!(inbox.effects().len(), last, "each once");
    if S::CONSUMED_IN_ORDER {
        expect_order(&inbox);
    }
    nothing_is_left(stand, &topic, last).await;
}

/// A later consumer gets the new messages, and none that were already applied.
async fn nothing_is_left<S: Stand>(stand: &S, topic: &str, last: usize) {
    let (inbox, stop) = (Inbox::new(), CancellationToken::new());
    let late = consume(stand, topic, &inbox, &stop).await;
    publish(stand, topic, last + 1..=last + 1).await;
    applied(&inbox, 1).await;
    stop.cancel();
    late.await.expect("no panic").expect("it stops");
    let numbers: Vec<_> = inbox.effects().into_iter().map(|(_, n)| n).collect();
    assert_eq!(numbers, [last + 1], "all others are acknowledged");
}

/// One message fails until those of all other workers are applied. Its own worker falls behind
/// meanwhile, and catches up.
pub async fn a_failing_message_stops_no_other_worker<S: Stand>(stand: &S) {
    const COUNT: usize = 2_000;
    let topic = fresh("failing");
    stand.create_for_consumers(&topic).await;
    let large = |message: Pending| Pending {
        // A worker's share has more bytes than its queue holds, and fewer messages than may be in
        // flight.
        payload: format!("{:24000}", message.seq).into(),
        ..message
    };
    let messages = numbered(&topic, 1..=COUNT).into_iter().map(large);
    send(stand, messages.collect()).await;

    let worker = |key: &str| worker_of(&record("", key, ""), WORKERS);
    let is_other = move |number: usize| worker(&format!("k{}", number % KEYS)) != worker("k1");
    let others = (1..=COUNT).filter(|number| is_other(*number)).count();
    let (inbox, stop) = (Inbox::new(), CancellationToken::new());
    let seen = inbox.clone();
    let is_early = move || {
        let seen = seen.effects();
        seen.iter().filter(|(_, number)| is_other(*number)).count() < others
    };
    let retry = RetryPolicy {
        max: Duration::from_millis(100),
        max_attempts: None,
        ..RetryPolicy::default()
    };
    let consumer = consumer(stand, &stand.source_address(&topic), &inbox).await;
    let consumer = consumer.workers(WORKERS).batch(10).retry(retry);
    let consumer = consumer.on(&topic, move |record, mut tx| {
        let (key, number) = effect_of(&record);
        let fails = number == 1 && is_early();
        async move {
            tx.push((key, number));
            match fails {
                true => Err("others are to come first".into()),
                false => Ok(()),
            }
        }
    });
    let running = tokio::spawn(consumer.run(stop.clone()));
    applied(&inbox, COUNT).await;
    stop.cancel();
    running.await.expect("no panic").expect("it stops");
    assert_eq!(inbox.effects().len(), COUNT, "each once");
    if S::CONSUMED_IN_ORDER {
        expect_order(&inbox);
    }
}
