//! OffsetFetch: returns groups' committed offsets.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use outbox_log_broker::CommittedOffset;

use super::Call;
use super::group::{check_access, code, group_error, name, text};
use crate::codec::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use crate::codec::messages::{OffsetFetchRequest, OffsetFetchResponse, TopicName};
use crate::codec::{ErrorCode, StrBytes};
use crate::limits::GROUPS_ANSWER_BYTES_MAX;
use crate::security::{Operation, Resource};

/// The first version with a top-level error code.
const OWN_ERROR: i16 = 2;
/// The first version with the leader epoch.
const LEADER_EPOCH: i16 = 5;
/// The first version that asks for several groups.
const SEVERAL: i16 = 8;

/// The placeholder offset sent with an error. During a rebalance, librdkafka would read -1 as
/// "nothing committed" and reset its position. -1000 is its sentinel for "use the committed
/// offset".
const UNKNOWN: i64 = -1000;

/// Response bytes per offset, excluding its metadata.
const OFFSET_BYTES: usize = 32;

/// The requested partitions, deduplicated to bound the response size. `None` requests all of the
/// group's offsets.
type Wanted = Option<BTreeMap<Arc<str>, BTreeSet<i32>>>;
/// Group, topic and partition.
type Pending = BTreeSet<(Arc<str>, Arc<str>, u32)>;
/// What was found, by topic.
type Found = BTreeMap<Arc<str>, Vec<FoundOffset>>;

struct FoundOffset {
    partition: i32,
    result: Result<Option<CommittedOffset>, ErrorCode>,
}

pub(super) async fn handle(call: &Call<'_>, request: OffsetFetchRequest) -> OffsetFetchResponse {
    if call.version < SEVERAL {
        let topics = request.topics.map(|topics| {
            topics
                .into_iter()
                .map(|topic| (topic.name, topic.partition_indexes))
        });
        let group = name(&request.group_id);
        let access = check_access(call, Operation::Describe, &group);
        let asked = access.is_ok().then(|| group.clone()).into_iter().collect();
        let pending = pending(call, request.require_stable, &asked);
        let found = fetch(call, &group, access, wanted(topics), &pending);
        let topics = found.into_iter().map(|(topic, offsets)| {
            let partitions = offsets.into_iter().map(|offset| partition(call, offset));
            OffsetFetchResponseTopic::default()
                .with_name(TopicName(text(&topic)))
                .with_partitions(partitions.collect())
        });
        let own = if call.version >= OWN_ERROR {
            code(access)
        } else {
            0
        };
        return OffsetFetchResponse::default()
            .with_topics(topics.collect())
            .with_error_code(own);
    }
    let mut asked = BTreeMap::new();
    for group in &request.groups {
        let name = name(&group.group_id);
        let access = |name: &Arc<str>| check_access(call, Operation::Describe, name);
        if let Entry::Vacant(new) = asked.entry(name) {
            let access = access(new.key());
            new.insert(access);
        }
    }
    let visible = asked.iter().filter(|(_, access)| access.is_ok());
    let visible = visible.map(|(name, _)| name.clone()).collect();
    let pending = pending(call, request.require_stable, &visible);
    let mut left = GROUPS_ANSWER_BYTES_MAX;
    let groups = request.groups.into_iter();
    let groups = groups
        .filter_map(|group| Some((asked.remove_entry(&**group.group_id)?, group)))
        .map(|((group_name, access), group)| {
            let member = group.member_id.as_deref().filter(|id| !id.is_empty());
            let known = access.and_then(|()| {
                let groups = &call.shared.groups;
                let checked = member.map_or(Ok(()), |member| {
                    groups.check_epoch(&group_name, member, group.member_epoch)
                });
                checked.map_err(group_error)
            });
            if let (Err(error), Some(_)) = (known, member) {
                return OffsetFetchResponseGroup::default()
                    .with_error_code(error.code())
                    .with_group_id(group.group_id);
            }
            let topics = group.topics.map(|topics| {
                topics
                    .into_iter()
                    .map(|topic| (topic.name, topic.partition_indexes))
            });
            let found = fetch(call, &group_name, access, wanted(topics), &pending);
            let bytes = bytes_of(&found);
            if bytes > left {
                return OffsetFetchResponseGroup::default()
                    .with_error_code(ErrorCode::PolicyViolation.code())
                    .with_group_id(group.group_id);
            }
            left -= bytes;
            let topics = found.into_iter().map(|(topic, offsets)| {
                OffsetFetchResponseTopics::default()
                    .with_name(TopicName(text(&topic)))
                    .with_partitions(offsets.into_iter().map(partition_of_group).collect())
            });
            OffsetFetchResponseGroup::default()
                .with_topics(topics.collect())
                .with_error_code(code(access))
                .with_group_id(group.group_id)
        });
    OffsetFetchResponse::default().with_groups(groups.collect())
}

