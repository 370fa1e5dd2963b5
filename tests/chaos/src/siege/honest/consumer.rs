//! The consumers of a group, and the final read of the whole topic.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use tokio_util::sync::CancellationToken;

use super::acks::{Acks, Audit, Ledger};
use super::record::Record;
use super::{Broker, Meter};
use crate::siege::broker::{CONSUMER, GROUP, TOPIC};
use crate::siege::limits::PARTITIONS;

/// The interval between checks of the stop signal.
const TICK: Duration = Duration::from_millis(100);
/// The longest wait for a record before the end of the broker log.
const ANSWERS_WITHIN: Duration = Duration::from_secs(60);

/// Returns the consumer's configuration.
pub fn client(broker: &Broker) -> ClientConfig {
    let mut config = broker.client(CONSUMER);
    config
        .set("group.id", GROUP)
        .set("auto.offset.reset", "earliest");
    config
}

/// Reads until `stop`. The client recovers from errors itself, and the rate shows their cost.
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

/// Reads the whole topic, and compares it with the acknowledgements.
///
/// # Errors
/// When the broker has more and does not send it.
pub fn audit(client: &ClientConfig, books: Vec<Acks>) -> Result<Ledger> {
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
