//! Publishes to the bundled log.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use outbox_broker::client::{Client, ClientOptions};
use outbox_broker_kit::{Watermarks, partition};
use outbox_core::{
    Answer, Attempt, Batch, Broker, Capabilities, CheckError, Failure, KeyRef, Outcome, Pending,
    Position, Response, Stopped,
};
use outbox_log_broker::batch::{BatchEncoder, RecordFields, record_bytes};
use outbox_log_broker::{Append, Log, Publication, Sequence, Slice, TopicOptions, limits};

use super::backend::{Backend, Stored, passing, permanent};
use super::headers::HeaderWriter;
use super::records::content;

/// The target size of a record batch, in bytes. A consumer decodes a batch from its start, so large
/// ones slow it down. Each batch costs a 61-byte header.
const BATCH_BYTES_TARGET: usize = 128 * 1024;
/// 1/N of an append is reserved for its frame's entries, and for errors in the size estimate.
const APPEND_MARGIN: usize = 8;
/// Buffers kept for later batches: one batch in flight for each destination is the usual case.
const BUFFERS_MAX: usize = 4;

/// How [`LogBroker`] lays out topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogBrokerOptions {
    /// Partitions of a topic that is created because a message names it. Default 16: enough for
    /// sixteen consumers of one group. It cannot be changed later, because it decides where a key
    /// goes.
    pub partitions: u32,
    /// Largest record, in bytes; a larger one fails permanently. The default and maximum is
    /// [`limits::BATCH_BYTES`] minus the batch header.
    pub record_bytes_max: usize,
}

impl Default for LogBrokerOptions {
    fn default() -> Self {
        Self {
            partitions: TopicOptions::default().partitions,
            record_bytes_max: limits::BATCH_BYTES - BATCH_OVERHEAD_BYTES,
        }
    }
}

/// Space for the batch header.
const BATCH_OVERHEAD_BYTES: usize = 1024;

/// The bundled log as a broker: ordered, fenced, and duplicate-proof.
///
/// A message goes to the topic of its own name, which is created when it is first named, and to
/// the partition that Kafka's default partitioner gives its key; messages without a key go
/// together to one partition for each batch, in turn.
#[derive(Debug)]
pub struct LogBroker {
    backend: Backend,
    options: LogBrokerOptions,
    /// The round-robin counter for messages without a key.
    turn: AtomicU32,
    buffers: Mutex<Vec<Vec<u8>>>,
    watermarks: Mutex<Watermarks>,
}

impl LogBroker {
    /// A broker on an open log, with the default options.
    pub fn new(log: Arc<Log>) -> Self {
        Self::with_options(log, LogBrokerOptions::default())
    }

    /// A broker on an open log.
    pub fn with_options(log: Arc<Log>, options: LogBrokerOptions) -> Self {
        Self::at(Backend::Local(log), options)
    }

    /// The log that a broker serves over the network. It connects when it is first used.
    pub fn remote(client: ClientOptions, options: LogBrokerOptions) -> Self {
        Self::at(Backend::remote(Client::new(client)), options)
    }

    fn at(backend: Backend, options: LogBrokerOptions) -> Self {
        Self {
            backend,
            options,
            turn: AtomicU32::new(0),
            buffers: Mutex::default(),
            watermarks: Mutex::default(),
        }
    }

    fn watermarks(&self) -> MutexGuard<'_, Watermarks> {
        self.watermarks
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn buffer(&self) -> Vec<u8> {
        let mut buffers = self.buffers.lock().unwrap_or_else(PoisonError::into_inner);
        buffers.pop().unwrap_or_default()
    }

    fn give_back(&self, mut buffer: Vec<u8>) {
        buffer.clear();
        let mut buffers = self.buffers.lock().unwrap_or_else(PoisonError::into_inner);
        if buffers.len() < BUFFERS_MAX {
            buffers.push(buffer);
        }
    }

