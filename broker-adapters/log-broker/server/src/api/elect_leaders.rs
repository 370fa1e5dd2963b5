//! ElectLeaders: does nothing, because this broker always leads every partition.

use super::Call;
use super::dedup::Once;
use crate::codec::ErrorCode;
use crate::codec::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use crate::codec::messages::{ElectLeadersRequest, ElectLeadersResponse};
use crate::security::{Operation, Resource};

pub(super) async fn handle(call: &Call<'_>, request: ElectLeadersRequest) -> ElectLeadersResponse {
    let response = ElectLeadersResponse::default();
    let allowed = call.authorize(Operation::Alter, Resource::Cluster);
    // Version 0 has only per-partition error codes.
    if !allowed && call.version > 0 {
        return response.with_error_code(ErrorCode::ClusterAuthorizationFailed.code());
    }
    // For a request that covers all partitions, Kafka lists only those that needed an election.
    let mut once = Once::default();
    let named = request.topic_partitions.unwrap_or_default().into_iter();
    let results = named.filter_map(|mut named| {
        let is_new = once.keep(&named.topic, &mut named.partitions, |p| *p);
        let partitions = named.partitions.iter().map(|&partition| {
            // Skip the lookup for an unauthorized client, so that timing does not reveal what
            // exists.
            let error = match allowed {
                false => ErrorCode::ClusterAuthorizationFailed,
                true if partition_exists(call, &named.topic, partition) => {
                    ErrorCode::ElectionNotNeeded
                }
                true => ErrorCode::UnknownTopicOrPartition,
            };
            PartitionResult::default()
                .with_partition_id(partition)
                .with_error_code(error.code())
        });
        let result = ReplicaElectionResult::default().with_partition_result(partitions.collect());
        is_new.then(|| result.with_topic(named.topic))
    });
    response.with_replica_election_results(results.collect())
}

/// Whether there is such a partition.
pub(super) fn partition_exists(call: &Call<'_>, topic: &str, partition: i32) -> bool {
    let options = call.shared.log.topic(topic);
    let count = options.map_or(0, |options| i64::from(options.partitions));
    (0..count).contains(&i64::from(partition))
}
