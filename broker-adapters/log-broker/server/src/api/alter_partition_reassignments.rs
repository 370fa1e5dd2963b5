//! AlterPartitionReassignments: a single-node broker has nowhere to move a partition.

use super::Call;
use super::dedup::Once;
use super::elect_leaders::partition_exists;
use crate::codec::messages::alter_partition_reassignments_request::ReassignablePartition;
use crate::codec::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use crate::codec::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use crate::codec::{ErrorCode, NO_ERROR, StrBytes};
use crate::security::{Operation, Resource};

pub(super) async fn handle(
    call: &Call<'_>,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let response = AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(request.allow_replication_factor_change);
    if !call.authorize(Operation::Alter, Resource::Cluster) {
        return response.with_error_code(ErrorCode::ClusterAuthorizationFailed.code());
    }
    let mut once = Once::default();
    let topics = request.topics.into_iter().filter_map(|mut topic| {
        let is_new = once.keep(&topic.name, &mut topic.partitions, |p| p.partition_index);
        let partitions = topic.partitions.iter().map(|partition| {
            let response = ReassignablePartitionResponse::default()
                .with_partition_index(partition.partition_index);
            match refused(call, &topic.name, partition) {
                None => response.with_error_code(NO_ERROR),
                Some((error, text)) => response
                    .with_error_code(error.code())
                    .with_error_message(Some(StrBytes::from_static_str(text))),
            }
        });
        let answered = ReassignableTopicResponse::default().with_partitions(partitions.collect());
        is_new.then(|| answered.with_name(topic.name))
    });
    response.with_responses(topics.collect())
}

/// Returns why a reassignment is rejected. Requesting the current assignment succeeds.
fn refused(
    call: &Call<'_>,
    topic: &str,
    partition: &ReassignablePartition,
) -> Option<(ErrorCode, &'static str)> {
    if !partition_exists(call, topic, partition.partition_index) {
        return Some((ErrorCode::UnknownTopicOrPartition, "no such partition"));
    }
    let Some(replicas) = &partition.replicas else {
        let text = "no reassignment is in progress";
        return Some((ErrorCode::NoReassignmentInProgress, text));
    };
    let here = matches!(replicas.as_slice(), [id] if id.0 == call.shared.options.node_id);
    let text = "this is a single-node broker: each partition must have one replica, on this broker";
    (!here).then_some((ErrorCode::InvalidReplicaAssignment, text))
}
