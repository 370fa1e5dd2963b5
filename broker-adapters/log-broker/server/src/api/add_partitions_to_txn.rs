//! AddPartitionsToTxn: partitions become part of a transaction, all of them or none.

use super::Call;
use super::dedup::Once;
use super::group::{code, name};
use super::transaction::{check_id, fenced, producer, transaction_error};
use crate::codec::ErrorCode;
use crate::codec::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use crate::codec::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use crate::codec::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use crate::security::{Operation, Resource};

/// The first version that supports [`ErrorCode::ProducerFenced`].
const FENCED_FROM: i16 = 2;

pub(super) async fn handle(
    call: &Call<'_>,
    mut request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let (mut once, topics) = (Once::default(), &mut request.v3_and_below_topics);
    topics.retain_mut(|t| once.keep(&t.name, &mut t.partitions, |p| *p));
    let checked: Vec<_> = topics.iter().map(|topic| check(call, topic)).collect();
    let added = match checked.iter().flatten().all(Result::is_ok) {
        true => add(call, &request).await,
        // The valid partitions are not added either.
        false => Err(ErrorCode::OperationNotAttempted),
    };
    let topics = request.v3_and_below_topics.into_iter().zip(checked);
    let results = topics.map(|(topic, checked)| {
        let results = topic.partitions.iter().zip(checked);
        let results = results.map(|(&index, checked)| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(index)
                .with_partition_error_code(code(checked.and(added)))
        });
        AddPartitionsToTxnTopicResult::default()
            .with_results_by_partition(results.collect())
            .with_name(topic.name)
    });
    AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results.collect())
}

/// Whether each of a topic's partitions can be added.
fn check(call: &Call<'_>, topic: &AddPartitionsToTxnTopic) -> Vec<Result<(), ErrorCode>> {
    if !call.authorize(Operation::Write, Resource::Topic(&topic.name)) {
        return vec![Err(ErrorCode::TopicAuthorizationFailed); topic.partitions.len()];
    }
    let held = call.shared.log.topic(&topic.name);
    let held = held.map_or(0, |options| options.partitions);
    let check = |&index: &i32| match u32::try_from(index) {
        Ok(index) if index < held => Ok(()),
        _ => Err(ErrorCode::UnknownTopicOrPartition),
    };
    topic.partitions.iter().map(check).collect()
}

async fn add(call: &Call<'_>, request: &AddPartitionsToTxnRequest) -> Result<(), ErrorCode> {
    let id = &*request.v3_and_below_transactional_id;
    check_id(call, Operation::Write, id)?;
    let producer = producer(
        request.v3_and_below_producer_id,
        request.v3_and_below_producer_epoch,
    );
    let topics = request.v3_and_below_topics.iter();
    let partitions: Vec<_> = topics
        .flat_map(|topic| {
            let name = name(&topic.name);
            let indexes = topic.partitions.iter();
            indexes.map(move |&index| (name.clone(), index as u32))
        })
        .collect();
    let log = &call.shared.log;
    let added = log.transaction_add_partitions(id, producer, &partitions);
    added.await.map_err(|error| {
        tracing::warn!(%error, "failed to add partitions to a transaction");
        transaction_error(&error, fenced(call.version, FENCED_FROM))
    })
}
