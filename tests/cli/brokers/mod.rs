//! Runs the configuration on each broker's manual page against a real server, and checks delivery.

mod consumed;
mod inbox;

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_nats::ConnectOptions;
use lapin::Connection;
use lapin::options::QueueDeclareOptions;
use lapin::types::FieldTable;
use outbox_test_servers::{PASSWORD, Server, USER, kafka, nats, rabbitmq, redis};
use outbox_tests::postgres::{Server as Postgres, ServerOptions};
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::consumer::{BaseConsumer, Consumer};
use tokio::runtime::Runtime;

use crate::documents::section;
use crate::harness::{PATIENCE, Place, wait_for};

const TOPIC: &str = "orders";
const COUNT: usize = 200;
/// Of the topic at Kafka.
const PARTITIONS: i32 = 3;
/// Pages whose brokers keep what was read, so that it can be compared.
const KEEPING: [&str; 4] = ["kafka", "kafka#Exactly-once publishing", "nats", "redis"];

/// Returns a broker's page, or one section of it for `NAME#HEADING`.
fn page(name: &str) -> String {
    if let Some((name, heading)) = name.split_once('#') {
        return section(&page(name), heading).to_owned();
    }
    let pages = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/brokers");
    std::fs::read_to_string(pages.join(format!("{name}.md"))).expect("every broker has a page")
}

/// The first block of a page in this language.
fn block<'a>(page: &'a str, language: &str) -> &'a str {
    let rest = page
        .split(&format!("```{language}\n"))
        .nth(1)
        .expect("a block");
    rest.split("```").next().expect("its end")
}

/// Returns the page's configuration with its address replaced.
fn configuration(page: &str, address: &str) -> String {
    let line = |line: &str| match line.starts_with("broker ") {
        true => format!("broker = {address:?}\n"),
        false => format!("{line}\n"),
    };
    block(page, "toml").lines().map(line).collect()
}

/// Sends messages by a relay with the page's configuration, and waits until all of them are at the server.
fn delivers(name: &str, address: &str, count: impl Fn() -> usize) {
    let place = Place::new();
    place.write("outbox.toml", configuration(&page(name), address));
    let secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    let events: String = (0..COUNT).map(|id| format!("{{\"id\":{id}}}\n")).collect();
    place.write("events", events);
    let variables = [("WEBHOOK_SECRET", secret)];
    let send = [
        "send",
        "--file",
        "events",
        "--topic",
        TOPIC,
        "--key-field",
        "id",
    ];
    place.run_with(&variables, &send).ended_with(0);
    place
        .run_with(&variables, &["config", "check", "--connect"])
        .ended_with(0);
    let mut relay = place.command(&["relay"]);
    relay.envs(variables);
    let relay = place.start_logging_command(relay, "relay.log");
    let log = || std::fs::read_to_string(place.path().join("relay.log")).unwrap_or_default();
    wait_for(&format!("{COUNT} messages at {name}"), || {
        let there = count();
        assert!(there <= COUNT, "{there} are more than were sent: {}", log());
        (there == COUNT).then_some(())
    });
    relay.terminate().ended_with(0);
    let status = place.run_with(&variables, &["status", "--json"]);
    let status = status.ended_with(0).json();
    assert_eq!(status["destinations"][0]["pending"], 0, "{status:#}");
    if KEEPING.contains(&name) {
        let found = place.run_with(&variables, &["reconcile", "--broker", "--json"]);
        let found = found.ended_with(0).json();
        assert_eq!(found["ledgers"][0]["arrived"], COUNT, "{found:#}");
    }
}

fn started(server: anyhow::Result<Server>) -> Server {
    server.unwrap_or_else(|error| panic!("{error:#}"))
}

fn runtime() -> Runtime {
    Runtime::new().expect("a runtime")
}

/// Creates the topic, and returns a client configuration for that Kafka.
fn with_topic(kafka: &Server) -> ClientConfig {
    let mut client = ClientConfig::new();
    client.set("bootstrap.servers", kafka.address());
    runtime().block_on(async {
        let admin: AdminClient<_> = client.create().expect("a client");
        let topic = NewTopic::new(TOPIC, PARTITIONS, TopicReplication::Fixed(1));
        let made = admin.create_topics(&[topic], &AdminOptions::new()).await;
        made.expect("a broker")[0].as_ref().expect("a topic");
    });
    client
}

#[test]
fn kafka_by_its_page() {
    let kafka = started(kafka::start());
    let reader: BaseConsumer = with_topic(&kafka).create().expect("a client");
    delivers("kafka", kafka.url(), || {
        let held = |partition| reader.fetch_watermarks(TOPIC, partition, PATIENCE);
        let held = (0..PARTITIONS).map(|partition| held(partition).expect("offsets"));
        held.map(|(first, end)| (end - first) as usize).sum()
    });
}

