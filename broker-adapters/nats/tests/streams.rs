//! JetStream specifics: the deduplication window, users with few permissions, and clusters.

mod limits;

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::support::{config, name, read};
use async_nats::jetstream::{self, stream};
use chrono::{DateTime, Utc};
use futures_util::StreamExt;
use outbox_broker_kit::conformance::looking::{
    expect_exactly_what_was_published, expect_seek_to_skip_only_history, look,
};
use outbox_broker_kit::conformance::{Relay, cases, judge};
use outbox_broker_kit::testing::{batch, pending};
use outbox_broker_kit::{Address, ConnectError};
use outbox_core::{
    Broker, CheckError, LedgerError, Outcome, Pending, Record, Source, SourceError, TopicPartition,
    TopicPattern,
};
use outbox_test_servers::{Server, nats, redis};

async fn broker(address: &str) -> Arc<dyn Broker> {
    let address: Address = address.parse().expect("an address");
    let endpoint = (outbox_nats::ADAPTER.configure)(&address).expect("a right address");
    let broker: Result<_, ConnectError> = endpoint.broker().await;
    broker.expect("it is not tried before it is used")
}

/// Connects with the plain client, which takes the login separately from the servers.
async fn streams(url: &str) -> jetstream::Context {
    let address: Address = url.parse().expect("an address");
    let login = address.login().expect("a user").clone();
    let servers = address
        .hosts()
        .iter()
        .map(|host| host.with_port(4222).parse().expect("a server"));
    let servers: Vec<async_nats::ServerAddr> = servers.collect();
    let options = async_nats::ConnectOptions::new();
    let options = options.user_and_password(login.user, login.password.expect("a password"));
    jetstream::new(
        options
            .connect(servers)
            .await
            .expect("the server lets us in"),
    )
}

fn server(settings: &str) -> Server {
    nats::start_with(settings).expect("NATS starts")
}

fn messages(topic: &str, count: i64) -> Vec<Pending> {
    let keys = ["a", "b", "c", "d", "e", "f", "g"];
    let message = |seq: i64| pending(seq, topic, Some(keys[seq as usize % keys.len()]));
    (1..=count).map(message).collect()
}

