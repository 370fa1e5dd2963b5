//! ListConfigResources: lists the topics and this broker.

use super::Call;
use super::describe_configs::{BROKER, TOPIC};
use crate::codec::messages::list_config_resources_response::ConfigResource;
use crate::codec::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};
use crate::codec::{ErrorCode, StrBytes};
use crate::security::{Operation, Resource};

/// Resource types that have no configuration here: broker loggers, client metrics and groups.
const NONE_OF_THESE: [i8; 3] = [8, 16, 32];
/// The first version that covers more than client metrics.
const ALL_TYPES: i16 = 1;

pub(super) async fn handle(
    call: &Call<'_>,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let response = ListConfigResourcesResponse::default();
    if !call.authorize(Operation::DescribeConfigs, Resource::Cluster) {
        return response.with_error_code(ErrorCode::ClusterAuthorizationFailed.code());
    }
    let asked = &request.resource_types;
    let is_known = |kind: &i8| [TOPIC, BROKER].contains(kind) || NONE_OF_THESE.contains(kind);
    if !asked.iter().all(is_known) {
        return response.with_error_code(ErrorCode::UnsupportedVersion.code());
    }
    let is_asked = |kind| call.version >= ALL_TYPES && (asked.is_empty() || asked.contains(&kind));
    let resource = |kind, name| {
        ConfigResource::default()
            .with_resource_type(kind)
            .with_resource_name(StrBytes::from_string(name))
    };
    let mut found = Vec::new();
    if is_asked(BROKER) {
        found.push(resource(BROKER, call.shared.options.node_id.to_string()));
    }
    if is_asked(TOPIC) {
        let topics = call.shared.log.topics().into_iter();
        let topics =
            topics.filter(|(name, _)| call.may(Operation::Describe, Resource::Topic(name)));
        found.extend(topics.map(|(name, _)| resource(TOPIC, name.to_string())));
    }
    response.with_config_resources(found)
}