#[test]
fn rabbitmq_by_its_page() {
    let (runtime, rabbitmq) = (runtime(), started(rabbitmq::start()));
    let declare = |passive| {
        let durable = QueueDeclareOptions {
            passive,
            durable: true,
            ..Default::default()
        };
        runtime.block_on(async {
            let connection = Connection::connect(rabbitmq.url(), Default::default()).await;
            let channel = connection.expect("a connection").create_channel().await;
            let channel = channel.expect("a channel");
            let queue = channel
                .queue_declare(TOPIC.into(), durable, FieldTable::default())
                .await;
            queue.expect("a queue").message_count() as usize
        })
    };
    declare(false);
    delivers("rabbitmq", rabbitmq.url(), || declare(true));
}

#[test]
fn nats_by_its_page() {
    let (runtime, nats) = (runtime(), started(nats::start()));
    let stream = runtime.block_on(async {
        let login = ConnectOptions::with_user_and_password(USER.into(), PASSWORD.into());
        let client = login.connect(nats.address()).await.expect("a connection");
        let stream = async_nats::jetstream::stream::Config {
            name: "SHOP".to_owned(),
            subjects: vec!["shop.>".to_owned()],
            ..Default::default()
        };
        let made = async_nats::jetstream::new(client)
            .create_stream(stream)
            .await;
        made.expect("a stream")
    });
    delivers("nats", nats.url(), || {
        let info = runtime.block_on(stream.get_info()).expect("its state");
        info.state.messages as usize
    });
}

#[test]
fn redis_by_its_page() {
    let redis = started(redis::start());
    delivers("redis", redis.url(), || {
        let stream = format!("shop:{TOPIC}");
        let mut client = Command::new("redis-cli");
        client.args(["-u", redis.url(), "--no-auth-warning", "xlen", &stream]);
        let asked = client.output().expect("redis-cli runs");
        let length = String::from_utf8_lossy(&asked.stdout);
        length
            .trim()
            .parse()
            .unwrap_or_else(|_| panic!("{asked:?}"))
    });
}

#[test]
fn postgres_by_its_page() {
    let runtime = runtime();
    let postgres = runtime.block_on(Postgres::start(ServerOptions::default()));
    let postgres = postgres.expect("a server");
    let tables = block(&page("postgres"), "sql").to_owned();
    runtime.block_on(async {
        let mut owner = postgres.connect("postgres").await.expect("a connection");
        let made = sqlx::raw_sql(sqlx::AssertSqlSafe(tables))
            .execute(&mut owner)
            .await;
        made.expect("the page makes its tables");
    });
    delivers("postgres", &postgres.url("postgres"), || {
        runtime.block_on(async {
            let mut reader = postgres.connect("postgres").await.expect("a connection");
            let count = sqlx::query_as::<_, (i64,)>("select count(*) from outbox_events");
            let (count,) = count.fetch_one(&mut reader).await.expect("a number");
            count as usize
        })
    });
}

/// A receiver that returns 200 for everything, one connection after the other.
#[test]
fn webhooks_by_their_page() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("it listens");
    let taken = Arc::new(AtomicUsize::new(0));
    let counter = taken.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // A connection check sends no request.
            if take(stream).unwrap_or_default() {
                counter.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    let webhooks = format!("http://{address}/webhooks/{{topic}}");
    delivers("http", &webhooks, || taken.load(Ordering::Relaxed));
}

#[test]
fn broker_url_in_a_file_is_read_again_without_a_restart() {
    let place = Place::new();
    let configuration = "[[destination]]\nname = \"d\"\ntopics = [\"*\"]\n\
                         broker = { file = \"url\" }\noptions = { allow_private = true }\n";
    place.write("outbox.toml", configuration);
    place.write("event", "{\"id\":1}\n");
    let receivers = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
    let urls = receivers
        .each_ref()
        .map(|receiver| format!("http://{}/in\n", receiver.local_addr().expect("it listens")));
    let [old, new] = receivers;
    place.write("url", &urls[0]);
    place
        .run(&["send", "--file", "event", "--topic", TOPIC])
        .ended_with(0);
    let (used, taken) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let (use_counter, take_counter) = (used.clone(), taken.clone());
    // The old receiver closes every connection.
    std::thread::spawn(move || {
        for _ in old.incoming() {
            use_counter.fetch_add(1, Ordering::Relaxed);
        }
    });
    std::thread::spawn(move || {
        for stream in new.incoming().flatten() {
            let is_post = take(stream).unwrap_or_default();
            take_counter.fetch_add(is_post.into(), Ordering::Relaxed);
        }
    });
    let relay = place.start_logging_command(place.command(&["relay"]), "relay.log");
    wait_for("a connection to the old URL", || {
        (used.load(Ordering::Relaxed) > 0).then_some(())
    });
    place.write("url", &urls[1]);
    wait_for("the message at the new URL", || {
        (taken.load(Ordering::Relaxed) > 0).then_some(())
    });
    relay.terminate().ended_with(0);
}

fn take(mut stream: TcpStream) -> io::Result<bool> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let (mut line, mut length, mut is_post) = (String::new(), 0, false);
    while reader.read_line(&mut line)? > 2 {
        is_post |= line.starts_with("POST ");
        let header = line.to_ascii_lowercase();
        if let Some(bytes) = header.strip_prefix("content-length:") {
            length = bytes.trim().parse().map_err(io::Error::other)?;
        }
        line.clear();
    }
    reader.read_exact(&mut vec![0; length])?;
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")?;
    Ok(is_post)
}
