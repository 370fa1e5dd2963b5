//! The fake, and handlers without a database.

use std::time::Duration;

use commitsend::testing::{FakeOutbox, NoDatabase, run_handler};
use commitsend::{
    Class, Dedup, HandlerError, HandlerTx, Handlers, Message, Outbox, OutboxError, Timer, blocking,
};

use crate::support::{Outcome, assert_fails};

const HOUR: Duration = Duration::from_secs(3600);

fn event(event_type: &str, n: u32) -> Message {
    Message::event("orders", event_type, &n).expect("valid")
}

/// Its transaction is the list of the numbers that it has seen.
fn handlers() -> Handlers<Vec<u32>> {
    Handlers::new().on("placed", |n: u32, mut tx: HandlerTx<Vec<u32>>| async move {
        tx.push(n);
        Outbox::default()
            .enqueue(NoDatabase, Message::json("audit", &n)?)
            .await?;
        if n == 13 {
            Err("unlucky".into())
        } else {
            Ok(())
        }
    })
}

#[test]
fn fake_is_active_only_on_its_thread_and_until_it_is_dropped() {
    let enqueue = |outbox: Outbox| blocking::wait(outbox.enqueue(NoDatabase, event("a", 1)));
    assert_fails(enqueue(Outbox::default()), "FakeOutbox");
    let mut fake = FakeOutbox::start();
    let explicit = fake.outbox();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            assert_fails(enqueue(Outbox::default()), "FakeOutbox");
            enqueue(explicit.clone()).expect("recorded");
        });
    });
    enqueue(Outbox::default()).expect("recorded");
    assert_eq!(fake.enqueued().len(), 2);
    drop(fake);
    assert_fails(enqueue(Outbox::default()), "FakeOutbox");
}

#[tokio::test]
async fn fake_follows_time_and_discards_what_a_failed_handler_enqueued() -> Outcome {
    let (outbox, mut fake) = (Outbox::default(), FakeOutbox::with(Vec::new()));
    fake.subscribe("orders", handlers());
    let (placed, dedup) = (|n| event("placed", n), Dedup::new("k", HOUR * 2));
    let first = outbox
        .enqueue_once(NoDatabase, placed(1).delay(HOUR), &dedup)
        .await?;
    assert_eq!(
        outbox.enqueue_once(NoDatabase, placed(2), &dedup).await?,
        first
    );
    outbox
        .set_timer(NoDatabase, Timer::after("a", HOUR * 2, placed(3)))
        .await?;
    let debounced = Timer::after("b", HOUR * 9, placed(4)).max_wait(HOUR * 3 / 2);
    outbox.set_timer(NoDatabase, debounced).await?;
    assert_eq!(fake.drain().await?, 0);
    fake.advance(HOUR);
    assert_eq!(fake.drain_twice().await?, 1);
    fake.advance(HOUR);
    assert_ne!(
        outbox.enqueue_once(NoDatabase, placed(5), &dedup).await?,
        first
    );
    fake.drain().await?;
    assert!(!outbox.cancel_timer(NoDatabase, "a").await?);
    assert_eq!(*fake.tx(), [1, 1, 5, 4, 3]);
    assert_eq!(fake.enqueued().len(), 8);

    fake.reset();
    outbox.enqueue(NoDatabase, placed(13)).await?;
    assert_fails(fake.drain().await, "unlucky");
    assert_eq!(fake.enqueued().len(), 1);
    assert_fails(
        outbox.enqueue(NoDatabase, Message::bytes("a b", "")).await,
        "topic",
    );
    Ok(())
}

#[tokio::test]
async fn drain_of_handlers_that_never_stop_fails() -> Outcome {
    let mut fake = FakeOutbox::start();
    let again = || async { Outbox::default().enqueue(NoDatabase, event("a", 1)).await };
    let echo = Handlers::new().otherwise(move |_, _| async move { Ok(again().await.map(drop)?) });
    fake.subscribe("*", echo);
    again().await?;
    assert_fails(fake.drain().await, "10000 deliveries");
    Ok(())
}

#[tokio::test]
async fn unknown_type_and_unreadable_payload_are_permanent_errors() -> Outcome {
    let _fake = FakeOutbox::start();
    assert_eq!(
        run_handler(&handlers(), vec![], event("placed", 7)).await?,
        [7]
    );
    let untyped = Message::json("placed", &8)?;
    assert_eq!(run_handler(&handlers(), vec![], untyped).await?, [8]);
    for message in [
        event("paid", 7),
        Message::event("orders", "placed", "seven")?,
        Message::tombstone("orders", 7).with_type("placed"),
    ] {
        let result = run_handler(&handlers(), vec![], message).await;
        let is_permanent =
            matches!(&result, Err(OutboxError::Handler(e)) if e.class() == Class::Permanent);
        assert!(is_permanent, "{result:?}");
    }
    assert_fails(Message::event("orders", "", &1), "type is empty");
    Ok(())
}

#[test]
#[should_panic(expected = "already has a handler")]
fn second_handler_of_a_type_is_rejected() {
    drop(handlers().ignore("placed"));
}

#[tokio::test]
async fn postponed_message_uses_no_attempt() -> Outcome {
    let handlers = Handlers::new().on("placed", |_: u32, mut tx: HandlerTx<Vec<u32>>| async move {
        let attempt = tx.attempt();
        tx.push(attempt);
        match tx.len() {
            1 => Err(HandlerError::outage("down")),
            2 => Err(HandlerError::retry_after(HOUR, "busy")),
            3 => Err("declined".into()),
            _ => Ok(()),
        }
    });
    let mut fake = FakeOutbox::with(Vec::new());
    fake.subscribe("orders", handlers);
    Outbox::default()
        .enqueue(NoDatabase, event("placed", 1))
        .await?;
    for error in ["down", "busy", "declined"] {
        assert_fails(fake.drain().await, error);
    }
    assert_eq!(fake.drain().await?, 1);
    assert_eq!(*fake.tx(), [1, 1, 1, 2]);
    Ok(())
}

#[tokio::test]
async fn closing_transaction_decides_the_result_of_its_handler() -> Outcome {
    let contrary = |_: u32, delivery: commitsend::Delivery<Vec<u32>>| async move {
        let closing = delivery.transaction(|mut tx| async move {
            let attempt = tx.attempt();
            tx.push(attempt);
            (attempt > 1).then_some(()).ok_or("declined".into())
        });
        closing.await.map_or(Ok(()), |()| Err("too late".into()))
    };
    let mut fake = FakeOutbox::with(Vec::new());
    fake.subscribe_without_transaction("orders", Handlers::new().on("placed", contrary));
    fake.outbox()
        .enqueue(NoDatabase, event("placed", 1))
        .await?;
    assert_fails(fake.drain().await, "declined");
    assert_eq!(fake.drain().await?, 1);
    assert_eq!(*fake.tx(), [1, 2]);
    Ok(())
}
