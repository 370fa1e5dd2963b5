//! From a broker's response to the outcomes of messages, and to what the next round does.

use std::collections::HashMap;

use outbox_core::{Class, Failure, Pending, Stopped};
use proto_kafka::ResponseError;
use proto_kafka::messages::ProduceResponse;
use proto_kafka::messages::produce_response::PartitionProduceResponse;
use uuid::Uuid;

use super::classify::{Verdict, classify};
use super::{Call, Outgoing, Producer, topic_problem};
use crate::client::{Error, NodeId, describe, result};
use crate::work::failure;

/// A request up to this size is not halved when it ends connections. The relay splits it instead.
const REQUEST_BYTES_MIN: usize = 16 << 10;
/// A record of positions up to this size is not halved when it is too large.
const BATCH_BYTES_MIN: usize = 256;

const DISCONNECTED: &str = "the broker closes the connection without acknowledging, as it does for \
                            a request above socket.request.max.bytes (1,046,528 on Event Hubs)";
const NO_KEY: &str =
    "the message has no key, and its topic is compacted. Hint: enqueue it with a key";

impl Producer {
    /// Applies the response to one request. Returns why a batch was not stored, if one was not.
    pub(super) fn apply_response(
        &mut self,
        call: &mut Call<'_>,
        node: NodeId,
        batches: &[Outgoing],
        response: Result<ProduceResponse, Error>,
        dropped_before: bool,
    ) -> Result<Option<String>, Stopped> {
        // The record that begins a session says nothing about the messages.
        if batches.iter().any(|batch| !batch.queue.numbers.is_empty()) {
            self.dropped.remove(&node);
        }
        let response = match response {
            Ok(response) => response,
            Err(Error::Unsupported(text)) => return Err(Stopped::Outage(text)),
            Err(Error::Dropped(text)) if dropped_before => {
                return self.split_request(call, node, batches).map(|()| Some(text));
            }
            Err(Error::Dropped(text)) => {
                let partitions = batches.iter().map(|batch| batch.queue.partition.clone());
                self.dropped.insert(node, partitions.collect());
                call.owes_a_round = true;
                return Ok(Some(text));
            }
            Err(Error::Unavailable(text)) => {
                for batch in batches {
                    self.retry(call, &batch.queue.partition, text.clone());
                }
                return Ok(Some(text));
            }
        };
        // A response has either the name of a topic or its ID.
        let mut results = HashMap::new();
        for topic in &response.responses {
            for result in &topic.partition_responses {
                results.insert((topic.name.as_str(), topic.topic_id, result.index), result);
            }
        }
        let mut round = Ok(None);
        for batch in batches {
            let (topic, partition) = (&batch.queue.topic, &batch.queue.partition);
            let by_name = results.get(&(&*topic.name, Uuid::nil(), partition.index));
            let booked = match by_name.or(results.get(&("", topic.id, partition.index))) {
                Some(response) => self.apply_result(call, batch, response),
                None => {
                    let text = "the broker's response does not mention it".to_owned();
                    self.retry(call, partition, text.clone());
                    Ok(Some(text))
                }
            };
            round = round.and_then(|earlier: Option<String>| Ok(earlier.or(booked?)));
        }
        round
    }

    /// A second connection in a row has ended. The request is too large, or a message is at fault.
    fn split_request(
        &mut self,
        call: &Call<'_>,
        node: NodeId,
        batches: &[Outgoing],
    ) -> Result<(), Stopped> {
        let size: usize = batches.iter().map(|batch| batch.size).sum();
        let records: usize = batches.iter().map(|batch| batch.records).sum();
        let is_divisible = records > 1 && size > REQUEST_BYTES_MIN;
        self.sequences.abandon(|partition, unconfirmed| {
            batches
                .iter()
                .any(|batch| batch.queue.partition == *partition)
                && (!is_divisible || unconfirmed.bytes.len() > size / 2)
        });
        if is_divisible {
            self.request_bytes.halve(node, size);
            return Ok(());
        }
        self.request_bytes.reset(&node);
        if self.cluster.has_several_brokers() {
            // What passes at other brokers must not count against these messages.
            for batch in batches {
                self.divide(&call.work, &batch.queue.topic, &batch.queue.numbers);
            }
        }
        Err(Stopped::Outage(DISCONNECTED.to_owned()))
    }

