//! The Kafka cluster, and the links over which the relay and Debezium reach it and the database.
//! Writers, replicas and the measuring consumer are not delayed.

use std::time::Duration;

use anyhow::{Context, Result};
use outbox_tests::servers::kafka::{self, Listener};
use outbox_tests::servers::{Cluster, free_port};

use super::topic::Topic;
use crate::Run;
use crate::link::{TO_BROKER, TO_DATABASE, delayed};

const SETTINGS: [(&str, &str); 2] = [
    ("auto.create.topics.enable", "false"),
    ("log.segment.delete.delay.ms", "0"),
];

/// The JVM compiles a method after thousands of calls. A drain sends so few requests that Kafka
/// would keep compiling for minutes, on half a core.
const WARM_UP_TOPICS: u64 = 6;
const WARM_UP_PER_TOPIC: Duration = Duration::from_secs(4);

/// Where messages go.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    pub is_delayed: bool,
    /// Kafka nodes. Each has a replica of every partition.
    pub nodes: usize,
    pub topics: usize,
    /// Of each topic.
    pub partitions: i32,
}

impl Layout {
    pub const DELAYED: Self = Self {
        is_delayed: true,
        nodes: 1,
        topics: 1,
        partitions: 48,
    };
    pub const LOOPBACK: Self = Self {
        is_delayed: false,
        partitions: 6,
        ..Self::DELAYED
    };
}

pub struct Network {
    pub layout: Layout,
    cluster: Cluster,
    /// The address of Kafka for the relay and Debezium.
    pub remote: String,
}

impl Network {
    /// Starts Kafka and warms it up.
    pub async fn start(run: Run, layout: Layout) -> Result<Self> {
        let mut addresses = Vec::new();
        for _ in 0..layout.nodes {
            let address = format!("127.0.0.1:{}", free_port()?);
            let advertised = delayed(&address, layout.is_delayed.then_some(TO_BROKER))?;
            addresses.push((address, advertised));
        }
        let listeners = addresses.iter().map(|(address, advertised)| Listener {
            name: "REMOTE",
            address,
            advertised,
        });
        let network = Self {
            layout,
            cluster: kafka::cluster_for_benchmark(&listeners.collect::<Vec<_>>(), &SETTINGS)?,
            remote: addresses.first().context("no node")?.1.clone(),
        };
        // Several topics, because creating and deleting one invalidates compiled code at first.
        for round in 0..run.size(WARM_UP_TOPICS) {
            let (name, nodes) = (format!("warm-up-{round}"), layout.nodes);
            let small = Layout {
                nodes,
                ..Layout::LOOPBACK
            };
            let topic = Topic::create(&network.address(), &name, small).await?;
            topic.exercise(WARM_UP_PER_TOPIC).await?;
            topic.remove().await?;
        }
        Ok(network)
    }

    /// Returns the address of Kafka without a delay.
    pub fn address(&self) -> String {
        self.cluster.nodes[0].address()
    }

    /// Returns the URL by which the relay or Debezium reaches the database at `url`.
    pub fn database(&self, url: &str) -> Result<String> {
        delayed(url, self.layout.is_delayed.then_some(TO_DATABASE))
    }

    /// Returns the process IDs of the nodes.
    pub fn pids(&self) -> Result<Vec<u32>> {
        let pids = self.cluster.nodes.iter().map(|node| node.pid());
        pids.collect::<Option<_>>()
            .context("a Kafka node has exited")
    }
}