/// Estimates the size of the response before it is built.
fn bytes_of(found: &Found) -> usize {
    let each = found.iter().flat_map(|(topic, offsets)| {
        let offsets = offsets.iter().map(|offset| match &offset.result {
            Ok(Some(found)) => OFFSET_BYTES + found.metadata.len(),
            _ => OFFSET_BYTES,
        });
        offsets.chain([OFFSET_BYTES + topic.len()])
    });
    each.sum()
}

fn wanted(topics: Option<impl Iterator<Item = (TopicName, Vec<i32>)>>) -> Wanted {
    let topics = topics?;
    let mut wanted: BTreeMap<Arc<str>, BTreeSet<i32>> = BTreeMap::new();
    for (topic, partitions) in topics {
        wanted.entry(name(&topic)).or_default().extend(partitions);
    }
    Some(wanted)
}

/// Returns these groups' offsets that are pending in open transactions, if the client requires
/// stable offsets.
fn pending(call: &Call<'_>, stable: bool, groups: &BTreeSet<Arc<str>>) -> Pending {
    match stable && !groups.is_empty() {
        true => call.shared.log.pending_offsets(groups),
        false => Pending::new(),
    }
}

/// Looks up the requested offsets. A group authorization error is repeated for every partition,
/// because the oldest version has no top-level error code.
fn fetch(
    call: &Call<'_>,
    group: &Arc<str>,
    allowed: Result<(), ErrorCode>,
    wanted: Wanted,
    pending: &Pending,
) -> Found {
    let may_see = |topic: &str| call.may(Operation::Describe, Resource::Topic(topic));
    let log = &call.shared.log;
    let unstable = |topic: &Arc<str>, partition: u32| {
        !pending.is_empty() && pending.contains(&(group.clone(), topic.clone(), partition))
    };
    let mut found = Found::new();
    let Some(wanted) = wanted else {
        let all = if allowed.is_ok() {
            log.group_offsets(group)
        } else {
            Vec::new()
        };
        for (topic, partition, offset) in all {
            if may_see(&topic) {
                let result = match unstable(&topic, partition) {
                    true => Err(ErrorCode::UnstableOffsetCommit),
                    false => Ok(Some(offset)),
                };
                let partition = partition as i32;
                let offsets = found.entry(topic).or_default();
                offsets.push(FoundOffset { partition, result });
            }
        }
        return found;
    };
    for (topic, partitions) in wanted {
        let visible = may_see(&topic).then_some(());
        let visible = visible.ok_or(ErrorCode::TopicAuthorizationFailed);
        let offsets = partitions.into_iter().map(|partition| FoundOffset {
            partition,
            result: allowed
                .and(visible)
                .and_then(|()| match unstable(&topic, partition as u32) {
                    true => Err(ErrorCode::UnstableOffsetCommit),
                    false => Ok(log.committed(group, &topic, partition as u32)),
                }),
        });
        found.insert(topic.clone(), offsets.collect());
    }
    found
}

/// Offset, leader's epoch, metadata and error, on the wire.
fn fields(offset: FoundOffset) -> (i64, i32, StrBytes, i16) {
    match offset.result {
        Ok(Some(found)) => {
            let epoch = found.leader_epoch.unwrap_or(-1);
            (found.next_offset, epoch, text(&found.metadata), 0)
        }
        Ok(None) => (-1, -1, StrBytes::default(), 0),
        Err(error) => (UNKNOWN, -1, StrBytes::default(), error.code()),
    }
}

fn partition(call: &Call<'_>, offset: FoundOffset) -> OffsetFetchResponsePartition {
    let index = offset.partition;
    let (next, epoch, metadata, error) = fields(offset);
    OffsetFetchResponsePartition::default()
        .with_partition_index(index)
        .with_committed_offset(next)
        .with_committed_leader_epoch(if call.version >= LEADER_EPOCH {
            epoch
        } else {
            -1
        })
        .with_metadata(Some(metadata))
        .with_error_code(error)
}

fn partition_of_group(offset: FoundOffset) -> OffsetFetchResponsePartitions {
    let index = offset.partition;
    let (next, epoch, metadata, error) = fields(offset);
    OffsetFetchResponsePartitions::default()
        .with_partition_index(index)
        .with_committed_offset(next)
        .with_committed_leader_epoch(epoch)
        .with_metadata(Some(metadata))
        .with_error_code(error)
}
