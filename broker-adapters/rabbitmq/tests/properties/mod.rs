//! Headers and expiry as native AMQP properties, in both directions.

use std::sync::Arc;

use chrono::{TimeDelta, Utc};
use lapin::BasicProperties;
use lapin::options::BasicGetOptions;
use outbox_broker_kit::Address;
use outbox_broker_kit::conformance::cases::created;
use outbox_broker_kit::conformance::consuming::{Inbox, applied, consumer};
use outbox_broker_kit::conformance::{PASSWORD, Relay, Stand};
use outbox_broker_kit::testing::pending;
use outbox_core::{KEY_ENCODING_HEADER, Pending, TOMBSTONE_HEADER};
use outbox_rabbitmq::ADAPTER;
use tokio_util::sync::CancellationToken;

use crate::GROUND;
use crate::stand::{EVENTS, RabbitStand, Routing};

fn message(topic: &str, seq: i64, headers: &[(&str, &str)], expires_in: TimeDelta) -> Pending {
    let headers = headers
        .iter()
        .map(|&(name, value)| (name.into(), value.into()));
    Pending {
        headers: Some(Arc::new(headers.collect())),
        expires_at: Some(Utc::now() + expires_in),
        ..pending(seq, topic, Some("/wA="))
    }
}

#[test]
fn valid_headers_become_properties_and_invalid_ones_fail_nothing() {
    GROUND.run_among_others(async |stand: &RabbitStand| {
        let topic = created(stand, "properties").await;
        let (long, century) = ("x".repeat(256), TimeDelta::days(36_500));
        let valid = [
            ("priority", "5"),
            ("reply-to", "replies"),
            ("correlation-id", "c-1"),
        ];
        let oversized = [
            ("priority", "256"),
            ("reply-to", &*long),
            ("correlation-id", &*long),
        ];
        let rejected = [("priority", "high"), ("reply-to", "amq.rabbitmq.reply-to")];
        let sent = vec![
            message(&topic, 1, &valid, TimeDelta::hours(1)),
            message(&topic, 2, &[], TimeDelta::days(3_650)),
            message(&topic, 3, &oversized, century),
            message(&topic, 4, &rejected, century),
        ];
        assert_eq!(Relay::to(stand).await.send(sent).await, []);

        let (_connection, channel) = stand.channel().await;
        let next = async || {
            let got = channel.basic_get(topic.as_str().into(), BasicGetOptions { no_ack: true });
            let got = got.await.expect("a response").expect("a message");
            got.delivery.properties
        };
        let millis = |got: &BasicProperties| {
            let expiration = got.expiration().as_ref();
            expiration.map(|text| text.as_str().parse::<u64>().expect("a number"))
        };
        let got = next().await;
        assert_eq!(*got.priority(), Some(5));
        assert_eq!(*got.reply_to(), Some("replies".into()));
        assert_eq!(*got.correlation_id(), Some("c-1".into()));
        assert!(
            matches!(millis(&got), Some(3_000_000..=3_600_000)),
            "{got:?}"
        );
        let headers = got.headers().as_ref().expect("headers");
        assert!(valid.iter().all(|(name, _)| headers.contains_key(name)));
        assert!(millis(&next().await) > Some(u32::MAX.into()));
        for got in [next().await, next().await] {
            assert_eq!((*got.priority(), millis(&got)), (None, None));
            assert_eq!((got.reply_to(), got.correlation_id()), (&None, &None));
            assert!(
                got.headers()
                    .as_ref()
                    .expect("headers")
                    .contains_key("priority")
            );
        }
    });
}

#[test]
fn consumer_sees_foreign_properties_tombstones_and_binary_keys() {
    GROUND.run_among_others(async |stand: &RabbitStand| {
        let topic = created(stand, "foreign").await;
        let marks = [(TOMBSTONE_HEADER, "true"), (KEY_ENCODING_HEADER, "base64")];
        let tombstone = message(&topic, 1, &marks, TimeDelta::hours(1));
        assert_eq!(Relay::to(stand).await.send(vec![tombstone]).await, []);
        let (_connection, channel) = stand.channel().await;
        let properties = BasicProperties::default()
            .with_priority(7)
            .with_reply_to("replies".into())
            .with_correlation_id("c-1".into());
        let (exchange, queue) = ("".into(), topic.as_str().into());
        let published = channel.basic_publish(exchange, queue, Default::default(), b"", properties);
        published.await.expect("sent").await.expect("accepted");

        let (inbox, stop) = (Inbox::new(), CancellationToken::new());
        let consumer = consumer(stand, &stand.source_address(&topic), &inbox).await;
        let consumer = consumer.on(topic.as_str(), async |record, mut tx| {
            let seen = match record.is_tombstone() {
                true => format!("{:?}", record.key.as_deref()),
                false => format!("{:?}", record.headers),
            };
            tx.push((seen, 0));
            Ok(())
        });
        let running = tokio::spawn(consumer.run(stop.clone()));
        applied(&inbox, 2).await;
        stop.cancel();
        running.await.expect("no panic").expect("it stops");
        let mut seen: Vec<_> = inbox.effects().into_iter().map(|(seen, _)| seen).collect();
        seen.sort();
        let headers = r#"{"correlation-id": "c-1", "priority": "7", "reply-to": "replies"}"#;
        assert_eq!(seen, ["Some([255, 0])", headers]);
    });
}

#[test]
fn raw_consumer_gets_the_id_and_the_routing_key_as_topic() {
    GROUND.run_among_others(async |stand: &RabbitStand| {
        let stand = stand.by(Routing::Topics);
        let queue = created(&stand, "billing").await;
        let (_connection, channel) = stand.channel().await;
        let (name, exchange, topic) = (queue.as_str().into(), EVENTS.into(), "raw.placed");
        let bound = channel.queue_bind(
            name,
            exchange,
            topic.into(),
            Default::default(),
            Default::default(),
        );
        bound.await.expect("a binding");
        let raw = |address: Address| {
            let address = address.with_options([("format".to_owned(), "raw".to_owned())]);
            address.expect("one option")
        };
        let endpoint = (ADAPTER.configure)(&raw(stand.address(PASSWORD))).expect("valid");
        let relay = Relay::new(endpoint.broker().await.expect("a broker"), 1);
        let sent = pending(1, topic, None);
        assert_eq!(relay.send(vec![sent.clone()]).await, []);

        let (inbox, stop) = (Inbox::new(), CancellationToken::new());
        let consumer = consumer(&stand, &raw(stand.source_address(&queue)), &inbox).await;
        let consumer = consumer.on(topic, async |record, mut tx| {
            tx.push((format!("{:?}", record.id), 0));
            Ok(())
        });
        let running = tokio::spawn(consumer.run(stop.clone()));
        applied(&inbox, 1).await;
        stop.cancel();
        running.await.expect("no panic").expect("it stops");
        assert_eq!(inbox.effects(), [(format!("Some({})", sent.id), 0)]);
    });
}
