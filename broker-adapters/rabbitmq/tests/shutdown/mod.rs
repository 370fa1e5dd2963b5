//! What a consumer leaves in its queue when it stops.

use lapin::options::QueueDeclareOptions;
use lapin::types::{AMQPValue, FieldTable};
use outbox_broker_kit::conformance::consuming::{Inbox, applied, consumer};
use outbox_broker_kit::conformance::{Relay, Stand};
use outbox_broker_kit::testing::pending;
use tokio_util::sync::CancellationToken;

use crate::GROUND;
use crate::stand::{RabbitStand, Routing};

#[test]
fn quorum_queue_keeps_no_message_that_was_applied_just_before_the_stop() {
    const COUNT: u16 = 900;
    GROUND.run_among_others(async |stand: &RabbitStand| {
        let (stand, queue) = (stand.by(Routing::Queues), "applied-before-the-stop");
        let (_connection, channel) = stand.channel().await;
        let waiting = async || {
            let durable = QueueDeclareOptions {
                durable: true,
                ..Default::default()
            };
            let mut arguments = FieldTable::default();
            arguments.insert(
                "x-queue-type".into(),
                AMQPValue::LongString("quorum".into()),
            );
            let declared = channel
                .queue_declare(queue.into(), durable, arguments)
                .await;
            let declared = declared.expect("a queue");
            (declared.consumer_count(), declared.message_count())
        };
        assert_eq!(waiting().await, (0, 0));
        let messages = (1..=COUNT).map(|seq| pending(seq.into(), queue, None));
        assert_eq!(Relay::to(&stand).await.send(messages.collect()).await, []);

        let (inbox, stop) = (Inbox::new(), CancellationToken::new());
        let consumer = consumer(&stand, &stand.source_address(queue), &inbox).await;
        let consumer = consumer.on(queue, async |_, mut tx| {
            tx.push((String::new(), 0));
            Ok(())
        });
        let running = tokio::spawn(consumer.run(stop.clone()));
        applied(&inbox, COUNT.into()).await;
        stop.cancel();
        running.await.expect("no panic").expect("it stops");
        // The queue takes back unacknowledged messages when it removes the consumer.
        let left = loop {
            if let (0, left) = waiting().await {
                break left;
            }
        };
        assert_eq!(left, 0);
    });
}
