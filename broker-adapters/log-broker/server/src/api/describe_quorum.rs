//! DescribeQuorum: reports this broker as the only controller.

use super::Call;
use crate::codec::messages::describe_quorum_request::TopicData as Asked;
use crate::codec::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use crate::codec::messages::{BrokerId, DescribeQuorumRequest, DescribeQuorumResponse};
use crate::codec::{ErrorCode, StrBytes};
use crate::security::{Operation, Resource};

/// Kafka's single-partition metadata topic.
const DECISIONS: &str = "__cluster_metadata";
/// The first version with the controllers' endpoints.
const NODES: i16 = 2;

pub(super) async fn handle(
    call: &Call<'_>,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    let response = DescribeQuorumResponse::default();
    if !call.authorize(Operation::Describe, Resource::Cluster) {
        return response.with_error_code(ErrorCode::ClusterAuthorizationFailed.code());
    }
    let [
        Asked {
            topic_name,
            partitions,
            ..
        },
    ] = &request.topics[..]
    else {
        return response.with_error_code(ErrorCode::InvalidRequest.code());
    };
    let indexes = partitions.iter().map(|p| p.partition_index);
    let partition = match &***topic_name == DECISIONS && indexes.eq([0]) {
        true => quorum(call),
        false => {
            PartitionData::default().with_error_code(ErrorCode::UnknownTopicOrPartition.code())
        }
    };
    let topic = TopicData::default()
        .with_topic_name(topic_name.clone())
        .with_partitions(vec![partition]);
    let response = response.with_topics(vec![topic]);
    match call.version >= NODES {
        true => response.with_nodes(vec![this_node(call)]),
        false => response,
    }
}

fn quorum(call: &Call<'_>) -> PartitionData {
    let node = BrokerId(call.shared.options.node_id);
    // A metadata change is applied before it is acknowledged, so there is never any lag.
    let decided = *call.shared.log.version().borrow() as i64;
    let now = std::time::SystemTime::UNIX_EPOCH.elapsed();
    let now = now.map_or(-1, |since| since.as_millis() as i64);
    let voter = ReplicaState::default()
        .with_replica_id(node)
        .with_log_end_offset(decided)
        .with_last_fetch_timestamp(now)
        .with_last_caught_up_timestamp(now);
    PartitionData::default()
        .with_leader_id(node)
        .with_leader_epoch(0)
        .with_high_watermark(decided)
        .with_current_voters(vec![voter])
}

fn this_node(call: &Call<'_>) -> Node {
    let advertised = &call.shared.advertised;
    let listener = Listener::default()
        .with_name(StrBytes::from_static_str("CONTROLLER"))
        .with_host(StrBytes::from_string(advertised.host.clone()))
        .with_port(advertised.port);
    Node::default()
        .with_node_id(BrokerId(call.shared.options.node_id))
        .with_listeners(vec![listener])
}