    /// The partitions of each topic in `batch`. Missing topics are created, and an unusable one has
    /// an inner `Err`.
    async fn topics(&self, batch: &Batch) -> Result<Topics, Stopped> {
        let mut topics = Topics::default();
        for message in &batch.messages {
            if topics.find(&message.topic).is_some() {
                continue;
            }
            let partitions = self
                .backend
                .topic(
                    &message.topic,
                    self.options.partitions,
                    &batch.fence.destination,
                )
                .await?;
            topics.push(message.topic.clone(), partitions);
        }
        Ok(topics)
    }

    /// Stores what can be stored of `batch`, and notes where in `positions`.
    async fn store(
        &self,
        batch: &Batch,
        outcomes: &mut [Option<Outcome>],
        positions: &mut [Option<Position>],
    ) -> Result<(), Stopped> {
        let mut topics = self.topics(batch).await?;
        let placed = self.place(batch, &topics, outcomes);
        // One append, unless the batch is larger than one may be.
        for part in split(placed, self.append_bytes()) {
            self.append(batch, part, &mut topics, outcomes, positions)
                .await?;
        }
        Ok(())
    }

    /// Appends the messages that `chosen` names, those that are not stored yet.
    async fn append(
        &self,
        batch: &Batch,
        mut chosen: Vec<Placed>,
        topics: &mut Topics,
        outcomes: &mut [Option<Outcome>],
        positions: &mut [Option<Position>],
    ) -> Result<(), Stopped> {
        leave_out_failed_keys(batch, &mut chosen, outcomes);
        while !chosen.is_empty() {
            chosen.sort_by_key(|p| (p.topic, p.partition));
            let mut append = match self.encode(batch, &chosen, topics) {
                Ok(append) => append,
                Err((message, failure)) => {
                    outcomes[message] = Some(Outcome::Failed(failure));
                    leave_out_failed_keys(batch, &mut chosen, outcomes);
                    continue;
                }
            };
            append.publication = Some(publication(batch, &chosen));
            let floor = |slice: &Slice| {
                let name = format!("partition {} of topic {:?}", slice.partition, slice.topic);
                (self.watermarks().end(&name), name)
            };
            let floors: Vec<_> = append.slices.iter().map(floor).collect();
            match self.backend.append(append).await? {
                Stored::New {
                    buffer,
                    first_offsets,
                } => {
                    let slices = chosen.chunk_by(|a, b| a.place() == b.place());
                    for ((slice, first), (floor, name)) in slices.zip(first_offsets).zip(floors) {
                        let times = slice.iter().map(|p| batch.messages[p.message].created_at);
                        let (offsets, oldest) = (first..first + slice.len() as i64, times.min());
                        self.watermarks()
                            .stored(&name, floor, offsets, oldest.unwrap_or_default());
                        for (placed, offset) in slice.iter().zip(first..) {
                            let position = Position::new(placed.partition as i32, offset);
                            positions[placed.message] = Some(position);
                        }
                    }
                    for placed in &chosen {
                        outcomes[placed.message] = Some(Outcome::Sent { duplicate: false });
                    }
                    self.give_back(buffer);
                    return Ok(());
                }
                Stored::TooLarge { topic, limit } => {
                    if !topics.limit_batches(&topic, limit) {
                        let text = format!(
                            "topic {topic} reports a batch size limit of {limit} bytes, but \
                             rejects smaller batches"
                        );
                        return Err(Stopped::Outage(text));
                    }
                }
                Stored::NoKey { topic } => {
                    let text = format!(
                        "topic {topic} is compacted and rejects messages without a key. Hint: \
                         change its cleanup.policy and resend the message, or discard the message"
                    );
                    let failure = permanent(text);
                    let keyless = |m: &Pending| m.key.is_none() && m.topic == topic;
                    leave_out(batch, &mut chosen, outcomes, &failure, keyless)?;
                }
                Stored::Forbidden { topic } => {
                    let text = format!("the relay's user may not write to topic {topic}");
                    let of_topic = |m: &Pending| m.topic == topic;
                    leave_out(batch, &mut chosen, outcomes, &passing(text), of_topic)?;
                    leave_out_failed_keys(batch, &mut chosen, outcomes);
                }
                Stored::Already { indexes, retried } => {
                    let duplicate = !retried;
                    for n in indexes {
                        if let Some(placed) = chosen.get(n) {
                            outcomes[placed.message] = Some(Outcome::Sent { duplicate });
                        }
                    }
                    let before = chosen.len();
                    chosen.retain(|p| outcomes[p.message].is_none());
                    if chosen.len() == before {
                        let text = "the broker reported duplicates that were not in the request"
                            .to_owned();
                        return Err(Stopped::Outage(text));
                    }
                }
            }
        }
        Ok(())
    }

