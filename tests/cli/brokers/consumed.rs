//! Brokers whose messages are counted by a consumer of ours, which their pages show as well.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use outbox_consumer::Consumer;
use outbox_consumer::testing::MemoryInbox;
use outbox_test_servers::{PASSWORD, USER, artemis, elasticmq, kafka, mosquitto, pubsub, rocketmq};
use rumqttc::{AsyncClient, Event, MqttOptions, Packet, QoS};
use tokio_util::sync::CancellationToken;

use super::{TOPIC, delivers, runtime, started, with_topic};
use crate::broker::get;

/// Delivers by the page `name`, and has a consumer of `source` apply each message.
fn delivers_and_consumes(name: &str, address: &str, source: &str) {
    let (runtime, inbox) = (runtime(), MemoryInbox::default());
    let source = runtime.block_on(outbox_broker_adapters::source(source, "billing"));
    let consumer = Consumer::new(source.expect("it can be read"), inbox.clone())
        .name("billing")
        .on(TOPIC, async |_, mut tx| {
            tx.push(());
            Ok(())
        });
    runtime.spawn(consumer.run(CancellationToken::new()));
    delivers(name, address, || inbox.effects().len());
}

#[test]
fn kafka_by_its_page_for_each_message_once() {
    let kafka = started(kafka::start());
    with_topic(&kafka);
    delivers_and_consumes("kafka#Exactly-once publishing", kafka.url(), kafka.url());
}

#[test]
fn activemq_by_its_page() {
    let artemis = started(artemis::start());
    let queue = format!("{}?queue={TOPIC}", artemis.url());
    delivers_and_consumes("amqp1", artemis.url(), &queue);
}

#[test]
fn sqs_by_its_page() {
    let server = started(elasticmq::start());
    let queue = "orders.fifo";
    let attribute = "Attribute.1.Name=FifoQueue&Attribute.1.Value=true";
    let made = get(
        &server.address(),
        &format!("/?Action=CreateQueue&QueueName={queue}&{attribute}"),
    );
    assert!(made.contains("<QueueUrl>"), "{made}");
    let address = |queue| {
        format!(
            "sqs://any:any@eu-central-1/{queue}?endpoint={}",
            server.url()
        )
    };
    delivers_and_consumes("aws", &address("{topic}.fifo"), &address(queue));
}

#[test]
fn rocketmq_by_its_page() {
    let rocketmq = rocketmq::start().unwrap_or_else(|error| panic!("{error:#}"));
    let topic = "orders";
    rocketmq.create_topic(topic, "FIFO").expect("a topic");
    rocketmq.create_group("billing", true).expect("a group");
    let address = format!("rocketmq://{}", rocketmq.server.address());
    delivers_and_consumes("rocketmq", &address, &format!("{address}?topic={topic}"));
}

#[test]
fn pubsub_by_its_page() {
    let server = started(pubsub::start());
    let topic = format!("projects/shop/topics/{TOPIC}");
    for command in [
        format!("topic {topic}"),
        format!("subscription projects/shop/subscriptions/billing {topic}"),
    ] {
        let made = pubsub::ask(&server, &command).expect("an answer");
        assert_eq!(made.trim(), "null", "{command}");
    }
    let subscription = format!("{}&subscription=billing", server.url());
    delivers_and_consumes("pubsub", server.url(), &subscription);
}

/// We have no MQTT consumer, because its brokers cannot replay messages. A plain subscriber counts
/// them.
#[test]
fn mqtt_by_its_page() {
    let (runtime, server) = (runtime(), started(mosquitto::start()));
    let mut options = MqttOptions::new("billing", ("127.0.0.1".to_owned(), server.port()));
    options.set_credentials(USER, PASSWORD);
    let (client, mut events) = AsyncClient::builder(options).capacity(1).build();
    let taken = Arc::new(AtomicUsize::new(0));
    let counter = taken.clone();
    runtime.spawn(async move {
        let subscribed = client.subscribe(TOPIC, QoS::AtLeastOnce).await;
        subscribed.expect("asked");
        loop {
            if let Event::Incoming(Packet::Publish(_)) = events.poll().await.expect("an event") {
                counter.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    delivers("mqtt", server.url(), || taken.load(Ordering::Relaxed));
}
