//! Reads and writes the broker log with librdkafka, independently of the project's own client.

use std::collections::BTreeMap;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Headers};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use serde_json::json;

use super::ledger::{Record, digest};
use crate::harness::PATIENCE;

/// The broker at this address.
pub struct Kafka(pub String);

impl Kafka {
    fn config(&self, settings: &[(&str, &str)]) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", &self.0);
        for (name, value) in settings {
            config.set(*name, *value);
        }
        config
    }

    fn consumer(&self, group: &str) -> BaseConsumer {
        let config = self.config(&[
            ("group.id", group),
            ("isolation.level", "read_committed"),
            ("enable.auto.commit", "false"),
            ("enable.partition.eof", "true"),
            ("check.crcs", "true"),
            ("fetch.wait.max.ms", "10"),
        ]);
        config.create().expect("a consumer")
    }

    /// Returns the committed records of a topic, by partition and offset.
    pub fn records(&self, topic: &str) -> Vec<Record> {
        let consumer = self.consumer("ledger");
        let metadata = consumer.fetch_metadata(Some(topic), PATIENCE);
        let metadata = metadata.expect("metadata");
        let mut unread: Vec<_> = (0..)
            .take(metadata.topics()[0].partitions().len())
            .collect();
        assert!(!unread.is_empty(), "topic {topic} does not exist");
        let mut partitions = TopicPartitionList::new();
        for partition in &unread {
            let added = partitions.add_partition_offset(topic, *partition, Offset::Beginning);
            added.expect("an offset");
        }
        consumer.assign(&partitions).expect("assigned");
        let mut records = Vec::new();
        while !unread.is_empty() {
            match consumer.poll(PATIENCE).expect("a record or the end") {
                Ok(message) => records.push(record(&message)),
                Err(KafkaError::PartitionEOF(ended)) => unread.retain(|p| *p != ended),
                Err(error) => panic!("failed to read {topic}: {error}"),
            }
        }
        records.sort_by_key(|record| (record.partition, record.offset));
        records
    }

    /// Appends records with these keys and values, one batch each.
    pub fn produce(&self, topic: &str, records: &[(String, String)]) {
        let config = self.config(&[("batch.num.messages", "1"), ("max.in.flight", "1")]);
        let producer: BaseProducer = config.create().expect("a producer");
        for (key, value) in records {
            let record = BaseRecord::to(topic).key(key).payload(value);
            producer.send(record).expect("queued");
        }
        producer.flush(PATIENCE).expect("sent");
    }

    /// Opens a transaction with one record, whose key and value are the transactional ID.
    pub fn begin(&self, topic: &str, id: &str, timeout_ms: &str) -> BaseProducer {
        let settings = [
            ("transactional.id", id),
            ("transaction.timeout.ms", timeout_ms),
        ];
        let producer: BaseProducer = self.config(&settings).create().expect("a producer");
        producer.init_transactions(PATIENCE).expect("initialised");
        producer.begin_transaction().expect("begun");
        let record = BaseRecord::to(topic).key(id).payload(id);
        producer.send(record).expect("queued");
        producer.flush(PATIENCE).expect("sent");
        producer
    }

    /// Commits an offset with the metadata `kept`.
    pub fn commit(&self, group: &str, topic: &str, partition: i32, offset: i64) {
        let mut offsets = TopicPartitionList::new();
        let mut entry = offsets.add_partition(topic, partition);
        entry.set_offset(Offset::Offset(offset)).expect("an offset");
        entry.set_metadata("kept");
        let committed = self.consumer(group).commit(&offsets, CommitMode::Sync);
        committed.expect("committed");
    }
}

fn record(message: &BorrowedMessage<'_>) -> Record {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let headers = message.headers().into_iter().flat_map(Headers::iter);
    let headers: BTreeMap<_, _> = headers
        .map(|header| (header.key, text(header.value.unwrap_or_default())))
        .collect();
    let pairs = headers.iter();
    let pairs = pairs.map(|(name, value)| format!("{}: {}", json!(name), json!(value)));
    let printed = format!("{{{}}}", pairs.collect::<Vec<_>>().join(", "));
    Record {
        partition: message.partition(),
        offset: message.offset(),
        key: message.key().map(text),
        id: headers.get("ce_id").cloned(),
        value: digest(message.payload().unwrap_or_default()),
        headers: digest(printed.as_bytes()),
    }
}