    fn apply_result(
        &mut self,
        call: &mut Call<'_>,
        batch: &Outgoing,
        response: &PartitionProduceResponse,
    ) -> Result<Option<String>, Stopped> {
        let (queue, partition) = (&batch.queue, &batch.queue.partition);
        self.watch_for_loss(call, batch, response);
        let code = match result(response.error_code) {
            Ok(()) | Err(ResponseError::DuplicateSequenceNumber) => {
                self.sequences
                    .acknowledged(partition, batch.numbers.is_some());
                self.batch_records.double(partition);
                call.retries.remove(partition);
                self.held.remove(partition);
                if !queue.numbers.is_empty() {
                    // Another broker has accepted the messages, so they did not cause the drop.
                    self.dropped.retain(|_, all| !all.contains(partition));
                }
                for &number in batch.numbers() {
                    call.work.sent(number, false);
                }
                return Ok(None);
            }
            Err(code) => code,
        };
        let (verdict, text) = (
            classify(code),
            describe(code, response.error_message.as_deref()),
        );
        match (verdict, &batch.numbers) {
            (Verdict::Retriable, _) => {}
            (Verdict::Fenced, _) => {
                self.sequences.abandon(|at, _| at == partition);
                self.sequences.resign();
            }
            // An earlier request may have stored a batch that is rejected now.
            (Verdict::OutOfSequence | Verdict::Unexplained, _)
            | (Verdict::TooLarge | Verdict::Invalid, None) => {
                self.sequences.abandon(|at, _| at == partition);
            }
            (_, None) => {}
            (_, Some(_)) => self.sequences.rejected(partition),
        }
        match (verdict, batch.numbers()) {
            (Verdict::ClusterDenies, _) => return Err(Stopped::Outage(text)),
            (Verdict::TooLarge, []) if batch.size > BATCH_BYTES_MIN => {
                self.batch_bytes.halve(partition.topic.clone(), batch.size);
            }
            // No message can be held or blamed for a record of the caller's own.
            (_, []) if queue.numbers.is_empty() && verdict != Verdict::Fenced => {
                self.cluster.invalidate(&partition.topic);
                call.record_failure = Some(text.clone());
            }
            (Verdict::TopicDenies, _) => {
                let text = format!("topic {:?}: {}", partition.topic, topic_problem(code));
                call.work
                    .fail_all(&queue.numbers, &failure(Class::Outage, text));
            }
            (Verdict::PartitionDenies, _) => {
                let problem = format!(": {}", topic_problem(code));
                self.hold(
                    &mut call.work,
                    &queue.topic,
                    partition.index,
                    &queue.numbers,
                    &problem,
                );
            }
            (Verdict::Retriable, _) if !self.held.contains(partition) => {
                self.await_leader(call, partition, text.clone());
            }
            (Verdict::Retriable | Verdict::Fenced | Verdict::OutOfSequence, _) => {
                self.retry(call, partition, text.clone());
            }
            (Verdict::TooLarge, &[number]) => {
                let text = format!(
                    "{code}: the record has {} bytes, more than topic {:?} accepts. Hint: raise \
                     its max.message.bytes, then resend the message",
                    batch.bytes.len(),
                    partition.topic
                );
                call.work.failed(number, failure(Class::Permanent, text));
            }
            (Verdict::TooLarge, _) => self.batch_bytes.halve(partition.topic.clone(), batch.size),
            (Verdict::Invalid | Verdict::Unexplained, _) => self.blame(call, batch, code, response),
        }
        Ok(Some(format!("topic {:?}: {text}", partition.topic)))
    }

    /// A partition has one batch in flight, so a lower offset or a gap in the sequence numbers
    /// means that acknowledged records are gone. `UNKNOWN_PRODUCER_ID` does not: older brokers
    /// return it after retention has removed a producer's state. Newer ones then accept any
    /// sequence number.
    fn watch_for_loss(
        &mut self,
        call: &Call<'_>,
        batch: &Outgoing,
        response: &PartitionProduceResponse,
    ) {
        let (queue, (watermarks, generation)) = (&batch.queue, &mut self.watermarks);
        if std::mem::replace(generation, self.cluster.generation) != self.cluster.generation {
            watermarks.clear();
        }
        let times = queue
            .numbers
            .iter()
            .map(|&n| call.work.message(n).created_at);
        let Some(oldest) = times.min() else { return };
        let (partition, first) = (&queue.partition, response.base_offset);
        let name = format!(
            "partition {} of topic {:?}",
            partition.index, partition.topic
        );
        match result(response.error_code) {
            Ok(()) if first >= 0 => {
                let offsets = first..first + batch.records as i64;
                watermarks.stored(&name, watermarks.end(&name), offsets, oldest);
            }
            Err(ResponseError::OutOfOrderSequenceNumber) => {
                let reason = "Kafka reported a gap in the producer's sequence numbers";
                watermarks.suspect(&name, reason.to_owned());
            }
            _ => {}
        }
    }

    /// Fails the records that the broker names, or the only one. Otherwise halves the next batch.
    fn blame(
        &mut self,
        call: &mut Call<'_>,
        batch: &Outgoing,
        code: ResponseError,
        response: &PartitionProduceResponse,
    ) {
        let named = response.record_errors.iter().filter_map(|error| {
            let number = batch
                .numbers()
                .get(usize::try_from(error.batch_index).ok()?)?;
            Some((*number, error.batch_index_error_message.as_deref()))
        });
        let mut guilty: Vec<_> = named.collect();
        if let ([], [number]) = (&guilty[..], batch.numbers()) {
            guilty.push((*number, None));
        }
        if guilty.is_empty() {
            self.batch_records
                .halve(batch.queue.partition.clone(), batch.records);
        }
        for (number, reason) in guilty {
            let reason = reason.or(response.error_message.as_deref());
            let failure = rejection(call.work.message(number), code, reason);
            call.work.failed(number, failure);
        }
    }

    /// Returns how many records of `size` bytes one batch of `queue`'s topic can hold.
    pub fn capacity(&self, queue: &super::Queue, size: usize) -> usize {
        (self.batch_bytes.get(&queue.partition.topic) / size).max(1)
    }
}

/// The cause may be a rule of the topic that every message breaks, such as a schema. So only a
/// missing key is certain to be the message's own fault.
fn rejection(message: &Pending, code: ResponseError, reason: Option<&str>) -> Failure {
    let is_compacted = reason.is_some_and(|text| text.to_lowercase().contains("compacted"));
    match message.key.is_none() && is_compacted {
        true => failure(Class::Permanent, NO_KEY),
        false => failure(Class::Transient, describe(code, reason)),
    }
}
