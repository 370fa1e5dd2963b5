//! Reads the partitions of one topic, from a time or their first record up to fixed end offsets.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use outbox_broker_kit::{Holdings, Page, Retention, seek_time};
use outbox_core::SourceError;
use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::types::RDKafkaErrorCode as Code;
use rdkafka::{Offset, TopicPartitionList};

use super::{REQUEST_TIMEOUT, outage};
use crate::format::Format;
use crate::options::Options;
use crate::reader::{self, Client, code};

/// Timeout of one poll.
const POLL: Duration = Duration::from_millis(100);
/// A broker that returns nothing for this long is unavailable.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// How long an open transaction may hide the records after it, and how often that is checked.
const OPEN_MAX: Duration = Duration::from_secs(20);
const OPEN_CHECK_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Reader {
    consumer: Client,
    topic: Topic,
}

struct Topic {
    name: String,
    format: Format,
    /// Whether the topic's settings could be read.
    is_described: bool,
    /// Older messages need not be read.
    since: Option<DateTime<Utc>>,
    /// Partitions that have not ended.
    left: BTreeMap<i32, Partition>,
    holdings: Holdings,
}

struct Partition {
    first: i64,
    next: i64,
    end: i64,
}

impl Reader {
    pub fn start(
        options: &Options,
        name: String,
        ends: &BTreeMap<i32, i64>,
        retention: Option<Retention>,
        since: Option<DateTime<Utc>>,
    ) -> Result<Self, SourceError> {
        let consumer = reader::open(&options.standalone_consumer(), &options.tokens);
        let consumer = consumer.map_err(SourceError::Outage)?;
        let mut left = BTreeMap::new();
        for (&number, &end) in ends {
            let first = first_held(&consumer, &name, number, end)?;
            let next = first;
            left.insert(number, Partition { first, next, end });
        }
        let found = since.and_then(|since| seek(&consumer, &name, ends, seek_time(since)));
        let mut holdings = Holdings::new(retention);
        for (number, partition) in &mut left {
            let found = found.as_ref().and_then(|found| found.get(number)).copied();
            partition.next = holdings.begin(*number, partition.first, found);
        }
        let topic = Topic {
            name,
            format: options.format,
            is_described: retention.is_some(),
            since,
            left,
            holdings,
        };
        topic.assign_to(&consumer)?;
        Ok(Self { consumer, topic })
    }

    pub fn into_holdings(self) -> Holdings {
        self.topic.holdings
    }

    pub fn next(&mut self, max_bytes: usize) -> Result<Page, SourceError> {
        let (mut page, mut bytes, mut responded_at) = (Page::default(), 0, Instant::now());
        while bytes < max_bytes && !self.topic.left.is_empty() {
            match self.consumer.poll(POLL) {
                None if !page.records.is_empty() => break,
                None if responded_at.elapsed() > SILENCE_MAX => {
                    let name = &self.topic.name;
                    let text =
                        format!("reading topic {name:?} returned no records for {SILENCE_MAX:?}");
                    return Err(SourceError::Outage(text));
                }
                None => {}
                Some(Ok(message)) => {
                    bytes += message.payload_len() + message.key_len();
                    self.topic.take(&self.consumer, &message, &mut page)?;
                    responded_at = Instant::now();
                }
                Some(Err(KafkaError::PartitionEOF(number))) => {
                    self.topic.left.remove(&number);
                    responded_at = Instant::now();
                }
                Some(Err(error)) => match code(&error) {
                    // Retention has deleted the next records.
                    Code::AutoOffsetReset => self.topic.catch_up(&self.consumer)?,
                    Code::TopicAuthorizationFailed | Code::UnknownTopicOrPartition => {
                        let text = format!("topic {:?}: {error}", self.topic.name);
                        return Err(SourceError::Permanent(text));
                    }
                    // librdkafka reconnects by itself, and a denied request about the unused group
                    // does not matter.
                    _ => tracing::debug!(%error, "read error; continuing"),
                },
            }
        }
        page.ended = self.topic.left.is_empty();
        page.whole_since = self.topic.holdings.whole_since().filter(|_| page.ended);
        Ok(page)
    }
}

