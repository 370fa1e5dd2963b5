//! The Kafka topics of one run.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use outbox_tests::servers::until;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use super::network::Layout;

/// The longest wait for Kafka, or for the next message.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A topic, or several that count as one.
pub struct Topic {
    pub names: Vec<String>,
    partitions: i32,
    config: ClientConfig,
    admin: AdminClient<DefaultClientContext>,
    offsets: BaseConsumer,
}

impl Topic {
    /// Creates it on the broker at `address`, and waits until its partitions have leaders.
    pub async fn create(address: &str, name: &str, layout: Layout) -> Result<Self> {
        let names: Vec<String> = match layout.topics {
            1 => vec![name.to_owned()],
            count => (0..count).map(|n| format!("{name}_{n}")).collect(),
        };
        let (partitions, replicas) = (layout.partitions, layout.nodes.try_into()?);
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", address);
        let admin: AdminClient<_> = config.create()?;
        let new = names.iter();
        let new =
            new.map(|name| NewTopic::new(name, partitions, TopicReplication::Fixed(replicas)));
        let new: Vec<_> = new.collect();
        let created = admin.create_topics(&new, &AdminOptions::new()).await?;
        ensure!(created.iter().all(Result::is_ok), "no topic: {created:?}");
        let mut uncommitted = config.clone();
        uncommitted.set("isolation.level", "read_uncommitted");
        let topic = Self {
            names: names.clone(),
            partitions,
            config,
            admin,
            offsets: uncommitted.create()?,
        };
        until("the topic has leaders", || topic.records().is_ok())?;
        Ok(topic)
    }

    /// Returns the sum of its end offsets, which includes transaction markers. It takes one request.
    pub fn records(&self) -> Result<u64> {
        let mut sum = 0;
        for partition in self.ends()?.elements() {
            partition.error()?;
            let offset = partition.offset().to_raw().context("no end offset")?;
            sum += u64::try_from(offset)?;
        }
        Ok(sum)
    }

    /// Reads the whole topic, and returns the number of committed messages.
    pub fn count_committed(&self) -> Result<u64> {
        let mut config = self.consumer_config();
        let consumer: BaseConsumer = config.set("enable.partition.eof", "true").create()?;
        consumer.assign(&self.partitions(Offset::Beginning)?)?;
        let (mut count, mut ended) = (0, 0);
        while ended < self.partitions as usize * self.names.len() {
            match consumer.poll(TIMEOUT).context("reading timed out")? {
                Ok(_) => count += 1,
                Err(KafkaError::PartitionEOF(_)) => ended += 1,
                Err(error) => bail!(error),
            }
        }
        Ok(count)
    }

    /// Returns a consumer of the messages that arrive from now on.
    pub fn follow(&self) -> Result<BaseConsumer> {
        let consumer: BaseConsumer = self.consumer_config().create()?;
        consumer.assign(&self.ends()?)?;
        // The first fetch needs a connection and the partitions' leaders.
        let started = Instant::now();
        while started.elapsed() < Duration::from_millis(500) {
            consumer.poll(Duration::from_millis(100)).transpose()?;
        }
        Ok(consumer)
    }

    /// Writes, reads and samples it in small requests for `length`.
    pub async fn exercise(&self, length: Duration) -> Result<()> {
        let mut config = self.config.clone();
        config
            .set("enable.idempotence", "true")
            .set("linger.ms", "0");
        let (producer, consumer): (FutureProducer, _) = (config.create()?, self.follow()?);
        let (key, value) = ("name", Some("value"));
        let headers = OwnedHeaders::new().insert(Header { key, value });
        let (payload, started) = ([b'x'; 300], Instant::now());
        while started.elapsed() < length {
            let sends = (0..rand::random_range(1..32_u8)).map(|_| async {
                let key = [rand::random::<u8>()];
                let record = FutureRecord::to(&self.names[0]).key(&key).payload(&payload);
                let sent = producer
                    .send(record.headers(headers.clone()), TIMEOUT)
                    .await;
                sent.map_err(|(error, _)| error)
            });
            try_join_all(sends).await?;
            while consumer.poll(Duration::ZERO).transpose()?.is_some() {}
            self.records()?;
        }
        Ok(())
    }

    /// Deletes it, so that no later run pays for writing its pages to disk.
    pub async fn remove(self) -> Result<()> {
        let names: Vec<_> = self.names.iter().map(String::as_str).collect();
        self.admin
            .delete_topics(&names, &AdminOptions::new())
            .await?;
        Ok(())
    }

    fn consumer_config(&self) -> ClientConfig {
        let mut config = self.config.clone();
        config
            .set("group.id", "bench")
            .set("enable.auto.commit", "false")
            .set("fetch.wait.max.ms", "100")
            .set("fetch.queue.backoff.ms", "10");
        config
    }

    fn ends(&self) -> Result<TopicPartitionList> {
        let latest = self.partitions(Offset::End)?;
        Ok(self.offsets.offsets_for_times(latest, TIMEOUT)?)
    }

    fn partitions(&self, offset: Offset) -> Result<TopicPartitionList> {
        let mut list = TopicPartitionList::new();
        for name in &self.names {
            for partition in 0..self.partitions {
                list.add_partition_offset(name, partition, offset)?;
            }
        }
        Ok(list)
    }
}
