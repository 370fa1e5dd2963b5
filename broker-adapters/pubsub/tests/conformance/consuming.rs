//! A subscription, read with the consumer's own runtime.

use outbox_broker_kit::conformance::consuming::{Inbox, applied, consume, expect_order, publish};
use outbox_broker_kit::conformance::{Stand, Weather};
use tokio_util::sync::CancellationToken;

use crate::GROUND;
use crate::stand::{PubsubStand, topic};

/// The network resets, one consumer dies and another one stops in order.
#[test]
fn each_message_is_applied_once_and_in_order_despite_failures() {
    const COUNT: usize = 2_000;
    GROUND.run_alone(async |stand: &PubsubStand| {
        stand.create_for_consumers("consumed").await;
        publish(stand, "consumed", 1..=COUNT).await;
        let (inbox, stop) = (Inbox::new(), CancellationToken::new());
        let first = consume(stand, "consumed", &inbox, &stop).await;
        applied(&inbox, COUNT / 10).await;
        // In the middle of some request.
        stand.proxy().set(Weather::CutAfter(5_000));
        applied(&inbox, COUNT / 3).await;
        let second_stop = CancellationToken::new();
        let second = consume(stand, "consumed", &inbox, &second_stop).await;
        first.abort();
        applied(&inbox, COUNT * 2 / 3).await;
        let third = consume(stand, "consumed", &inbox, &stop).await;
        second_stop.cancel();
        second.await.expect("no panic").expect("it stops");
        applied(&inbox, COUNT).await;
        stop.cancel();
        third.await.expect("no panic").expect("it stops");

        expect_order(&inbox);
        assert_eq!(inbox.effects().len(), COUNT, "each once");
        let shown = stand.ask(&format!("messages {}", topic("consumed")));
        assert!(!shown.contains("\"Acks\":0"), "all are acknowledged");
    });
}