    /// Encodes messages that are sorted by topic and partition. `Err`: one of them alone is larger
    /// than its topic takes.
    fn encode(
        &self,
        batch: &Batch,
        chosen: &[Placed],
        topics: &Topics,
    ) -> Result<Append, (usize, Failure)> {
        let mut buffer = self.buffer();
        let mut slices = Vec::new();
        let mut headers = HeaderWriter::default();
        for run in chosen.chunk_by(|a, b| a.place() == b.place()) {
            let start = buffer.len();
            let bytes_max = topics.batch_bytes_max(run[0].topic);
            let mut rest = run;
            while let Some(first) = rest.first() {
                let mut encoder = BatchEncoder::begin(&mut buffer);
                while let Some((placed, tail)) = rest.split_first() {
                    let message = &batch.messages[placed.message];
                    let room = encoder.bytes() + placed.bytes <= bytes_max;
                    let full = encoder.bytes() >= BATCH_BYTES_TARGET || !room;
                    if encoder.records() > 0 && full {
                        break;
                    }
                    let (shared, own) = headers.write(message);
                    let (key, value) = content(message).map_err(|e| (placed.message, e))?;
                    encoder.record(&RecordFields {
                        timestamp: message.created_at.timestamp_millis(),
                        key: key.as_deref(),
                        value,
                        shared,
                        own,
                    });
                    rest = tail;
                }
                let bytes = encoder.finish().bytes;
                if bytes > bytes_max {
                    // Estimates are upper bounds, so the oversized batch has a single record.
                    self.give_back(buffer);
                    let topic = topics.name(run[0].topic);
                    let text = format!(
                        "the record is {bytes} bytes, but max.message.bytes of topic {topic} is \
                         {bytes_max}. Hint: raise the limit and resend the message, or discard the \
                         message"
                    );
                    return Err((first.message, permanent(text)));
                }
            }
            slices.push(Slice {
                topic: topics.name(run[0].topic),
                partition: run[0].partition,
                bytes: buffer.len() - start,
            });
        }
        Ok(Append {
            buffer,
            slices,
            publication: None,
        })
    }

    /// Assigns each message a partition or a failure. After a failure, no later message with that
    /// key may be stored.
    fn place(
        &self,
        batch: &Batch,
        topics: &Topics,
        outcomes: &mut [Option<Outcome>],
    ) -> Vec<Placed> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let mut failed: HashMap<(&str, &str), ()> = HashMap::new();
        let mut placed = Vec::with_capacity(batch.messages.len());
        let empty = Default::default();
        for (n, message) in batch.messages.iter().enumerate() {
            let domain = message.key.as_deref().map(|key| (&*message.topic, key));
            if !failed.is_empty() && domain.is_some_and(|d| failed.contains_key(&d)) {
                outcomes[n] = Some(Outcome::Untried);
                continue;
            }
            let estimate = message.size()
                + PER_RECORD_BYTES
                + record_bytes(&RecordFields {
                    timestamp: 0,
                    key: None,
                    value: None,
                    shared: &empty,
                    own: &empty,
                });
            let place = topics
                .find(&message.topic)
                .map(|t| (t, topics.partitions(t)));
            let failure = match (place, content(message)) {
                (Some((_, Err(failure))), _) | (_, Err(failure)) => failure,
                _ if estimate > self.record_bytes_max() => self.too_large(estimate),
                (Some((topic, Ok(partitions))), Ok((key, _))) => {
                    placed.push(Placed {
                        message: n,
                        topic,
                        partition: match key {
                            Some(key) => partition::of_key(&key, partitions),
                            None => turn % partitions,
                        },
                        bytes: estimate,
                    });
                    continue;
                }
                (None, _) => permanent(format!("topic {:?} does not exist", message.topic)),
            };
            failed.extend(domain.filter(|_| batch.ordered).map(|d| (d, ())));
            outcomes[n] = Some(Outcome::Failed(failure));
        }
        placed
    }

    fn record_bytes_max(&self) -> usize {
        let append = self.append_bytes();
        self.options.record_bytes_max.min(append)
    }

    /// Estimated bytes at which an append is sent off.
    fn append_bytes(&self) -> usize {
        let max = self.backend.append_bytes_max();
        max - max / APPEND_MARGIN
    }

    fn too_large(&self, bytes: usize) -> Failure {
        permanent(format!(
            "the record is up to {bytes} bytes, above the broker log's limit of {}",
            self.record_bytes_max()
        ))
    }
}

