//! What the producer sends to a real broker, and how it treats lost and corrupt responses.

mod tap;

use std::sync::Arc;
use std::time::Duration;

use outbox_broker_kit::conformance::{Relay, judge};
use outbox_broker_kit::testing::{batch, pending};
use outbox_broker_kit::{Address, CONNECTION_LIFETIME};
use outbox_core::{Broker, Outcome, Pending, Stopped};
use outbox_test_servers::kafka::{self, Listener};
use outbox_test_servers::{Server, free_port};
use proto_kafka::messages::ApiKey;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rdkafka::admin::{NewTopic, TopicReplication};
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep, timeout};

use crate::limits::{client, create};
use crate::stand::{PARTITIONS, look};
use tap::Tap;

/// The newest version of each request in Kafka 2.4.
const KAFKA_2_4: [(ApiKey, i16); 7] = [
    (ApiKey::Produce, 8),
    (ApiKey::Metadata, 9),
    (ApiKey::FindCoordinator, 3),
    (ApiKey::CreateTopics, 5),
    (ApiKey::InitProducerId, 2),
    (ApiKey::AddPartitionsToTxn, 1),
    (ApiKey::EndTxn, 1),
];

struct Tapped {
    server: Server,
    tap: Tap,
    address: Address,
}

impl Tapped {
    async fn start() -> Self {
        let address = format!("127.0.0.1:{}", free_port().expect("a port"));
        let (tap, advertised) = Tap::start(&address);
        let listener = Listener {
            name: "REMOTE",
            address: &address,
            advertised: &advertised,
        };
        let server = block_in_place(|| kafka::start_behind(&[listener], &[]));
        Self {
            server: server.expect("Kafka starts"),
            tap,
            address: format!("kafka://{advertised}").parse().expect("an address"),
        }
    }

    async fn broker(&self, once: bool) -> Arc<dyn Broker> {
        let address = self.address.clone().with_exactly_once(once);
        let endpoint = (outbox_kafka::ADAPTER.configure)(&address).expect("a valid address");
        endpoint.broker().await.expect("a broker")
    }

    /// Creates a topic, and returns messages for it. Every tenth has no key.
    async fn topic(&self, name: &str, count: i64) -> Vec<Pending> {
        let topic = NewTopic::new(name, PARTITIONS, TopicReplication::Fixed(1));
        create(&self.server, topic).await;
        // Reading waits until each partition has its leader.
        look(client(&self.server), name, 0).await;
        self.tap.reset();
        let key = |seq: i64| (seq % 10 != 0).then(|| format!("k{}", seq % 30));
        (1..=count)
            .map(|seq| pending(seq, name, key(seq).as_deref()))
            .collect()
    }

    async fn expect_once(&self, sent: &[Pending]) {
        let stored = look(client(&self.server), &sent[0].topic, sent.len()).await;
        judge(sent, &stored, true);
    }
}

/// Publishes until all `messages` are sent. A busy or new broker can cause an outage in between.
async fn send(broker: &dyn Broker, destination: &str, messages: &[Pending]) {
    let (mut batch, began) = (batch(destination, 1, messages.to_vec()), Instant::now());
    batch.last_seq = None;
    while !batch.messages.is_empty() {
        let answer = broker.publish(&batch).await;
        assert!(began.elapsed() < Duration::from_secs(120), "{answer:?}");
        let foreign = Outcome::Sent { duplicate: true };
        assert!(
            !answer.outcomes.contains(&foreign),
            "it was the relay's own"
        );
        let mut outcomes = answer.outcomes.iter();
        (batch.messages).retain(|_| !matches!(outcomes.next(), Some(Outcome::Sent { .. })));
    }
}

/// One test, because each needs the proxy for itself.
#[tokio::test(flavor = "multi_thread")]
async fn requests_and_responses() {
    let kafka = Tapped::start().await;
    one_request_carries_all_topics_and_partitions(&kafka).await;
    lost_response_causes_no_duplicates(&kafka).await;
    batch_without_a_result_is_not_stored_twice_by_a_later_call(&kafka).await;
    versions_of_the_oldest_broker_are_enough(&kafka).await;
    broker_without_the_newest_handshake_is_asked_again(&kafka).await;
    corrupt_responses_cause_no_panic(&kafka).await;
}

async fn one_request_carries_all_topics_and_partitions(kafka: &Tapped) {
    let (one, two) = (kafka.topic("one", 200).await, kafka.topic("two", 200).await);
    let broker = kafka.broker(false).await;
    send(&*broker, "d", &one[..1]).await;
    kafka.tap.reset();
    send(&*broker, "d", &[&one[1..], &two].concat()).await;
    // Only a new connection repeats a request.
    let connections = kafka.tap.count(ApiKey::ApiVersions);
    assert!((1..=1 + connections).contains(&kafka.tap.count(ApiKey::Produce)));
    kafka.expect_once(&one).await;
    kafka.expect_once(&two).await;
}

