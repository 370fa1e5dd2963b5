//! Kafka accepts any batch as a producer's first one in a partition, even after it has rejected the
//! one before. librdkafka then reports both as stored.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use outbox_broker_kit::Address;
use outbox_broker_kit::testing::{batch, pending};
use outbox_core::{Outcome, Pending};
use outbox_test_servers::kafka;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::OwnedReadHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::block_in_place;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(90);
const TOPIC: &str = "orders";
const PRODUCE: [u8; 2] = [0, 0];
/// A client with one request in flight sends no second one, so the proxy cannot wait for ever.
const SECOND_REQUEST_WITHIN: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread")]
async fn rejected_first_batch_is_not_lost_when_the_second_is_stored() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let proxy = listener.local_addr().expect("bound");
    let advertised = format!("PLAINTEXT://{proxy}");
    let server = block_in_place(|| kafka::start_with(&[("advertised.listeners", &advertised)]));
    let server = server.expect("a server");
    let armed = Arc::new(AtomicBool::new(false));
    tokio::spawn(serve(listener, server.address(), armed.clone()));
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", proxy.to_string());
    let admin: AdminClient<DefaultClientContext> = config.create().expect("a client");
    let topics = [TOPIC, "other"].map(|name| NewTopic::new(name, 1, TopicReplication::Fixed(1)));
    let created = admin.create_topics(&topics, &AdminOptions::new()).await;
    assert!(created.expect("a response").iter().all(Result::is_ok));
    let address: Address = format!("kafka://{proxy}").parse().expect("valid");
    // Newer servers insist on the first sequence number in an empty partition.
    publish(&address, vec![large(1, TOPIC)]).await;

    for (exactly_once, first) in [(false, 100), (true, 200)] {
        // The other topic's messages widen the window, so that two batches fit.
        let topic = |n| if n < 4 { "other" } else { TOPIC };
        let messages = (0..6).map(|n| large(first + n, topic(n))).collect();
        armed.store(true, Ordering::SeqCst);
        publish(&address.clone().with_exactly_once(exactly_once), messages).await;
        assert!(!armed.load(Ordering::SeqCst), "no request was rejected");
    }
    let stored = block_in_place(|| keys(&mut config));
    assert_eq!(stored, BTreeSet::from([1, 104, 105, 204, 205]));
}

/// Two of these do not fit into one record batch.
fn large(seq: i64, topic: &str) -> Pending {
    Pending {
        payload: vec![b'x'; 600_000].into(),
        ..pending(seq, topic, Some(&seq.to_string()))
    }
}

/// Publishes with a new producer until every message is reported as sent.
async fn publish(address: &Address, messages: Vec<Pending>) {
    let endpoint = (outbox_kafka::ADAPTER.configure)(address).expect("valid");
    let broker = endpoint.broker().await.expect("a broker");
    let (mut batch, began) = (batch("d", 1, messages), Instant::now());
    while !batch.messages.is_empty() {
        let answer = broker.publish(&batch).await;
        assert!(began.elapsed() < TIMEOUT, "{answer:?}");
        let mut outcomes = answer.outcomes.iter();
        (batch.messages).retain(|_| !matches!(outcomes.next(), Some(Outcome::Sent { .. })));
    }
}

/// Returns the keys of the committed records.
fn keys(config: &mut ClientConfig) -> BTreeSet<i64> {
    config.set("group.id", "reader");
    config.set("isolation.level", "read_uncommitted");
    let ends: BaseConsumer = config.create().expect("a client");
    let (_, end) = ends.fetch_watermarks(TOPIC, 0, TIMEOUT).expect("offsets");
    config.set("isolation.level", "read_committed");
    config.set("enable.partition.eof", "true");
    let consumer: BaseConsumer = config.create().expect("a client");
    // The commit marker follows the producer's response.
    let began = Instant::now();
    while consumer
        .fetch_watermarks(TOPIC, 0, TIMEOUT)
        .expect("offsets")
        .1
        < end
    {
        assert!(began.elapsed() < TIMEOUT, "a transaction is still open");
    }
    let mut partitions = TopicPartitionList::new();
    let added = partitions.add_partition_offset(TOPIC, 0, Offset::Beginning);
    added.and(consumer.assign(&partitions)).expect("assigned");
    let mut keys = BTreeSet::new();
    loop {
        match consumer.poll(TIMEOUT).expect("a record or the end") {
            Err(KafkaError::PartitionEOF(_)) => return keys,
            record => {
                let key = record.expect("a record").key().map(<[u8]>::to_vec);
                let key = String::from_utf8(key.expect("a key")).expect("text");
                keys.insert(key.parse().expect("a seq"));
            }
        }
    }
}

async fn serve(listener: TcpListener, server: String, armed: Arc<AtomicBool>) {
    while let Ok((client, _)) = listener.accept().await {
        tokio::spawn(forward(client, server.clone(), armed.clone()));
    }
}

/// While armed, misspells the topic of one Produce request. The server's error is retriable.
async fn forward(client: TcpStream, server: String, armed: Arc<AtomicBool>) -> std::io::Result<()> {
    let (mut requests, mut to_client) = client.into_split();
    let (mut responses, mut to_server) = TcpStream::connect(server).await?.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut responses, &mut to_client).await });
    loop {
        let mut request = frame(&mut requests).await?;
        let mut head = request[..request.len().min(200)].windows(TOPIC.len());
        if let Some(at) = head.position(|name| name == TOPIC.as_bytes())
            && request[4..6] == PRODUCE
            && armed.swap(false, Ordering::SeqCst)
        {
            request[at] = b'x';
            let _ = timeout(SECOND_REQUEST_WITHIN, requests.peek(&mut [0])).await;
        }
        to_server.write_all(&request).await?;
    }
}

/// Reads one request, with its length.
async fn frame(stream: &mut OwnedReadHalf) -> std::io::Result<Vec<u8>> {
    let length = stream.read_u32().await?;
    let mut frame = length.to_be_bytes().to_vec();
    frame.resize(4 + length as usize, 0);
    stream.read_exact(&mut frame[4..]).await?;
    Ok(frame)
}