/// Upper bound of what a record takes besides topic, key, payload and headers: CloudEvents
/// attributes, their names, content type, lengths.
const PER_RECORD_BYTES: usize = 512;

#[async_trait]
impl Broker for LogBroker {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            fences: true,
            drops_duplicates: true,
        }
    }

    async fn check(&self) -> Result<(), CheckError> {
        self.backend.check().await
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        self.publish_with_positions(batch).await.0
    }

    async fn publish_with_positions(&self, batch: &Batch) -> (Answer, Vec<Option<Position>>) {
        let mut outcomes: Vec<Option<Outcome>> = vec![None; batch.messages.len()];
        let mut positions = vec![None; batch.messages.len()];
        let stopped = self.store(batch, &mut outcomes, &mut positions).await.err();
        let outcomes = outcomes.into_iter();
        let outcomes = outcomes.map(|o| o.unwrap_or(Outcome::Untried)).collect();
        (Answer { outcomes, stopped }, positions)
    }

    async fn deliver(&self, batch: &Batch, _attempt: Attempt) -> Response {
        let mut response = Response::from(self.publish(batch).await);
        response.losses = self.watermarks().take_losses();
        response
    }

    fn local_log(&self) -> Option<uuid::Uuid> {
        match &self.backend {
            Backend::Local(log) => Some(log.id()),
            Backend::Remote(_) => None,
        }
    }
}

/// Where a message goes.
#[derive(Clone, Copy, Debug)]
struct Placed {
    /// Which message of the batch.
    message: usize,
    /// Which of [`Topics`].
    topic: usize,
    partition: u32,
    /// An upper bound of its size.
    bytes: usize,
}

impl Placed {
    fn place(&self) -> (usize, u32) {
        (self.topic, self.partition)
    }
}

/// Leaves out messages that fail by themselves.
///
/// # Errors
/// If there is no such message, because a retry would fail in the same way.
fn leave_out(
    batch: &Batch,
    chosen: &mut Vec<Placed>,
    outcomes: &mut [Option<Outcome>],
    failure: &Failure,
    is_one: impl Fn(&Pending) -> bool,
) -> Result<(), Stopped> {
    let before = chosen.len();
    chosen.retain(|placed| {
        let fails = is_one(&batch.messages[placed.message]);
        if fails {
            outcomes[placed.message] = Some(Outcome::Failed(failure.clone()));
        }
        !fails
    });
    match chosen.len() < before {
        true => Ok(()),
        false => Err(Stopped::Outage(format!(
            "{}; this error matches no message in the batch",
            failure.text
        ))),
    }
}

/// Removes the messages that follow a failed one with the same key, which must not be stored.
fn leave_out_failed_keys(
    batch: &Batch,
    chosen: &mut Vec<Placed>,
    outcomes: &mut [Option<Outcome>],
) {
    if !batch.ordered {
        chosen.retain(|p| outcomes[p.message].is_none());
        return;
    }
    let mut failed: HashMap<KeyRef, usize> = HashMap::new();
    for (n, outcome) in outcomes.iter().enumerate() {
        if let (Some(Outcome::Failed(_)), Some(key)) = (outcome, batch.messages[n].key_ref()) {
            failed.entry(key).or_insert(n);
        }
    }
    if failed.is_empty() && outcomes.iter().all(Option::is_none) {
        return;
    }
    chosen.retain(|p| {
        let key = batch.messages[p.message].key_ref();
        let first = key.and_then(|key| failed.get(&key));
        if outcomes[p.message].is_none() && first.is_some_and(|&first| first < p.message) {
            outcomes[p.message] = Some(Outcome::Untried);
        }
        outcomes[p.message].is_none()
    });
}

