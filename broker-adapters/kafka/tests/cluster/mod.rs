//! Three real nodes: each change of the cluster happens under load, and is judged by a ledger.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use outbox_broker_kit::conformance::{Relay, judge};
use outbox_broker_kit::testing::{batch, pending};
use outbox_broker_kit::{Address, Opened, partition};
use outbox_core::{Attempt, Broker, Class, Outcome, Pending};
use outbox_test_servers::{Cluster, kafka};
use proto_kafka::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use proto_kafka::messages::{AlterPartitionReassignmentsRequest, BrokerId, TopicName};
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use tokio::task::{JoinHandle, block_in_place};
use tokio::time::{sleep, timeout};

use crate::stand::{self, Kafka, PARTITIONS};
use crate::{GROUND, raw};

const TIMEOUT: Duration = Duration::from_secs(120);

struct Nodes {
    cluster: Cluster,
    client: ClientConfig,
    admin: AdminClient<DefaultClientContext>,
}

impl Nodes {
    fn start(settings: &[(&str, &str)]) -> Self {
        let cluster = block_in_place(|| kafka::cluster_with(settings)).expect("three nodes start");
        let mut client = ClientConfig::new();
        client.set("bootstrap.servers", cluster.url().replace("kafka://", ""));
        let admin = client.create().expect("a client");
        Self {
            cluster,
            client,
            admin,
        }
    }

    async fn create(&self, topic: NewTopic<'_>) {
        let made = self
            .admin
            .create_topics([&topic], &AdminOptions::new())
            .await;
        made.expect("a response")[0].as_ref().expect("a topic");
    }

    async fn create_replicated(&self, name: &str, partitions: i32) {
        self.create(NewTopic::new(name, partitions, TopicReplication::Fixed(3)))
            .await;
    }

    async fn broker(&self, once: bool) -> Arc<dyn Broker> {
        let address: Address = self.cluster.url().parse().expect("an address");
        let endpoint = (outbox_kafka::ADAPTER.configure)(&address.with_exactly_once(once));
        endpoint
            .expect("a valid address")
            .broker()
            .await
            .expect("a broker")
    }

    /// Returns the leader and the number of in-sync replicas of each partition.
    fn partitions(&self, topic: &str) -> Vec<(i32, usize)> {
        let metadata = block_in_place(|| self.admin.inner().fetch_metadata(Some(topic), TIMEOUT));
        let metadata = metadata.expect("metadata");
        let partitions = metadata.topics()[0].partitions().iter();
        partitions.map(|of| (of.leader(), of.isr().len())).collect()
    }

    async fn until(&self, topic: &str, is_right: impl Fn(&(i32, usize)) -> bool) {
        eventually(async || self.partitions(topic).iter().all(&is_right)).await;
    }

    async fn read(&self, topic: &str, count: usize) -> Vec<Opened> {
        stand::look(self.client.clone(), topic, count).await
    }
}