impl Topic {
    /// Resumes each partition at its position, or at its new start offset if that is higher.
    fn catch_up(&mut self, consumer: &Client) -> Result<(), SourceError> {
        for (&number, partition) in &mut self.left {
            partition.first = first_held(consumer, &self.name, number, partition.end)?;
            if partition.first > partition.next {
                partition.next = self.holdings.begin(number, partition.first, None);
            }
        }
        self.assign_to(consumer)
    }

    fn assign_to(&self, consumer: &Client) -> Result<(), SourceError> {
        let mut list = TopicPartitionList::new();
        for (&number, partition) in &self.left {
            let offset = Offset::Offset(partition.next);
            let added = list.add_partition_offset(&self.name, number, offset);
            added.map_err(outage)?;
        }
        consumer.assign(&list).map_err(outage)
    }

    fn take(
        &mut self,
        consumer: &Client,
        message: &BorrowedMessage<'_>,
        page: &mut Page,
    ) -> Result<(), SourceError> {
        let number = message.partition();
        let Some(partition) = self.left.get_mut(&number) else {
            // The record was written after the read began.
            return Ok(());
        };
        if message.offset() > partition.next && !self.is_described {
            return Err(SourceError::Permanent(format!(
                "topic {:?} has missing offsets, and its configuration is needed to distinguish \
                 transaction markers from compaction. Hint: grant DescribeConfigs on the topic",
                self.name
            )));
        }
        let record = self.format.decode(message);
        if (self.since).is_some_and(|since| self.holdings.refutes_seek(&record, since)) {
            partition.next = self.holdings.begin(number, partition.first, None);
            return self.assign_to(consumer);
        }
        self.holdings.take(&record, stored_at(message));
        page.records.push(record);
        partition.next = message.offset() + 1;
        if partition.next >= partition.end {
            self.left.remove(&number);
        }
        Ok(())
    }
}

/// Returns each partition's first offset from `time` on, or else its end. A partition that cannot
/// be searched is left out, and is then read from its beginning.
fn seek(
    consumer: &Client,
    topic: &str,
    ends: &BTreeMap<i32, i64>,
    time: DateTime<Utc>,
) -> Option<BTreeMap<i32, i64>> {
    let (mut list, time) = (TopicPartitionList::new(), time.timestamp_millis());
    for &number in ends.keys() {
        let added = list.add_partition_offset(topic, number, Offset::Offset(time));
        added.ok()?;
    }
    let found = consumer.offsets_for_times(list, REQUEST_TIMEOUT).ok()?;
    let found = found
        .elements()
        .into_iter()
        .filter_map(|found| {
            let (number, end) = (found.partition(), *ends.get(&found.partition())?);
            match (found.error(), found.offset()) {
                (Ok(()), Offset::Offset(offset)) => Some((number, offset.min(end))),
                (Ok(()), Offset::End) => Some((number, end)),
                _ => None,
            }
        })
        .collect();
    Some(found)
}

/// Returns the first offset of a partition, once everything before `end` can be read. An open
/// transaction hides all records after it, even committed ones.
fn first_held(
    consumer: &Client,
    topic: &str,
    partition: i32,
    end: i64,
) -> Result<i64, SourceError> {
    let began = Instant::now();
    loop {
        let marks = consumer.fetch_watermarks(topic, partition, REQUEST_TIMEOUT);
        let (first, readable) = marks.map_err(outage)?;
        if readable >= end {
            return Ok(first);
        }
        if began.elapsed() > OPEN_MAX {
            return Err(SourceError::Outage(format!(
                "cannot read past offset {readable} of partition {partition} of topic {topic:?}: a \
                 transaction has been open for {OPEN_MAX:?}"
            )));
        }
        std::thread::sleep(OPEN_CHECK_INTERVAL);
    }
}

fn stored_at(message: &BorrowedMessage<'_>) -> DateTime<Utc> {
    let millis = message.timestamp().to_millis();
    let time = millis.and_then(DateTime::from_timestamp_millis);
    time.unwrap_or_else(Utc::now)
}