fn expect_sent(outcomes: &[Outcome], expected: bool) {
    let sent = |outcome: &Outcome| {
        *outcome
            == Outcome::Sent {
                duplicate: expected,
            }
    };
    assert!(outcomes.iter().all(sent), "{outcomes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_drops_repetitions_but_not_what_another_destination_or_an_operator_sends() {
    let server = server("");
    let streams = streams(server.url()).await;
    streams
        .create_stream(config("orders", -1))
        .await
        .expect("a stream");
    let broker = broker(server.url()).await;
    let mut messages = messages("orders", 100);
    let mut stored = 0;
    for (destination, redelivery) in [("shop", 0), ("audit", 0), ("shop", 1)] {
        for duplicate in [false, true] {
            messages
                .iter_mut()
                .for_each(|message| message.redelivery = redelivery);
            let answer = broker
                .publish(&batch(destination, 1, messages.clone()))
                .await;
            expect_sent(&answer.into_result().expect("no outage"), duplicate);
        }
        stored += messages.len();
        assert_eq!(read(&streams, "orders", 100).await.len(), stored);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_server_at_the_address_is_named() {
    let redis = redis::start().expect("Redis starts");
    let broker = broker(&format!("nats://{}", redis.address())).await;
    let error = broker.check().await.expect_err("it is no NATS");
    assert!(error.to_string().contains("speaks Redis"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_stream_is_told_before_a_message_waits_for_it() {
    let server = server("");
    let fixed = broker(&format!("{}?subject=shop.orders", server.url())).await;
    let any = broker(server.url()).await;
    let other = broker(&format!("{}?subject=other.{{topic}}", server.url())).await;
    for broker in [&fixed, &any, &other] {
        let Err(CheckError::Unavailable(text)) = broker.check().await else {
            panic!("no stream exists");
        };
        assert!(text.contains("nats stream add"), "{text}");
    }
    streams(server.url())
        .await
        .create_stream(config("refunds", -1))
        .await
        .expect("a stream");
    assert_eq!(
        any.check().await,
        Ok(()),
        "there is one, and topics are not known yet"
    );
    assert!(fixed.check().await.is_err(), "it takes another subject");
    let error = other.check().await.expect_err("nor does it take these");
    assert!(error.to_string().contains("\"other.>\""), "{error}");
    let stream = config("other.orders.*", -1);
    let stream = stream::Config {
        name: "other".to_owned(),
        ..stream
    };
    let created = streams(server.url()).await.create_stream(stream).await;
    created.expect("a stream");
    assert_eq!(other.check().await, Ok(()), "it takes some of them");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_may_be_kept_from_everything_but_publishing() {
    let server = server(
        "authorization { users: [\n\
           { user: admin, password: admin }\n\
           { user: few, password: few, permissions: { publish: [orders], subscribe: [\"_INBOX_few.>\"] } }\n\
         ] }\n",
    );
    let admin = streams(&format!("nats://admin:admin@{}", server.address())).await;
    admin
        .create_stream(config("orders", -1))
        .await
        .expect("a stream");
    let address = format!("nats://few:few@{}", server.address());

    let deaf = broker(&address).await;
    let answer = deaf
        .publish(&batch("shop", 1, messages("orders", 10)))
        .await;
    let stopped = answer
        .stopped
        .expect("no acknowledgement arrives")
        .to_string();
    assert!(
        stopped.contains("Permissions Violation for Subscription"),
        "{stopped}"
    );

    let hears = broker(&format!("{address}?inbox_prefix=_INBOX_few")).await;
    assert_eq!(hears.check().await, Ok(()));
    let answer = hears
        .publish(&batch("shop", 1, messages("orders", 10)))
        .await;
    expect_sent(&answer.into_result().expect("no outage"), false);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_or_a_key_lets_us_in() {
    let token = server("authorization { token: hush }\n");
    let ours = broker(&format!("nats://{}?token=hush", token.address())).await;
    let Err(CheckError::Unavailable(text)) = ours.check().await else {
        panic!("no stream exists");
    };
    assert!(text.contains("no stream exists"), "we are in: {text}");

    // A key pair of NATS's own documentation.
    let seed = "SUACSSL3UAHUDXKFSNVUZRF5UHPMWZ6BFDTJ7M6USDXIEDNPPQYYYCU3VY";
    let public = "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4";
    let keys = server(&format!(
        "authorization {{ users: [ {{ nkey: {public} }} ] }}\n"
    ));
    let file = keys.folder().join("shop.nk");
    std::fs::write(&file, format!("{seed}\n")).expect("written");
    let ours = broker(&format!(
        "nats://{}?nkey={}",
        keys.address(),
        file.display()
    ))
    .await;
    let Err(CheckError::Unavailable(text)) = ours.check().await else {
        panic!("no stream exists");
    };
    assert!(text.contains("no stream exists"), "we are in: {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subject_that_swallows_messages_holds_up_its_own_only() {
    let server = server("");
    let streams = streams(server.url()).await;
    let created = streams.create_stream(config("orders", -1)).await;
    created.expect("a stream");
    // With a subscriber, the server does not report "no responders".
    let listening = streams.client().subscribe("lost").await;
    let mut listening = listening.expect("a subscription");
    let relay = Relay::new(broker(server.url()).await, 1);
    let created = streams.create_stream(config("healthy", -1)).await;
    created.expect("a stream");
    cases::stalled_target_delays_no_other(relay.broker(), "lost", "healthy").await;
    let (lost, orders) = (messages("lost", 20), messages("orders", 3_000));
    let mending = async {
        relay
            .until(|now| now.sent == orders.len() && now.held > 0)
            .await;
        listening.unsubscribe().await.expect("unsubscribed");
        let created = streams.create_stream(config("lost", -1)).await;
        created.expect("a stream");
    };
    let all = [&lost[..], &orders].concat();
    let (failed, ()) = tokio::join!(relay.send(all), mending);
    assert!(failed.is_empty(), "an attempt was burnt: {:?}", failed[0].1);
    judge(&lost, &read(&streams, "lost", lost.len()).await, true);
}

/// `OUTBOX_KILLS=100` kills as often.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_loses_its_leader_again_and_again_and_no_message() {
    let kills = std::env::var("OUTBOX_KILLS").map_or(3, |kills| kills.parse().expect("a number"));
    let mut cluster = nats::cluster().expect("three nodes start");
    let streams = streams(cluster.url()).await;
    let replicated = stream::Config {
        num_replicas: 3,
        ..config("orders", -1)
    };
    streams
        .create_stream(replicated)
        .await
        .expect("a stream with three replicas");
    let relay = Relay::new(broker(cluster.url()).await, 1);
    let all = messages("orders", 3_000 * kills as i64);
    for (kill, part) in all.chunks(3_000).enumerate() {
        let trouble = async {
            relay.until(|now| now.sent >= kill * 3_000 + 1_000).await;
            let mut stream = streams
                .get_stream(name("orders"))
                .await
                .expect("the stream is there");
            let info = stream.info().await.expect("it has a leader");
            let leader = info
                .cluster
                .as_ref()
                .and_then(|cluster| cluster.leader.clone());
            let is_leader = |node: &&mut Server| Some(format!("n{}", node.port())) == leader;
            let node = cluster
                .nodes
                .iter_mut()
                .find(is_leader)
                .expect("one of them leads");
            node.kill().expect("killed");
            relay.until(|now| now.sent >= kill * 3_000 + 2_000).await;
            node.restart().expect("it comes back");
        };
        let (failed, ()) = tokio::join!(relay.send(part.to_vec()), trouble);
        assert!(failed.is_empty(), "an attempt was burnt: {:?}", failed[0].1);
    }
    judge(&all, &read(&streams, "orders", all.len()).await, true);
}

async fn source(url: &str) -> Arc<dyn Source> {
    let address: Address = url.parse().expect("an address");
    let endpoint = (outbox_nats::ADAPTER.configure)(&address).expect("a right address");
    endpoint.source("billing").await.expect("it can be read")
}

/// Reads a topic from its committed offset to its end, and commits that.
async fn read_on(source: &dyn Source, of: &TopicPartition) -> Vec<Record> {
    let mut next = source.committed("billing", of).await.expect("an offset");
    let mut records = Vec::new();
    loop {
        let stretch = source.fetch(of, next, 10_000).await.expect("a stretch");
        records.extend(stretch.records);
        next = stretch.next;
        if stretch.ended {
            let committed = source.commit("billing", &[(of.clone(), next)]).await;
            committed.expect("committed");
            return records;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_read_each_topic_of_a_stream_from_where_they_were() {
    let server = server("");
    let streams = streams(server.url()).await;
    let shop = stream::Config {
        subjects: vec!["orders.>".to_owned(), "refunds".to_owned()],
        ..config("shop", -1)
    };
    streams.create_stream(shop.clone()).await.expect("a stream");
    let broker = broker(server.url()).await;
    let sent: Vec<_> = (1..=2_000)
        .map(|seq| {
            pending(
                seq,
                ["orders.placed", "refunds"][seq as usize % 2],
                Some("k"),
            )
        })
        .collect();
    let pattern = |text: &str| text.parse::<TopicPattern>().expect("a pattern");
    for part in sent.chunks(1_000) {
        let mut serial = batch("shop", 1, part.to_vec());
        // One key takes a round trip for each message, which is slow on a busy machine.
        serial.patience *= 30;
        let answer = broker.publish(&serial).await;
        expect_sent(&answer.into_result().expect("no outage"), false);
        // Each time another process.
        let source = source(server.url()).await;
        let found = source
            .partitions(&[pattern("orders.*")])
            .await
            .expect("topics");
        let [orders] = &found[..] else {
            panic!("one topic is asked for: {found:?}");
        };
        let read = read_on(&*source, orders).await;
        let expected = part
            .iter()
            .filter(|message| *message.topic == *orders.topic);
        assert!(
            read.iter()
                .map(|record| record.id)
                .eq(expected.map(|message| Some(message.id)))
        );
    }

    let source = source(server.url()).await;
    let found = source
        .partitions(&[pattern("orders.placed")])
        .await
        .expect("topics");
    let purged = streams.get_stream("shop").await.expect("the stream");
    purged.purge().await.expect("everything is gone");
    let lost = source.fetch(&found[0], 100, 10_000).await;
    assert!(
        matches!(
            lost,
            Err(SourceError::OffsetOutOfRange { first: 2_001, .. })
        ),
        "{lost:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_without_news_moves_on_with_its_stream_and_a_new_stream_begins_anew() {
    let server = server("");
    let streams = streams(server.url()).await;
    let shop = stream::Config {
        subjects: vec!["orders".to_owned(), "refunds".to_owned()],
        ..config("shop", -1)
    };
    streams.create_stream(shop.clone()).await.expect("a stream");
    let broker = broker(server.url()).await;
    let send = async |topic: &str, count: i64| {
        let messages = (1..=count).map(|seq| pending(seq, topic, None)).collect();
        let answer = broker.publish(&batch("shop", 1, messages)).await;
        answer.into_result().expect("no outage");
    };
    send("orders", 10).await;
    let source = source(server.url()).await;
    let found = source
        .partitions(&["orders".parse().expect("a pattern")])
        .await
        .expect("topics");
    assert_eq!(read_on(&*source, &found[0]).await.len(), 10);
    send("refunds", 500).await;
    let mut next = 11;
    while next < 511 {
        source.changed().await;
        let stretch = source
            .fetch(&found[0], next, 10_000)
            .await
            .expect("a stretch");
        assert_eq!(stretch.records, []);
        next = stretch.next;
    }
    source
        .commit("billing", &[(found[0].clone(), next)])
        .await
        .expect("committed");

    streams.delete_stream("shop").await.expect("deleted");
    streams.create_stream(shop).await.expect("another stream");
    send("orders", 600).await;
    let source = self::source(server.url()).await;
    source
        .partitions(&["orders".parse().expect("a pattern")])
        .await
        .expect("topics");
    assert_eq!(read_on(&*source, &found[0]).await.len(), 600);
}

fn address(text: &str) -> Address {
    text.parse().expect("an address")
}

/// When the first message of a stream from `seq` on was stored.
async fn stored(streams: &jetstream::Context, stream: &str, seq: u64) -> DateTime<Utc> {
    let stream = streams.get_stream(stream).await.expect("a stream");
    let message = stream.get_raw_message(seq).await.expect("a message");
    let time = message.time;
    DateTime::from_timestamp(time.unix_timestamp(), time.nanosecond()).expect("a time")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_returns_every_message_and_since_when_a_stream_is_complete() {
    let server = server("");
    let streams = streams(server.url()).await;
    let subjects = ["orders.>", "refunds", "returns"];
    let shop = stream::Config {
        subjects: subjects.map(str::to_owned).into(),
        ..config("shop", -1)
    };
    let made = streams.create_stream(shop.clone()).await;
    made.expect("a stream");
    let other = streams.create_stream(config("letters", -1)).await;
    other.expect("a stream");
    let (adapter, url) = (&outbox_nats::ADAPTER, address(server.url()));
    let topics = ["orders.placed", "refunds", "letters"];
    expect_exactly_what_was_published(adapter, &url, &topics).await;

    let small = stream::Config {
        discard: stream::DiscardPolicy::Old,
        max_messages: 500,
        ..shop
    };
    let updated = streams.update_stream(small).await;
    let first = updated.expect("a smaller stream").state.first_sequence;
    let seen = look(adapter, &url, &["returns", "refunds", "letters"]).await;
    let seen = seen.expect("it can be read");
    let whole = stored(&streams, "shop", first).await;
    seen.expect_whole_since("refunds", Some(whole));
    // It is unknown whether it had messages.
    seen.expect_whole_since("returns", Some(whole));
    seen.expect_whole_since("letters", None);
    assert!(matches!(
        seen.explain("refunds"),
        outbox_core::Absence::Pruned { .. }
    ));

    let letters = streams.get_stream("letters").await.expect("a stream");
    letters.delete_message(700).await.expect("deleted");
    let seen = look(adapter, &url, &["letters"]).await.expect("read");
    seen.expect_whole_since("letters", Some(stored(&streams, "letters", 701).await));
    assert_eq!(seen.explain("letters"), outbox_core::Absence::Undecided);

    let names = streams.stream_names().map(|name| name.expect("a name"));
    let names: BTreeSet<String> = names.collect().await;
    let made = ["letters", "shop"].map(str::to_owned);
    assert_eq!(names, made.into(), "no bucket was made");
    for name in names {
        let mut stream = streams.get_stream(name).await.expect("a stream");
        let consumers = stream.info().await.expect("told").state.consumer_count;
        assert_eq!(consumers, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn seek_skips_history_and_a_recreated_stream_is_a_loss() {
    use outbox_broker_kit::testing::{batch, pending};
    let server = server("");
    let streams = streams(server.url()).await;
    let create = async || {
        streams
            .create_stream(config("letters", -1))
            .await
            .expect("a stream")
    };
    create().await;
    let (adapter, url) = (&outbox_nats::ADAPTER, address(server.url()));
    expect_seek_to_skip_only_history(adapter, &url, "letters").await;

    let endpoint = (adapter.configure)(&url).expect("a right address");
    let broker = endpoint.broker().await.expect("a broker");
    let losses = async |from: i64| {
        let messages = (from..from + 50).map(|seq| pending(seq, "letters", None));
        let batch = batch("shop", 1, messages.collect());
        let response = broker.deliver(&batch, outbox_core::Attempt::First).await;
        response.losses.len()
    };
    assert_eq!((losses(2_000).await, losses(2_100).await), (0, 0));
    streams.delete_stream("letters").await.expect("deleted");
    create().await;
    assert_eq!((losses(2_200).await, losses(2_300).await), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_scan_reports_its_cause() {
    let mut server = server(
        "authorization { users: [\n\
           { user: admin, password: admin }\n\
           { user: shop, password: hush, permissions: { publish: { deny: \"$JS.API.STREAM.INFO.>\" } } }\n\
         ] }\n",
    );
    let admin = format!("nats://admin:admin@{}", server.address());
    let limited = format!("nats://shop:hush@{}", server.address());
    let streams = streams(&admin).await;
    let queue = stream::Config {
        retention: stream::RetentionPolicy::WorkQueue,
        ..config("work", -1)
    };
    for config in [queue, config("orders", -1)] {
        streams.create_stream(config).await.expect("a stream");
    }
    for (url, topic, problem) in [
        (
            &admin,
            "nothing",
            "no stream matches the subject \"nothing\"",
        ),
        (&admin, "work", "stream work is a work queue"),
        (&limited, "orders", "$JS.API.STREAM.INFO.orders: "),
    ] {
        let seen = look(&outbox_nats::ADAPTER, &address(url), &[topic]).await;
        let error = seen.err().expect(topic).to_string();
        assert!(error.contains(problem), "{error}");
    }
    server.kill().expect("killed");
    let seen = look(&outbox_nats::ADAPTER, &address(&admin), &["orders"]).await;
    assert!(matches!(seen, Err(LedgerError::Outage(_))));
}