async fn lost_response_causes_no_duplicates(kafka: &Tapped) {
    for (name, lost, once) in [
        ("lost", ApiKey::Produce, false),
        ("aborted", ApiKey::Produce, true),
        ("committed", ApiKey::EndTxn, true),
    ] {
        let sent = kafka.topic(name, 200).await;
        let broker = kafka.broker(once).await;
        send(&*broker, name, &sent[..100]).await;
        let mut is_armed = true;
        let filter = move |key, _: &mut _| key != lost || !std::mem::take(&mut is_armed);
        kafka.tap.state().filter = Some(Box::new(filter));
        let before = kafka.tap.count(lost);
        send(&*broker, name, &sent[100..]).await;
        assert!(kafka.tap.count(lost) > before + 1, "nothing was repeated");
        kafka.expect_once(&sent).await;
    }
}

/// The relay probes with one message, and sends the others in batches of another size.
async fn batch_without_a_result_is_not_stored_twice_by_a_later_call(kafka: &Tapped) {
    let (sent, broker) = (kafka.topic("later", 200).await, kafka.broker(false).await);
    kafka.tap.state().fails_after_produce = true;
    let answer = broker.publish(&batch("d", 1, sent[..100].to_vec())).await;
    assert!(
        matches!(answer.stopped, Some(Stopped::Outage(_))),
        "{answer:?}"
    );
    assert_eq!(answer.outcomes, vec![Outcome::Untried; 100]);
    kafka.tap.reset();
    for part in [&sent[..1], &sent[1..30], &sent[30..]] {
        send(&*broker, "d", part).await;
    }
    kafka.expect_once(&sent).await;
}

async fn versions_of_the_oldest_broker_are_enough(kafka: &Tapped) {
    for (name, once) in [("old", false), ("old-once", true)] {
        let sent = kafka.topic(name, 100).await;
        kafka.tap.state().filter = Some(Box::new(|key, response| {
            if key == ApiKey::ApiVersions {
                // A count of one byte, and then seven bytes for each kind of request.
                let count = usize::from(response[6]) - 1;
                for entry in response[7..].as_chunks_mut::<7>().0.iter_mut().take(count) {
                    let is_this = |(key, _): &&(ApiKey, i16)| *key as u8 == entry[1];
                    if let Some((_, newest)) = KAFKA_2_4.iter().find(is_this) {
                        entry[4..6].copy_from_slice(&newest.to_be_bytes());
                    }
                }
            }
            true
        }));
        assert_eq!(
            Relay::new(kafka.broker(once).await, 1)
                .send(sent.clone())
                .await,
            []
        );
        assert!(kafka.tap.state().requests.contains(&(ApiKey::Produce, 8)));
        kafka.expect_once(&sent).await;
    }
}

async fn broker_without_the_newest_handshake_is_asked_again(kafka: &Tapped) {
    let sent = kafka.topic("handshake", 20).await;
    let mut rejects = false;
    kafka.tap.state().filter = Some(Box::new(move |key, response| {
        rejects ^= key == ApiKey::ApiVersions;
        if key == ApiKey::ApiVersions && rejects {
            // UNSUPPORTED_VERSION, and an empty list.
            response.splice(4.., [0, 35, 0, 0, 0, 0]);
        }
        true
    }));
    assert_eq!(
        Relay::new(kafka.broker(false).await, 1)
            .send(sent.clone())
            .await,
        []
    );
    assert!(
        kafka
            .tap
            .state()
            .requests
            .contains(&(ApiKey::ApiVersions, 0))
    );
    kafka.expect_once(&sent).await;
}

async fn corrupt_responses_cause_no_panic(kafka: &Tapped) {
    let sent = kafka.topic("corrupt", 20).await;
    for seed in 0..300 {
        let mut rng = StdRng::seed_from_u64(seed);
        kafka.tap.state().filter = Some(Box::new(move |key, response| {
            // The broker's address stays intact, so that the client connects nowhere else.
            let intact = if key == ApiKey::Metadata { 40 } else { 0 };
            if response.len() > intact && rng.random_bool(0.3) {
                let at = rng.random_range(intact..response.len());
                match rng.random_range(0..4) {
                    0 => response.truncate(at),
                    1 => response[at] = 0xff,
                    _ => response[at] = rng.random(),
                }
            }
            true
        }));
        let (broker, batch) = (kafka.broker(false).await, batch("d", 1, sent.clone()));
        // A corrupt throttle time can be long.
        if let Ok(answer) = timeout(Duration::from_millis(300), broker.publish(&batch)).await {
            assert_eq!(answer.outcomes.len(), sent.len(), "seed {seed}");
            // A connection is opened in a task of its own, whose panic becomes an error.
            assert!(!format!("{answer:?}").contains("panicked"), "seed {seed}");
        }
    }
    assert!(kafka.tap.count(ApiKey::Produce) > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_producer_id_outlives_its_connections() {
    let kafka = Tapped::start().await;
    let mut messages = kafka.topic("orders", 10_000).await;
    let (relay, began) = (Relay::new(kafka.broker(false).await, 1), Instant::now());
    assert_eq!(relay.send(vec![messages[0].clone()]).await, []);
    kafka.tap.reset();
    let mut count = 1;
    // There is one connection to the bootstrap server, and one to the leader.
    while kafka.tap.count(ApiKey::ApiVersions) < 2 || began.elapsed() < CONNECTION_LIFETIME * 5 / 4
    {
        assert_eq!(relay.send(vec![messages[count].clone()]).await, []);
        count += 1;
        sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(kafka.tap.count(ApiKey::InitProducerId), 0);
    messages.truncate(count);
    kafka.expect_once(&messages).await;
}
