//! ConsumerGroupDescribe: describes groups that use the consumer protocol (KIP-848).

use std::collections::BTreeSet;

use super::Call;
use super::group::{check_access, name, text};
use crate::codec::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use crate::codec::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId, TopicName,
};
use crate::codec::{ErrorCode, StrBytes};
use crate::group::consumer::{DescribedConsumer, Partitions, by_topic};
use crate::limits::GROUPS_ANSWER_BYTES_MAX;
use crate::security::{Operation, Resource};

/// The first version with `member_type`.
const TYPES: i16 = 1;
const CONSUMER: i8 = 1;
/// Response bytes per topic of a member, excluding its name and partitions.
const TOPIC_BYTES: usize = 24;
const PARTITION_BYTES: usize = size_of::<i32>();

pub(super) async fn handle(
    call: &Call<'_>,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let (mut seen, mut left) = (BTreeSet::new(), GROUPS_ANSWER_BYTES_MAX);
    let groups = request.group_ids.into_iter();
    let groups = groups
        .filter(|group| seen.insert(name(group)))
        .map(|group| match describe(call, &group, &mut left) {
            Ok(described) => described.with_group_id(group),
            Err(error) => DescribedGroup::default()
                .with_error_code(error.code())
                .with_error_message(Some(StrBytes::from_string(error.to_string())))
                .with_group_id(group),
        });
    ConsumerGroupDescribeResponse::default().with_groups(groups.collect())
}

fn describe(
    call: &Call<'_>,
    group: &GroupId,
    left: &mut usize,
) -> Result<DescribedGroup, ErrorCode> {
    check_access(call, Operation::Describe, group)?;
    let group = call.shared.groups.describe_consumer_group(group);
    let group = group.ok_or(ErrorCode::GroupIdNotFound)?;
    let members = group.members.iter().map(|m| member(call, m, left));
    Ok(DescribedGroup::default()
        .with_members(members.collect::<Result<_, _>>()?)
        .with_group_state(StrBytes::from_static_str(group.state.name()))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.epoch)
        .with_assignor_name(StrBytes::from_static_str(group.assignor.name())))
}

fn member(
    call: &Call<'_>,
    member: &DescribedConsumer,
    left: &mut usize,
) -> Result<Member, ErrorCode> {
    let names = member.names.iter();
    Ok(Member::default()
        .with_member_id(text(&member.id))
        .with_instance_id(member.instance.as_ref().map(text))
        .with_member_epoch(member.epoch)
        .with_client_id(text(&member.client.id))
        .with_client_host(text(&member.client.host))
        .with_subscribed_topic_names(names.map(|name| TopicName(text(name))).collect())
        .with_subscribed_topic_regex(member.pattern.as_ref().map(text))
        .with_assignment(assignment(call, &member.assigned, left)?)
        .with_target_assignment(assignment(call, &member.target, left)?)
        .with_member_type(if call.version >= TYPES { CONSUMER } else { -1 }))
}

/// Fails if the client may not describe a topic, so that it cannot see that topic's consumers.
fn assignment(
    call: &Call<'_>,
    partitions: &Partitions,
    left: &mut usize,
) -> Result<Assignment, ErrorCode> {
    let mut topics = Vec::new();
    for (id, partitions) in by_topic(partitions) {
        let topic = call.shared.log.topic_name(id).unwrap_or_default();
        if !call.may(Operation::Describe, Resource::Topic(&topic)) {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
        let bytes = TOPIC_BYTES + topic.len() + partitions.len() * PARTITION_BYTES;
        *left = left.checked_sub(bytes).ok_or(ErrorCode::PolicyViolation)?;
        topics.push(
            TopicPartitions::default()
                .with_topic_id(id)
                .with_topic_name(TopicName(text(&topic)))
                .with_partitions(partitions),
        );
    }
    Ok(Assignment::default().with_topic_partitions(topics))
}
