//! What is particular about Redis: memory that is full, replicas, sentinels and clusters.

mod failover;

use std::sync::Arc;
use std::time::Duration;

use crate::support::{connect, read, tell};
use chrono::{DateTime, Utc};
use outbox_broker_kit::conformance::looking::{
    expect_exactly_what_was_published, expect_seek_to_skip_only_history, look,
};
use outbox_broker_kit::conformance::{Relay, judge};
use outbox_broker_kit::testing::{batch, pending};
use outbox_broker_kit::{Address, Opened};
use outbox_core::{Broker, CheckError, LedgerError, Outcome, Pending, Record, Source, Stopped};
use outbox_test_servers::{Cluster, redis as servers};
use redis::cmd;

const LOOK_EVERY: Duration = Duration::from_millis(50);

async fn broker(address: &str) -> Arc<dyn Broker> {
    let address: Address = address.parse().unwrap_or_else(|error| panic!("{error}"));
    let endpoint =
        (outbox_redis::ADAPTER.configure)(&address).unwrap_or_else(|error| panic!("{error}"));
    endpoint
        .broker()
        .await
        .expect("it is not tried before it is used")
}

fn messages(topics: &[&str], count: i64) -> Vec<Pending> {
    let keys = ["a", "b", "c", "d", "e", "f", "g"];
    let message = |seq: i64| {
        let (topic, key) = (
            topics[seq as usize % topics.len()],
            keys[seq as usize % keys.len()],
        );
        Pending {
            payload: vec![b'x'; 200].into(),
            ..pending(seq, topic, Some(key))
        }
    };
    (1..=count).map(message).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn full_memory_holds_up_everything_until_there_is_room_and_nothing_overtakes() {
    let server = servers::start().expect("Redis starts");
    let used = info(server.url(), "memory").await;
    let used = used
        .lines()
        .find_map(|line| line.strip_prefix("used_memory:"))
        .expect("a number");
    let limit = used.trim().parse::<u64>().expect("a number") + 1_000_000;
    tell(server.url(), &format!("CONFIG SET maxmemory {limit}")).await;
    let relay = Relay::new(broker(server.url()).await, 1);
    let all = messages(&["orders"], 10_000);
    let room = async {
        relay.until(|now| now.outages > 0).await;
        tell(server.url(), "CONFIG SET maxmemory 0").await;
    };
    let (failed, ()) = tokio::join!(relay.send(all.clone()), room);
    assert!(failed.is_empty(), "{:?}", failed[0].1);
    judge(&all, &read(server.url(), "orders", all.len()).await, true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_login_is_told_by_the_check_and_holds_up_messages_of_any_size() {
    let server = servers::start().expect("Redis starts");
    let broker = broker(&format!("redis://{}", server.address())).await;
    let Err(CheckError::Unavailable(text)) = broker.check().await else {
        panic!("nobody has logged in");
    };
    assert!(
        text.contains("NOAUTH") && text.contains("Hint: put user:password@"),
        "{text}"
    );
    // More than an unauthenticated client may send.
    let large = Pending {
        payload: vec![b'x'; 100_000].into(),
        ..pending(1, "orders", Some("a"))
    };
    for message in [pending(1, "orders", Some("a")), large] {
        let answer = broker.publish(&batch("shop", 1, vec![message])).await;
        assert_eq!(answer.outcomes, [Outcome::Untried]);
        assert_eq!(answer.stopped, Some(Stopped::Outage(text.clone())));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_at_a_port_without_it_is_told_as_such() {
    let server = servers::start().expect("Redis starts");
    let broker = broker(&format!("rediss://:x@{}", server.address())).await;
    let error = broker.check().await.expect_err("there is no TLS");
    assert!(
        error.to_string().contains("speaks Redis without TLS"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn what_lacks_its_replicas_waits_and_is_not_stored_again_and_again() {
    let (server, replica) = (
        servers::start().expect("Redis starts"),
        servers::start().expect("another"),
    );
    let broker = broker(&format!("{}?replicas=1", server.url())).await;
    assert!(
        matches!(broker.check().await, Err(CheckError::Unavailable(_))),
        "it has no replica"
    );
    let relay = Relay::new(broker, 1);
    let all = messages(&["orders"], 50);
    let copying = async {
        relay
            .until(|now| now.outages >= 2 && now.said.contains("0 of 1 replicas"))
            .await;
        tell(
            replica.url(),
            "CONFIG SET masteruser outbox masterauth secret",
        )
        .await;
        tell(
            replica.url(),
            &format!("REPLICAOF 127.0.0.1 {}", server.port()),
        )
        .await;
    };
    let (failed, ()) = tokio::join!(relay.send(all.clone()), copying);
    assert!(failed.is_empty(), "{:?}", failed[0].1);
    judge(&all, &read(server.url(), "orders", all.len()).await, true);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_not_on_the_disk_does_not_count_as_sent() {
    let server = servers::valkey().expect("Valkey starts");
    tell(server.url(), "CONFIG SET appendfsync no").await;
    let broker = broker(&format!("{}?fsync=true", server.url())).await;
    broker.check().await.expect("it can confirm its disk");
    let relay = Relay::new(broker, 1);
    let all = messages(&["orders"], 50);
    let syncing = async {
        relay.until(|now| now.outages > 0).await;
        tell(server.url(), "CONFIG SET appendfsync always").await;
    };
    let (failed, ()) = tokio::join!(relay.send(all.clone()), syncing);
    assert!(failed.is_empty(), "{:?}", failed[0].1);
    judge(&all, &read(server.url(), "orders", all.len()).await, true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_cannot_confirm_its_disk_is_unfit() {
    // Redis 7.0 does not know the command, and newer ones want the file.
    let (old, new) = (servers::start(), servers::valkey());
    let (old, new) = (old.expect("Redis starts"), new.expect("Valkey starts"));
    for (server, appendonly, is_fit) in [
        (&old, "yes", false),
        (&new, "no", false),
        (&new, "yes", true),
    ] {
        tell(server.url(), &format!("CONFIG SET appendonly {appendonly}")).await;
        let broker = broker(&format!("{}?fsync=true", server.url())).await;
        let checked = broker.check().await;
        assert_eq!(checked == Ok(()), is_fit, "{checked:?}");
        assert_eq!(
            matches!(checked, Err(CheckError::Unfit(_))),
            !is_fit,
            "{checked:?}"
        );
        if is_fit {
            let all = messages(&["orders"], 2_000);
            let failed = Relay::new(broker, 1).send(all.clone()).await;
            assert!(failed.is_empty(), "{:?}", failed[0].1);
            judge(&all, &read(server.url(), "orders", all.len()).await, true);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_is_something_else_holds_up_its_own_messages_only() {
    let server = servers::start().expect("Redis starts");
    tell(server.url(), "SET taken 1").await;
    let relay = Relay::new(broker(server.url()).await, 1);
    let all = messages(&["taken", "orders"], 2_000);
    let mending = async {
        relay.until(|now| now.sent == 1_000 && now.held > 0).await;
        tell(server.url(), "DEL taken").await;
    };
    let (failed, ()) = tokio::join!(relay.send(all.clone()), mending);
    assert!(failed.is_empty(), "{:?}", failed[0].1);
    assert_eq!(read(server.url(), "taken", 1_000).await.len(), 1_000);
}

/// Kills a master under load, as often as `OUTBOX_KILLS` says, each with a replica that has
/// everything.
async fn loses_masters_and_no_message(mut cluster: Cluster, address: &str, topics: &[&str]) {
    const PART: usize = 3_000;
    let kills = std::env::var("OUTBOX_KILLS").map_or(2, |kills| kills.parse().expect("a number"));
    let relay = Relay::new(broker(&format!("{address}?replicas=1")).await, 1);
    let all = messages(topics, (PART * kills) as i64);
    let masters = masters(&cluster).await;
    for (kill, part) in all.chunks(PART).enumerate() {
        // A restarted master keeps its role until it is reconfigured, and must not be counted.
        while self::masters(&cluster).await != masters {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        let trouble = async {
            relay.until(|now| now.sent >= kill * PART + PART / 3).await;
            let master = a_master_with_a_copy(&cluster).await;
            cluster.nodes[master].kill().expect("killed");
            while self::masters(&cluster).await < masters {
                tokio::time::sleep(LOOK_EVERY).await;
            }
            // The next master needs a replica too. The sentinels may still be busy: no client may
            // mistake the old one for the master.
            cluster.nodes[master].restart().expect("it comes back");
        };
        let (failed, ()) = tokio::join!(relay.send(part.to_vec()), trouble);
        assert!(failed.is_empty(), "an attempt was burnt: {:?}", failed[0].1);
    }
    let mut stored = Vec::new();
    for topic in topics {
        stored.extend(read_somewhere(&cluster, topic).await);
    }
    judge(&all, &stored, false);
}

async fn masters(cluster: &Cluster) -> usize {
    let mut count = 0;
    for node in cluster.nodes.iter().filter(|node| node.pid().is_some()) {
        count += usize::from(
            info(node.url(), "replication")
                .await
                .contains("role:master"),
        );
    }
    count
}

async fn a_master_with_a_copy(cluster: &Cluster) -> usize {
    loop {
        for (number, node) in cluster.nodes.iter().enumerate() {
            let is_up = node.pid().is_some();
            let info = match is_up {
                true => info(node.url(), "replication").await,
                false => String::new(),
            };
            if info.contains("role:master") && info.contains("state=online") {
                return number;
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// From the master that has the stream: the others reject, or are replicas.
async fn read_somewhere(cluster: &Cluster, topic: &str) -> Vec<Opened> {
    loop {
        let master = a_master_with_a_copy(cluster).await;
        let others = cluster
            .nodes
            .iter()
            .enumerate()
            .filter(|(number, _)| *number != master);
        for node in [&cluster.nodes[master]]
            .into_iter()
            .chain(others.map(|(_, node)| node))
        {
            let role = info(node.url(), "replication").await;
            if role.contains("role:master")
                && role.contains("state=online")
                && has(node.url(), topic).await
            {
                return read(node.url(), topic, 0).await;
            }
        }
    }
}

/// Nothing while the server changes its role, for then it closes its connections.
async fn info(url: &str, section: &str) -> String {
    let client = redis::Client::open(url).expect("an address");
    let Ok(mut connection) = client.get_multiplexed_async_connection().await else {
        return String::new();
    };
    let info = cmd("INFO").arg(section).query_async(&mut connection).await;
    info.unwrap_or_default()
}

async fn has(url: &str, stream: &str) -> bool {
    let length = cmd("XLEN")
        .arg(stream)
        .query_async::<u64>(&mut connect(url).await)
        .await;
    length.is_ok_and(|length| length > 0)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sentinels_next_master_has_every_message() {
    let cluster = servers::sentinel().expect("a master, replicas and sentinels start");
    let address = cluster.url().to_owned();
    loses_masters_and_no_message(cluster, &address, &["orders"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_loses_its_masters_and_no_message() {
    let cluster = servers::cluster().expect("six nodes start");
    let address = cluster.url().replace("redis://", "redis+cluster://");
    loses_masters_and_no_message(
        cluster,
        &address,
        &["orders", "refunds", "a", "b", "c", "d"],
    )
    .await;
}

async fn source(url: &str) -> Arc<dyn Source> {
    let address: Address = format!("{url}?stream=shop").parse().expect("an address");
    let endpoint = (outbox_redis::ADAPTER.configure)(&address).expect("a right address");
    endpoint.source("billing").await.expect("it can be read")
}

/// Receives until there are `count` messages of the topic, and acknowledges the first `done`.
async fn consume(source: &dyn Source, count: usize, done: i64) -> Vec<Record> {
    let all = ["*".parse().expect("a pattern")];
    loop {
        if let [of] = &source.partitions(&all).await.expect("no outage")[..] {
            let first = source.committed("billing", of).await.expect("an offset");
            let stretch = source
                .fetch(of, first, usize::MAX)
                .await
                .expect("a stretch");
            if stretch.records.len() >= count {
                let next = [(of.clone(), first + done)];
                source.commit("billing", &next).await.expect("acknowledged");
                return stretch.records;
            }
        }
        source.changed().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn processes_of_a_group_share_a_stream_and_take_over_what_others_leave() {
    let server = servers::start().expect("Redis starts");
    let broker = broker(&format!("{}?stream=shop", server.url())).await;
    let all = messages(&["orders"], 100);
    assert!(Relay::new(broker, 1).send(all.clone()).await.is_empty());
    let ids = |records: &[Record]| records.iter().map(|record| record.id).collect::<Vec<_>>();
    let sent: Vec<_> = all.iter().map(|message| Some(message.id)).collect();

    let first = source(server.url()).await;
    let read = consume(&*first, 100, 40).await;
    assert_eq!(read.len(), 100);
    first.close().await;
    let second = source(server.url()).await;
    let left = consume(&*second, 60, 50).await;
    assert_eq!(ids(&left), ids(&read)[40..], "what was not acknowledged");

    // The second one dies, and time passes.
    drop(second);
    let mut connection = connect(server.url()).await;
    let pending = cmd("XPENDING")
        .arg(&["shop", "billing", "-", "+", "100"])
        .to_owned();
    let pending = pending.query_async(&mut connection).await;
    let pending: Vec<(String, String, u64, u64)> = pending.expect("entries");
    let ids_left: Vec<_> = pending.into_iter().map(|(id, ..)| id).collect();
    assert_eq!(ids_left.len(), 10);
    let command = format!(
        "XCLAIM shop billing outbox 0 {} IDLE 3600000",
        ids_left.join(" ")
    );
    tell(server.url(), &command).await;
    let third = source(server.url()).await;
    let rest = consume(&*third, 10, 10).await;
    assert_eq!(ids(&rest), ids(&read)[90..]);
    assert!(sent.iter().all(|id| ids(&read).contains(id)));
}

fn address(text: &str) -> Address {
    text.parse().expect("an address")
}

/// When the first entry of a stream was stored.
async fn first_stored(url: &str, stream: &str) -> DateTime<Utc> {
    let mut range = cmd("XRANGE");
    range.arg(&[stream, "-", "+", "COUNT", "1"]);
    let entries = range.query_async(&mut connect(url).await).await;
    let entries: Vec<(String, Vec<String>)> = entries.expect("a stream");
    let (millis, _) = entries[0].0.split_once('-').expect("an id");
    DateTime::from_timestamp_millis(millis.parse().expect("a time")).expect("a time")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_returns_every_entry_and_since_when_a_stream_is_complete() {
    let server = servers::start().expect("Redis starts");
    let (adapter, url) = (&outbox_redis::ADAPTER, server.url());
    let topics = ["orders", "refunds", "returns"];
    expect_exactly_what_was_published(adapter, &address(url), &topics).await;
    // All topics in one stream.
    let one = address(&format!("{url}?stream=shop"));
    expect_exactly_what_was_published(adapter, &one, &topics).await;

    tell(url, "XTRIM orders MAXLEN 100").await;
    let mut last = cmd("XREVRANGE");
    last.arg(&["refunds", "+", "-", "COUNT", "2"]);
    let last = last.query_async(&mut connect(url).await).await;
    let last: Vec<(String, Vec<String>)> = last.expect("a stream");
    tell(url, &format!("XDEL refunds {}", last[1].0)).await;
    let seen = look(adapter, &address(url), &topics).await.expect("read");
    let trimmed = first_stored(url, "orders").await;
    seen.expect_whole_since("orders", Some(trimmed));
    let (deleted, _) = last[1].0.split_once('-').expect("an id");
    let deleted = DateTime::from_timestamp_millis(deleted.parse().expect("a time"));
    seen.expect_whole_since("refunds", deleted);
    seen.expect_whole_since("returns", None);
    use outbox_core::Absence::{Pruned, Undecided};
    assert!(matches!(
        (seen.explain("orders"), seen.explain("refunds")),
        (Pruned { .. }, Undecided)
    ));
    expect_seek_to_skip_only_history(adapter, &address(url), "sought").await;
    for stream in ["orders", "refunds", "returns", "shop"] {
        let mut groups = cmd("XINFO");
        groups.arg("GROUPS").arg(stream);
        let groups = groups.query_async(&mut connect(url).await).await;
        assert_eq!(groups, Ok(redis::Value::Array(Vec::new())), "{stream}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_scan_reports_its_cause() {
    let mut server = servers::start().expect("Redis starts");
    let url = server.url().to_owned();
    tell(&url, "SET taken 1").await;
    tell(&url, "XADD secret * payload x").await;
    tell(&url, "ACL SETUSER shop on >hush ~orders &* +@all").await;
    let limited = format!("redis://shop:hush@{}", server.address());
    // What was never there, or was forgotten with all that it held.
    let nothing = look(&outbox_redis::ADAPTER, &address(&url), &["nothing"]).await;
    assert!(nothing.is_ok());
    for (url, topic, problem) in [
        (&url, "taken", "stream \"taken\": WRONGTYPE"),
        (&limited, "secret", "stream \"secret\": NOPERM"),
    ] {
        let seen = look(&outbox_redis::ADAPTER, &address(url), &[topic]).await;
        let error = seen.err().expect(topic).to_string();
        assert!(error.contains(problem), "{error}");
    }
    server.kill().expect("killed");
    let seen = look(&outbox_redis::ADAPTER, &address(&url), &["orders"]).await;
    assert!(matches!(seen, Err(LedgerError::Outage(_))));

    let keyed = address(&format!("{url}?stream=%7Btopic%7D:%7Bkey%7D"));
    let endpoint = (outbox_redis::ADAPTER.configure)(&keyed).expect("a right address");
    let error = endpoint.held().await.err().expect("nobody knows all keys");
    assert!(error.to_string().contains("{key}"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_scan_asks_each_master_for_its_streams() {
    let cluster = servers::cluster().expect("six nodes start");
    let url = cluster.url().replace("redis://", "redis+cluster://");
    let topics = ["orders", "refunds", "a", "b", "c", "d"];
    expect_exactly_what_was_published(&outbox_redis::ADAPTER, &address(&url), &topics).await;
}