/// The few topics of one batch.
#[derive(Debug, Default)]
struct Topics(Vec<Topic>);

#[derive(Debug)]
struct Topic {
    name: Arc<str>,
    /// How many it has, or why it cannot be used.
    partitions: Result<u32, Failure>,
    /// The batch size limit, as far as the log has reported it.
    batch_bytes_max: usize,
}

impl Topics {
    fn push(&mut self, name: Arc<str>, partitions: Result<u32, Failure>) {
        self.0.push(Topic {
            name,
            partitions,
            batch_bytes_max: limits::BATCH_BYTES,
        });
    }

    /// The messages of a page mostly share one allocation of the name.
    fn find(&self, name: &Arc<str>) -> Option<usize> {
        let same = self.0.iter().position(|t| Arc::ptr_eq(&t.name, name));
        same.or_else(|| self.0.iter().position(|t| t.name == *name))
    }

    fn name(&self, topic: usize) -> Arc<str> {
        self.0[topic].name.clone()
    }

    fn partitions(&self, topic: usize) -> Result<u32, Failure> {
        self.0[topic].partitions.clone()
    }

    fn batch_bytes_max(&self, topic: usize) -> usize {
        self.0[topic].batch_bytes_max
    }

    /// Records the batch size limit that the log reported for a topic. Returns whether it is lower
    /// than before.
    fn limit_batches(&mut self, name: &Arc<str>, bytes: usize) -> bool {
        let topic = self.find(name).map(|n| &mut self.0[n]);
        let topic = topic.filter(|topic| bytes < topic.batch_bytes_max);
        topic.map(|topic| topic.batch_bytes_max = bytes).is_some()
    }
}

fn publication(batch: &Batch, chosen: &[Placed]) -> Publication {
    let fence = &batch.fence;
    let messages = chosen.iter().map(|p| &batch.messages[p.message]);
    Publication {
        publisher: format!("{}/{}", fence.incarnation, fence.destination).into(),
        epoch: fence.epoch,
        sequences: messages
            .map(|m| Sequence {
                seq: m.seq,
                redelivery: m.redelivery,
                id: Sequence::id_of(m.id),
            })
            .collect(),
        last_seq: batch.last_seq,
    }
}

// The log must remember every record that a relay may send again.
const _: () = assert!(limits::PUBLISHER_RECORDS >= outbox_core::limits::UNSETTLED_MAX);

/// Consecutive messages whose estimates fit an append each.
fn split(placed: Vec<Placed>, bytes_max: usize) -> Vec<Vec<Placed>> {
    let mut parts = vec![Vec::new()];
    let mut bytes = 0;
    for p in placed {
        bytes += p.bytes;
        if bytes > bytes_max {
            parts.push(Vec::new());
            bytes = p.bytes;
        }
        if let Some(part) = parts.last_mut() {
            part.push(p);
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;
    use uuid::Uuid;

    #[test]
    fn a_log_of_yesterday_knows_the_ids_of_today() {
        let id = Uuid::from_u128(0x0198_c3a1_7b2e_7cc0_9d1f_0123_4567_89ab);
        assert_eq!(Sequence::id_of(id), 0xbe00_e150_ca1c_09cc);
    }

    #[test]
    fn ids_that_a_service_counts_up_stay_apart_in_either_half() {
        let counted = (0..100_000u128).flat_map(|n| [n, n << 64, n << 64 | n]);
        let ids: HashSet<u128> = counted.collect();
        let short: HashSet<u64> = ids
            .iter()
            .map(|&n| Sequence::id_of(Uuid::from_u128(n)))
            .collect();
        assert_eq!(short.len(), ids.len());
    }
}
