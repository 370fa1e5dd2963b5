//! Invalid settings are reported before anything is read.

use super::*;

async fn refused(consumer: Consumer<Inbox>) -> String {
    let stop = CancellationToken::new();
    stop.cancel();
    consumer.run(stop).await.expect_err("refused").to_string()
}

#[tokio::test]
async fn a_wrong_name_says_what_a_name_is() {
    let world = World::default();
    let long = "n".repeat(64);
    for name in ["", "Billing", "billing service", long.as_str()] {
        let text = refused(world.storing(|_| Ok(())).name(name)).await;
        let len = name.len();
        assert!(text.contains(&format!("{name:?} ({len} bytes)")), "{text}");
        assert!(text.contains("1 to 63 bytes of [a-z0-9_-]"), "{text}");
    }
}

#[tokio::test]
async fn a_wrong_pattern_is_shown_with_what_is_wrong() {
    let world = World::default();
    let text = refused(world.consumer().on("orders/*", |_, _| async { Ok(()) })).await;
    assert!(text.contains("orders/*") && text.contains("'/'"), "{text}");
}

#[tokio::test]
async fn a_consumer_without_a_handler_is_refused() {
    let text = refused(World::default().consumer()).await;
    assert!(text.contains("no handler"), "{text}");
}

#[tokio::test]
async fn numbers_out_of_bounds_name_the_field_and_the_limit() {
    let world = World::default();
    let text = refused(world.storing(|_| Ok(())).workers(0)).await;
    assert!(text.contains("workers is 0, it must be 1 to 256"), "{text}");
    let text = refused(world.storing(|_| Ok(())).batch(10_001)).await;
    assert!(
        text.contains("batch is 10001, it must be 1 to 10000"),
        "{text}"
    );
}

#[tokio::test(start_paused = true)]
async fn block_key_is_rejected_on_an_inbox_without_the_contract() {
    let consumer = World::default().storing(|_| Ok(())).on_dead_block_key();
    let error = soon(consumer.run(CancellationToken::new())).await;
    let error = error.expect_err("it cannot hold a key").to_string();
    assert!(error.contains("does not support block_key"), "{error}");
}

#[tokio::test]
async fn consumer_without_a_broker_needs_an_inbox_with_a_queue() {
    let consumer = Consumer::without_broker(Inbox::new()).name("billing");
    let text = refused(consumer.on("orders", |_, _| async { Ok(()) })).await;
    assert!(text.contains("PostgreSQL or MySQL"), "{text}");
}

#[tokio::test]
async fn handler_without_a_transaction_needs_the_contract_and_a_consumer_of_its_own() {
    let world = World::default();
    for (consumer, cause) in [
        (world.consumer(), "PostgreSQL or MySQL"),
        (world.storing(|_| Ok(())), "with and without"),
    ] {
        let text = refused(consumer.on_without_transaction("mail", |_, _| async { Ok(()) })).await;
        assert!(text.contains(cause), "{text}");
    }
}
