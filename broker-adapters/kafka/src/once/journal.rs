//! The topic of the positions, read and made. All calls block.

use std::time::{Duration, Instant};

use outbox_core::{Batch, Fence, Stopped};
use rdkafka::admin::{NewTopic, TopicReplication};
use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use rdkafka::types::RDKafkaErrorCode as Code;
use rdkafka::{Offset, TopicPartitionList};
use uuid::Uuid;

use super::positions::{Position, Positions};
use crate::admin;
use crate::options::Options;
use crate::reader::{self, Client};
use crate::work::Work;

/// Everything is in one partition: the order of the transactions is what matters.
pub(crate) const PARTITION: i32 = 0;
const SETTINGS: [(&str, &str); 3] = [
    // Kafka keeps the newest records by their size. What a relay may have published without its database
    // knowing takes 15 MB at the most, one message in each transaction.
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "33554432"),
];

/// The server's default replication factor.
const DEFAULT_REPLICAS: i32 = -1;

/// `segment.bytes` and replication factor, tried in this order until the server's policy accepts
/// them. Small segments shorten what a relay reads at its start. Confluent Cloud requires segments
/// of at least 50 MiB and three replicas.
const LAYOUTS: [(Option<&str>, i32); 4] = [
    (Some("8388608"), DEFAULT_REPLICAS),
    (Some("52428800"), DEFAULT_REPLICAS),
    (Some("52428800"), 3),
    (None, DEFAULT_REPLICAS),
];

/// How far to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// What is there now.
    Now,
    /// The claim of this session: all that was committed before it is there by then.
    Claim(Uuid),
}

/// What was read of one store and destination.
pub(crate) struct Journal {
    pub topic: String,
    pub fence: Fence,
    pub positions: Positions,
    next: Offset,
}

impl Journal {
    pub fn new(options: &Options, fence: &Fence) -> Self {
        Self {
            topic: options.positions_of(&fence.destination),
            fence: fence.clone(),
            positions: Positions::default(),
            next: Offset::Beginning,
        }
    }

    /// Whether it is the one of this store and destination.
    pub fn is_of(&self, fence: &Fence) -> bool {
        self.fence.incarnation == fence.incarnation && self.fence.destination == fence.destination
    }

    /// Answers for the messages of `batch` that are there already.
    ///
    /// # Errors
    /// When somebody else leads, or the store has another history.
    pub fn leave_out_known(&self, batch: &Batch, work: &mut Work<'_>) -> Result<(), Stopped> {
        self.positions.expect(batch.fence.epoch, batch.last_seq)?;
        for number in work.left() {
            if self.positions.has(work.message(number))? {
                work.sent(number, true);
            }
        }
        Ok(())
    }

    /// A consumer where the last one stopped. Makes the topic when it is missing.
    pub fn open(&self, options: &Options, until: Instant) -> Result<Client, Stopped> {
        let mut config = options.client();
        config
            .set("group.id", "outbox-positions")
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true")
            .set("auto.offset.reset", "earliest")
            .set("isolation.level", "read_committed");
        let consumer = reader::open(&config, &options.tokens).map_err(Stopped::Outage)?;
        self.expect_topic(options, &consumer, until)?;
        let mut partition = TopicPartitionList::new();
        let assigned = partition
            .add_partition_offset(&self.topic, PARTITION, self.next)
            .and_then(|()| consumer.assign(&partition));
        assigned.map_err(|error| outage(&error))?;
        Ok(consumer)
    }

    /// Takes in what is committed, as far as `end`.
    ///
    /// # Errors
    /// When that takes longer than `until`. What was read by then need not be read again.
    pub fn read(&mut self, reader: &Client, end: End, until: Instant) -> Result<(), Stopped> {
        while Instant::now() < until {
            match reader.poll(left(until)) {
                Some(Ok(message)) => {
                    if let Some(position) = self.position(&message)? {
                        self.positions.add(&position);
                        self.next = Offset::Offset(message.offset() + 1);
                        if end == End::Claim(position.session) {
                            return Ok(());
                        }
                    }
                }
                Some(Err(KafkaError::PartitionEOF(_))) if end == End::Now => return Ok(()),
                // It goes on by itself: a connection that broke, a group that nobody asks for.
                Some(Err(error)) => {
                    tracing::debug!(
                        %error, topic = self.topic,
                        "error while reading the positions topic"
                    )
                }
                None => {}
            }
        }
        Err(self.unusable("the read timed out"))
    }

    /// `None` of another store with a destination of this name.
    fn position(&self, message: &impl Message) -> Result<Option<Position>, Stopped> {
        if message.key() != Some(self.fence.incarnation.as_bytes()) {
            return Ok(None);
        }
        let position = message.payload().and_then(Position::of_bytes);
        position.map(Some).ok_or_else(|| {
            let (topic, offset) = (&self.topic, message.offset());
            let text = format!(
                "topic {topic:?} has a record at offset {offset} that this version cannot read. \
                 Hint: upgrade outbox, or set the `positions` option to a dedicated topic"
            );
            Stopped::Outage(text)
        })
    }

    fn expect_topic(
        &self,
        options: &Options,
        reader: &Client,
        until: Instant,
    ) -> Result<(), Stopped> {
        let metadata = reader
            .client()
            .fetch_metadata(Some(&self.topic), left(until) / 2);
        let metadata = metadata.map_err(|error| outage(&error))?;
        let problem = metadata.topics().iter().find_map(|topic| topic.error());
        match problem.map(Code::from) {
            None => Ok(()),
            Some(Code::UnknownTopicOrPartition) => self.create(options, until),
            Some(problem) => Err(self.unusable(&problem.to_string())),
        }
    }

    fn create(&self, options: &Options, until: Instant) -> Result<(), Stopped> {
        let mut rejection = Code::PolicyViolation;
        for (segment_bytes, replicas) in LAYOUTS {
            let mut topic = NewTopic::new(&self.topic, 1, TopicReplication::Fixed(replicas));
            let segment = segment_bytes.map(|bytes| ("segment.bytes", bytes));
            for (name, value) in SETTINGS.into_iter().chain(segment) {
                topic = topic.set(name, value);
            }
            let created = admin::create_topic(options, &topic, left(until));
            rejection = match created.map_err(Stopped::Outage)? {
                // Somebody else was quicker.
                Ok(()) | Err(Code::TopicAlreadyExists) => return Ok(()),
                Err(code) => code,
            };
            let rejects_layout = matches!(
                rejection,
                Code::PolicyViolation
                    | Code::InvalidConfig
                    | Code::InvalidReplicationFactor
                    | Code::InvalidRequest
            );
            if !rejects_layout {
                break;
            }
        }
        Err(self.unusable(&format!(
            "it is missing, and {rejection}. Hint: create it with one partition, \
             cleanup.policy=delete and retention.ms=-1"
        )))
    }

    fn unusable(&self, problem: &str) -> Stopped {
        Stopped::Outage(format!(
            "topic {:?}, required by exactly_once: {problem}",
            self.topic
        ))
    }
}

/// The time until then.
pub(crate) fn left(until: Instant) -> Duration {
    until.saturating_duration_since(Instant::now())
}

/// An error of the client, where it does not matter which.
pub(crate) fn outage(error: &KafkaError) -> Stopped {
    Stopped::Outage(error.to_string())
}