/// Kafka has no notification for a change of its metadata.
async fn eventually(condition: impl AsyncFn() -> bool) {
    let wait = async {
        while !condition().await {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(TIMEOUT, wait).await.expect("it never happens");
}

fn message(seq: i64, topic: &str) -> Pending {
    pending(seq, topic, Some(&format!("k{}", seq % 40)))
}

/// Publishes to one topic until it is finished.
struct Load {
    topic: &'static str,
    relay: Arc<Relay>,
    stops: Arc<AtomicBool>,
    task: JoinHandle<Vec<Pending>>,
}

impl Load {
    async fn start(nodes: &Nodes, topic: &'static str, once: bool) -> Self {
        nodes.create_replicated(topic, PARTITIONS).await;
        let relay = Arc::new(Relay::new(nodes.broker(once).await, 1));
        let stops = Arc::new(AtomicBool::new(false));
        let (sender, is_over) = (relay.clone(), stops.clone());
        let task = tokio::spawn(async move {
            let mut sent = Vec::new();
            while !is_over.load(Ordering::SeqCst) {
                let seqs = (sent.len() as i64 + 1..).take(50);
                let part: Vec<_> = seqs.map(|seq| message(seq, topic)).collect();
                assert_eq!(sender.send(part.clone()).await, [], "an attempt was used");
                sent.extend(part);
            }
            sent
        });
        Self {
            topic,
            relay,
            stops,
            task,
        }
    }

    /// Waits until more messages have been sent.
    async fn advances(&self) {
        let first = std::cell::OnceCell::new();
        let has_advanced = |sent: usize| sent >= *first.get_or_init(|| sent) + 200;
        let advanced = timeout(TIMEOUT, self.relay.until(|now| has_advanced(now.sent))).await;
        assert!(!self.task.is_finished(), "{} has failed", self.topic);
        assert!(advanced.is_ok(), "{} has stalled", self.topic);
    }

    async fn finish(self, nodes: &Nodes, once: bool) {
        self.stops.store(true, Ordering::SeqCst);
        let sent = self.task.await.expect("no panic");
        judge(&sent, &nodes.read(self.topic, sent.len()).await, once);
    }
}

/// Set `OUTBOX_KILLS=100` for 100 kills.
#[test]
fn a_cluster_loses_its_leader_again_and_again_and_no_message() {
    let kills = std::env::var("OUTBOX_KILLS").map_or(3, |kills| kills.parse().expect("a number"));
    for _ in (0..kills).step_by(3) {
        survives([None; 3]);
    }
}

#[test]
fn long_cluster_restarts_each_node_in_turn() {
    survives([0, 1, 2].map(Some));
}

/// Stops each given node, or kills the leader, and restarts it. More restarts would not fit into a
/// test's time limit.
fn survives(restarts: [Option<usize>; 3]) {
    GROUND.run_alone(async |_: &Kafka<false>| {
        let mut nodes = Nodes::start(&[]);
        let plain = Load::start(&nodes, "plain", false).await;
        let once = Load::start(&nodes, "once", true).await;
        let advance = async || tokio::join!(plain.advances(), once.advances());
        advance().await;
        for stopped in restarts {
            let node = stopped.unwrap_or_else(|| nodes.partitions("plain")[0].0 as usize - 1);
            let node = &mut nodes.cluster.nodes[node];
            let ended = block_in_place(|| match stopped {
                Some(_) => node.stop().map(drop),
                None => node.kill(),
            });
            ended.expect("it ends");
            advance().await;
            block_in_place(|| node.restart()).expect("it comes back");
            for topic in ["plain", "once", "__transaction_state"] {
                nodes.until(topic, |(_, in_sync)| *in_sync == 3).await;
            }
        }
        plain.finish(&nodes, true).await;
        once.finish(&nodes, true).await;
    });
}

#[test]
fn long_cluster_reassigns_expires_grows_and_recreates() {
    GROUND.run_alone(async |_: &Kafka<false>| {
        let nodes = Nodes::start(&[
            ("producer.id.expiration.ms", "1000"),
            ("producer.id.expiration.check.interval.ms", "200"),
        ]);
        for (topic, once) in [("plain", false), ("once", true)] {
            reassignment_moves_every_leader(&nodes, topic, once).await;
        }
        for (topic, once) in [("idle", false), ("idle-once", true)] {
            expired_producer_continues(&nodes, topic, once).await;
        }
        added_partitions_are_used(&nodes).await;
        recreated_topic_gets_each_key_in_one_partition(&nodes).await;
    });
}

async fn reassignment_moves_every_leader(nodes: &Nodes, topic: &'static str, once: bool) {
    let load = Load::start(nodes, topic, once).await;
    for (replicas, without) in [(&[1, 2][..], 3), (&[2, 3], 1), (&[3, 1], 2)] {
        load.advances().await;
        let partition = |index| {
            let partition = ReassignablePartition::default().with_partition_index(index);
            partition.with_replicas(Some(replicas.iter().copied().map(BrokerId).collect()))
        };
        let moved = ReassignableTopic::default()
            .with_name(TopicName(topic.into()))
            .with_partitions((0..PARTITIONS).map(partition).collect());
        let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![moved]);
        let response = raw::call(&nodes.cluster.nodes[0].address(), 0, &request).await;
        assert!(
            response.responses[0]
                .partitions
                .iter()
                .all(|of| of.error_code == 0)
        );
        nodes
            .until(topic, |(leader, in_sync)| {
                *leader != without && *in_sync == 2
            })
            .await;
    }
    load.advances().await;
    // Without transactions, the producer's state can expire between a batch and its retry.
    load.finish(nodes, once).await;
}

async fn expired_producer_continues(nodes: &Nodes, topic: &'static str, once: bool) {
    use proto_kafka::messages::DescribeProducersRequest;
    use proto_kafka::messages::describe_producers_request::TopicRequest;

    nodes.create_replicated(topic, 1).await;
    let relay = Relay::new(nodes.broker(once).await, 1);
    let sent: Vec<_> = (1..=200).map(|seq| message(seq, topic)).collect();
    assert_eq!(relay.send(sent[..100].to_vec()).await, []);
    let partition = TopicRequest::default().with_name(TopicName(topic.into()));
    let request = DescribeProducersRequest::default()
        .with_topics(vec![partition.with_partition_indexes(vec![0])]);
    eventually(async || {
        let leader = &nodes.cluster.nodes[nodes.partitions(topic)[0].0 as usize - 1];
        let response = raw::call(&leader.address(), 0, &request).await;
        let partition = &response.topics[0].partitions[0];
        partition.error_code == 0 && partition.active_producers.is_empty()
    })
    .await;
    assert_eq!(relay.send(sent[100..].to_vec()).await, []);
    judge(&sent, &nodes.read(topic, sent.len()).await, true);
}

/// Returns the number of records in a partition.
fn records(nodes: &Nodes, topic: &str, partition: i32) -> i64 {
    let marks = block_in_place(|| {
        nodes
            .admin
            .inner()
            .fetch_watermarks(topic, partition, TIMEOUT)
    });
    marks.map_or(0, |(_, end)| end)
}

async fn added_partitions_are_used(nodes: &Nodes) {
    nodes.create_replicated("growing", 2).await;
    let relay = Relay::new(nodes.broker(false).await, 1);
    let mut sent = Vec::new();
    while sent.is_empty() || records(nodes, "growing", 3) == 0 {
        assert!(sent.len() < 40_000, "the new partitions stay empty");
        let seqs = (sent.len() as i64 + 1..).take(40);
        // Adding partitions moves keys, so only the messages are compared, not their order.
        let part: Vec<_> = seqs
            .map(|n| pending(n, "growing", Some(&n.to_string())))
            .collect();
        assert_eq!(relay.send(part.clone()).await, []);
        if sent.is_empty() {
            let more = NewPartitions::new("growing", PARTITIONS as usize);
            let added = nodes
                .admin
                .create_partitions([&more], &AdminOptions::new())
                .await;
            added.expect("a response")[0].as_ref().expect("added");
        }
        sent.extend(part);
        sleep(Duration::from_millis(100)).await;
    }
    judge(&sent, &nodes.read("growing", sent.len()).await, true);
}

async fn recreated_topic_gets_each_key_in_one_partition(nodes: &Nodes) {
    nodes.create_replicated("again", 7).await;
    let relay = Relay::new(nodes.broker(false).await, 1);
    let sent: Vec<_> = (1..=400).map(|seq| message(seq, "again")).collect();
    assert_eq!(relay.send(sent[..200].to_vec()).await, []);
    let deleted = nodes
        .admin
        .delete_topics(&["again"], &AdminOptions::new())
        .await;
    deleted.expect("a response")[0].as_ref().expect("deleted");
    nodes.create_replicated("again", PARTITIONS).await;
    for node in &nodes.cluster.nodes {
        use proto_kafka::messages::MetadataRequest;
        let request = MetadataRequest::default().with_topics(None);
        eventually(async || {
            let mut topics = raw::call(&node.address(), 12, &request).await.topics;
            topics.retain(|topic| topic.name == Some(TopicName("again".into())));
            topics
                .iter()
                .any(|topic| topic.partitions.len() == PARTITIONS as usize)
        })
        .await;
    }
    assert_eq!(relay.send(sent[200..].to_vec()).await, []);
    judge(&sent[200..], &nodes.read("again", 200).await, true);
    let mut expected = HashMap::<u32, i64>::new();
    for key in sent[200..]
        .iter()
        .filter_map(|message| message.key.as_deref())
    {
        *expected
            .entry(partition::of_key(key.as_bytes(), PARTITIONS as u32))
            .or_default() += 1;
    }
    for (partition, count) in expected {
        assert_eq!(records(nodes, "again", partition as i32), count);
    }
}

#[test]
fn a_cluster_loses_its_only_copy_of_a_partition_and_the_others_continue() {
    GROUND.run_alone(async |_: &Kafka<false>| {
        let mut nodes = Nodes::start(&[]);
        for (topic, is_frozen) in [("frozen", true), ("killed", false)] {
            let replicas = TopicReplication::Variable(&[&[1], &[2]]);
            nodes
                .create(NewTopic::new(topic, 2, replicas).set("min.insync.replicas", "1"))
                .await;
            let broker = nodes.broker(false).await;
            let relay = Relay::new(broker.clone(), 1);
            let first = (1..=40).map(|seq| message(seq, topic));
            assert_eq!(relay.send(first.collect()).await, []);
            let node = &mut nodes.cluster.nodes[1];
            block_in_place(|| if is_frozen { node.pause() } else { node.kill() }).expect("down");

            let later = batch("d", 1, (41..=80).map(|seq| message(seq, topic)).collect());
            let partition =
                |key: Option<&str>| partition::of_key(key.expect("a key").as_bytes(), 2);
            let is_right = |(message, outcome): (&Pending, &Outcome)| match outcome {
                Outcome::Sent { .. } => partition(message.key.as_deref()) == 0,
                Outcome::Failed(failure) => {
                    failure.class == Class::Outage && failure.text.contains("partition 1")
                }
                Outcome::Untried => false,
            };
            let is_isolated = async || {
                let outcomes = broker.deliver(&later, Attempt::First).await.answer.outcomes;
                later.messages.iter().zip(&outcomes).all(is_right)
            };
            // The node may have been the controller too.
            eventually(is_isolated).await;
            let (targets, mut names) = (broker.targets(), HashMap::new());
            for Pending { topic, key, .. } in &later.messages {
                names.insert(targets.of(topic, key.as_deref()), partition(key.as_deref()));
            }
            assert_eq!(names.len(), 2, "each partition is a target");
            assert_eq!(names.values().sum::<u32>(), 1);
            let keyless = batch(
                "d",
                1,
                (81..=90).map(|seq| pending(seq, topic, None)).collect(),
            );
            let outcomes = broker.publish(&keyless).await.outcomes;
            assert_eq!(outcomes, vec![Outcome::Sent { duplicate: false }; 10]);

            let back = block_in_place(|| {
                if is_frozen {
                    node.resume()
                } else {
                    node.restart()
                }
            });
            back.expect("it comes back");
            assert_eq!(relay.send(later.messages.clone()).await, []);
        }
    });
}
