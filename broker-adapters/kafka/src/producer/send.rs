//! The requests of one round.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use outbox_core::Stopped;
use proto_kafka::ResponseError;
use proto_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use proto_kafka::messages::{ProduceRequest, ProduceResponse, TransactionalId};
use tokio::time::Instant;

use super::{Call, Outgoing, Producer};
use crate::client::{Checkout, Error, NodeId, text, topic_name};

/// How long a leader first waits for its replicas, while other partitions' messages wait too. The
/// batch is then sent again with twice the time, and not stored twice.
const REPLICATION_TIMEOUT_MS: i32 = 3_000;
/// The longest such wait. A single broker gets it at once: it may be the front of a service such as
/// Event Hubs, which requires more than 20 s.
const REPLICATION_TIMEOUT_MAX_MS: i32 = 21_000;
/// How long a broker keeps a raised timeout.
const RAISED_FOR: Duration = Duration::from_secs(60);
/// From this version on, a request names topics by ID, so a re-created topic is noticed at once.
const WITH_TOPIC_IDS: i16 = 13;
/// Later versions imply the transaction protocol of Kafka 4, and this client uses the older one.
const NEWEST_TRANSACTIONAL: i16 = 11;

/// The request to one broker. Sending it does not hold the producer, which can encode another
/// meanwhile.
pub(super) struct Request {
    node: NodeId,
    generation: u64,
    checkout: Result<Checkout, Error>,
    batches: Vec<Outgoing>,
    timeout_ms: i32,
    /// The broker's previous request ended its connection. Requests that were in flight together
    /// count as one.
    follows_a_drop: bool,
}

/// The responses of a round.
pub(super) struct Responses {
    all: Vec<(Request, Result<ProduceResponse, Error>)>,
    took: Duration,
}

/// Sends all `requests` at once.
pub(super) async fn exchange(requests: Vec<Request>, transactional_id: Option<&str>) -> Responses {
    let began = Instant::now();
    let calls = requests.into_iter().map(|mut request| async move {
        let response = request.call(transactional_id).await;
        (request, response)
    });
    Responses {
        all: join_all(calls).await,
        took: began.elapsed(),
    }
}

impl Request {
    async fn call(&mut self, transactional_id: Option<&str>) -> Result<ProduceResponse, Error> {
        let has_ids = self
            .batches
            .iter()
            .all(|batch| !batch.queue.topic.id.is_nil());
        let newest = match transactional_id {
            None if has_ids => WITH_TOPIC_IDS,
            _ => NEWEST_TRANSACTIONAL,
        };
        let checkout = self.checkout.as_mut().map_err(|error| error.clone())?;
        let request = |version| {
            request(version, &self.batches, transactional_id).with_timeout_ms(self.timeout_ms)
        };
        checkout.call(3..=newest, request).await
    }
}

impl Producer {
    /// Drops new batches that will not be sent after all.
    pub fn withdraw(&mut self, batches: &[Outgoing]) {
        for batch in batches {
            self.sequences.rejected(&batch.queue.partition);
        }
    }

    /// Sends one request to each leader, all at once, and applies the responses. Returns why a
    /// batch was not stored, if one was not.
    pub async fn send(
        &mut self,
        call: &mut Call<'_>,
        batches: Vec<Outgoing>,
        transactional_id: Option<&str>,
    ) -> Result<Option<String>, Stopped> {
        let responses = exchange(self.requests(batches), transactional_id).await;
        let round = self.receive(call, responses);
        if transactional_id.is_some() {
            // A transaction cannot continue after a batch without a result.
            self.sequences.abandon(|_, _| true);
        }
        round
    }

    /// Returns one request for each leader of `batches`.
    pub(super) fn requests(&mut self, batches: Vec<Outgoing>) -> Vec<Request> {
        let mut by_leader = BTreeMap::<NodeId, Vec<Outgoing>>::new();
        for batch in batches {
            by_leader.entry(batch.queue.leader).or_default().push(batch);
        }
        self.timeouts.retain(|_, (_, at)| at.elapsed() < RAISED_FOR);
        let first_timeout = match self.cluster.has_several_brokers() {
            true => REPLICATION_TIMEOUT_MS,
            false => REPLICATION_TIMEOUT_MAX_MS,
        };
        let request = |(node, batches)| Request {
            node,
            generation: self.cluster.generation,
            checkout: self.cluster.listed(node).and_then(|node| node.check_out()),
            batches,
            timeout_ms: self
                .timeouts
                .get(&node)
                .map_or(first_timeout, |(ms, _)| *ms),
            follows_a_drop: self.dropped.contains_key(&node),
        };
        by_leader.into_iter().map(request).collect()
    }

    /// Applies every response, even after one has stopped the call. Returns why a batch was not
    /// stored, if one was not.
    pub(super) fn receive(
        &mut self,
        call: &mut Call<'_>,
        responses: Responses,
    ) -> Result<Option<String>, Stopped> {
        let mut round = Ok(None);
        for (request, mut response) in responses.all {
            let (id, batches) = (request.node, request.batches);
            if request.generation != self.cluster.generation {
                // Its offsets and sequence numbers are those of the previous cluster.
                response = Err(Error::unlisted(id));
            }
            if let (Ok(node), Ok(checkout)) = (self.cluster.listed(id), request.checkout) {
                node.check_in(checkout, response.as_ref().err());
                node.throttle(response.as_ref().map_or(0, |r| r.throttle_time_ms));
            }
            if response.as_ref().is_ok_and(has_timed_out) {
                let raised = REPLICATION_TIMEOUT_MAX_MS.min(request.timeout_ms * 2);
                self.timeouts.insert(id, (raised, Instant::now()));
            }
            let was_probe = self.holds_any(&batches);
            let booked = self.apply_response(call, id, &batches, response, request.follows_a_drop);
            if was_probe && self.holds_any(&batches) {
                call.probe_time = call.probe_time.max(responses.took);
            }
            round = round.and_then(|earlier: Option<String>| Ok(earlier.or(booked?)));
        }
        round
    }

    fn holds_any(&self, batches: &[Outgoing]) -> bool {
        batches
            .iter()
            .any(|batch| self.held.contains(&batch.queue.partition))
    }
}

fn has_timed_out(response: &ProduceResponse) -> bool {
    let mut partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partition_responses);
    partitions.any(|partition| partition.error_code == ResponseError::RequestTimedOut.code())
}

/// The batches of one topic must be adjacent.
fn request(version: i16, batches: &[Outgoing], transactional_id: Option<&str>) -> ProduceRequest {
    let partition = |batch: &Outgoing| {
        PartitionProduceData::default()
            .with_index(batch.queue.partition.index)
            .with_records(Some(batch.bytes.clone()))
    };
    let topic = |batches: &[Outgoing]| {
        let (topic, partitions) = (&batches[0].queue.topic, batches.iter().map(partition));
        let data = TopicProduceData::default().with_partition_data(partitions.collect());
        match version >= WITH_TOPIC_IDS {
            true => data.with_topic_id(topic.id),
            false => data.with_name(topic_name(&topic.name)),
        }
    };
    let topics = batches.chunk_by(|a, b| a.queue.partition.topic == b.queue.partition.topic);
    ProduceRequest::default()
        .with_transactional_id(transactional_id.map(|id| TransactionalId(text(id))))
        .with_acks(-1)
        .with_topic_data(topics.map(topic).collect())
}
