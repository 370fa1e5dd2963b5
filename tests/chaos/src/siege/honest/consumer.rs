//! Consumers of a group, and the one who reads everything when all is over.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use tokio_util::sync::CancellationToken;

use super::books::{Audit, Book, Ledger};
use super::record::Record;
use super::{Broker, Meter};
use crate::siege::broker::{CONSUMER, GROUP, TOPIC};
use crate::siege::limits::PARTITIONS;

/// Time between two looks at whether to stop.
const TICK: Duration = Duration::from_millis(100);
/// A log that has more answers within this time.
const ANSWERS_WITHIN: Duration = Duration::from_secs(60);

/// As whom, and how.
pub fn client(broker: &Broker) -> ClientConfig {
    let mut config = broker.client(CONSUMER);
    config
        .set("group.id", GROUP)
        .set("auto.offset.reset", "earliest");
    config
}

/// Reads until `stop`. Errors are the client's to get over: what they cost is seen by the rate.
///
/// # Errors
/// When the client cannot be made.
pub fn consume(client: &ClientConfig, meter: &Meter, stop: &CancellationToken) -> Result<()> {
    let consumer: BaseConsumer = client.create()?;
    consumer.subscribe(&[TOPIC])?;
    while !stop.is_cancelled() {
        if let Some(Ok(message)) = consumer.poll(TICK)
            && let Some(record) = message.payload().and_then(Record::decode)
        {
            meter.read(record.at);
        }
    }
    Ok(())
}

/// As [`client`], for [`audit`].
pub fn auditor(broker: &Broker) -> ClientConfig {
    let mut config = client(broker);
    config
        .set("enable.partition.eof", "true")
        .set("enable.auto.commit", "false");
    config
}

/// Reads the whole topic beside the books.
///
/// # Errors
/// When the broker has more and does not send it.
pub fn audit(client: &ClientConfig, books: Vec<Book>) -> Result<Ledger> {
    let consumer: BaseConsumer = client.create()?;
    let mut all = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        all.add_partition_offset(TOPIC, partition, Offset::Beginning)?;
    }
    consumer.assign(&all)?;
    let mut audit = Audit::new(books);
    let mut ended = BTreeSet::new();
    while ended.len() < PARTITIONS as usize {
        let next = consumer.poll(ANSWERS_WITHIN);
        match next.context("the broker stopped sending the log")? {
            Ok(record) => audit.find(record.partition(), record.payload().unwrap_or_default()),
            Err(KafkaError::PartitionEOF(partition)) => {
                ended.insert(partition);
            }
            Err(error) => return Err(error).context("failed to read the log"),
        }
    }
    Ok(audit.close())
}
