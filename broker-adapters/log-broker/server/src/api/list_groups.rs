//! ListGroups: every group that has members or committed offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Call;
use super::group::text;
use crate::codec::messages::list_groups_response::ListedGroup;
use crate::codec::messages::{GroupId, ListGroupsRequest, ListGroupsResponse};
use crate::codec::{ErrorCode, StrBytes};
use crate::group::{GroupState, Listed};
use crate::limits::GROUPS_ANSWER_BYTES_MAX;
use crate::security::{Operation, Resource};

/// Response bytes per group, excluding its name.
const GROUP_BYTES: usize = 32;
/// The first version with `group_state`.
const STATES: i16 = 4;
/// The first version with `group_type`.
const TYPES: i16 = 5;

pub(super) async fn handle(call: &Call<'_>, request: ListGroupsRequest) -> ListGroupsResponse {
    let states = request.states_filter.iter();
    let states: BTreeSet<String> = states.map(|state| state.to_ascii_lowercase()).collect();
    let is_one = |name: &str| states.is_empty() || states.contains(&name.to_ascii_lowercase());
    let sees_all = call.may(Operation::Describe, Resource::Cluster);
    let types = &request.types_filter;
    let is_of = |group: &Listed| {
        let mut types = types.iter();
        types.len() == 0 || types.any(|name| name.eq_ignore_ascii_case(protocol(group)))
    };
    // Count only visible groups, or other users could push this response over the size limit.
    let groups = every_group(call).into_values();
    let groups: Vec<_> = groups
        .filter(|group| is_one(group.state.name()) && is_of(group))
        .filter(|group| sees_all || call.may(Operation::Describe, Resource::Group(&group.group)))
        .collect();
    let bytes: usize = groups.iter().map(|g| g.group.len() + GROUP_BYTES).sum();
    if bytes > GROUPS_ANSWER_BYTES_MAX {
        let error = ErrorCode::PolicyViolation.code();
        return ListGroupsResponse::default().with_error_code(error);
    }
    let groups = groups.iter().map(|group| listed(call, group));
    ListGroupsResponse::default().with_groups(groups.collect())
}

fn every_group(call: &Call<'_>) -> BTreeMap<Arc<str>, Listed> {
    let only_offsets = call.shared.log.groups().into_iter().map(|group| Listed {
        group,
        protocol_type: "".into(),
        is_consumer_protocol: false,
        state: GroupState::Empty,
    });
    // The coordinator's entry wins if a group appears in both.
    let both = only_offsets.chain(call.shared.groups.list());
    both.map(|listed| (listed.group.clone(), listed)).collect()
}

/// What Kafka calls the protocol of a group.
fn protocol(group: &Listed) -> &'static str {
    match group.is_consumer_protocol {
        true => "consumer",
        false => "classic",
    }
}

fn listed(call: &Call<'_>, group: &Listed) -> ListedGroup {
    let listed = ListedGroup::default()
        .with_group_id(GroupId(text(&group.group)))
        .with_protocol_type(text(&group.protocol_type));
    let listed = match call.version >= STATES {
        true => listed.with_group_state(StrBytes::from_static_str(group.state.name())),
        false => listed,
    };
    match call.version >= TYPES {
        true => listed.with_group_type(StrBytes::from_static_str(protocol(group))),
        false => listed,
    }
}
