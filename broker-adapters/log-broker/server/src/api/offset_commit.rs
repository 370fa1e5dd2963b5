//! OffsetCommit: durably stores a group's offsets.

use std::sync::Arc;

use outbox_log_broker::{OffsetCommit, limits};
use uuid::Uuid;

use super::Call;
use super::group::{check_access, code, group_error, member, name, offsets_error};
use crate::codec::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use crate::codec::messages::{OffsetCommitRequest, OffsetCommitResponse};
use crate::codec::{ErrorCode, READ_TOPIC};
use crate::group::{Commit, GroupError};
use crate::security::{Operation, Resource};

/// The first version that KIP-848 members use.
const EPOCHS: i16 = 9;

pub(super) async fn handle(call: &Call<'_>, request: OffsetCommitRequest) -> OffsetCommitResponse {
    let access = check_access(call, Operation::Read, &request.group_id);
    let partitions = request
        .topics
        .iter()
        .map(|topic| 1 + topic.partitions.len());
    let turn = call.turn(partitions.sum()).await;
    let mut commits = Vec::new();
    // The validation result of each partition of each topic.
    let mut outcomes = Vec::new();
    for topic in &request.topics {
        let read = topic.unknown_tagged_fields.get(&READ_TOPIC);
        let read = read.map(|id| Uuid::from_slice(id).unwrap_or_default());
        let allowed = access.and_then(|()| match read {
            _ if !call.authorize(Operation::Read, Resource::Topic(&topic.name)) => {
                Err(ErrorCode::TopicAuthorizationFailed)
            }
            Some(_) if read != call.shared.log.topic_id(&topic.name) => {
                Err(ErrorCode::UnknownTopicId)
            }
            _ => Ok(()),
        });
        let topic_name = name(&topic.name);
        outcomes.push(
            topic
                .partitions
                .iter()
                .map(|partition| {
                    allowed?;
                    let commit = wanted_commit(
                        call,
                        &topic_name,
                        partition.partition_index,
                        partition.committed_offset,
                        partition.committed_leader_epoch,
                        partition.committed_metadata.as_deref().unwrap_or_default(),
                    )?;
                    commits.push(OffsetCommit {
                        topic_id: read,
                        ..commit
                    });
                    Ok(())
                })
                .collect::<Vec<Result<(), ErrorCode>>>(),
        );
    }
    // Release the CPU turn before waiting for the disk.
    drop(turn);
    let stored = match access {
        Ok(()) => store(call, &request, &commits).await,
        Err(error) => Err(error),
    };
    let topics = request
        .topics
        .into_iter()
        .zip(outcomes)
        .map(|(topic, outcomes)| {
            let partitions = topic
                .partitions
                .iter()
                .zip(outcomes)
                .map(|(partition, outcome)| {
                    OffsetCommitResponsePartition::default()
                        .with_partition_index(partition.partition_index)
                        .with_error_code(code(stored.and(outcome)))
                });
            OffsetCommitResponseTopic::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        });
    OffsetCommitResponse::default().with_topics(topics.collect())
}

/// Stores the valid offsets, if the member may commit. The group's next generation waits until they
/// are stored.
async fn store(
    call: &Call<'_>,
    request: &OffsetCommitRequest,
    commits: &[OffsetCommit],
) -> Result<(), ErrorCode> {
    let log = &call.shared.log;
    let turn = log.commit_turn(call.user(), commits.len()).await;
    // Registered only now, so that the group waits for this write but not for the user's other
    // commits.
    let _under_way = call.shared.groups.begin_commit(&request.group_id).await;
    check_member(call, request)?;
    if commits.is_empty() {
        return Ok(());
    }
    let stored = log.commit_as(turn, &request.group_id, commits);
    stored.await.map_err(|error| {
        tracing::warn!(group = &**request.group_id, %error, "failed to store a group's offsets");
        offsets_error(&error)
    })?;
    if request.member_id.is_empty() {
        // A standalone consumer, or an administrator resetting the group's offsets.
        call.record_repeated("group_offsets_set", &request.group_id);
    }
    Ok(())
}

fn check_member(call: &Call<'_>, request: &OffsetCommitRequest) -> Result<(), ErrorCode> {
    let commit = Commit {
        member: member(&request.member_id, request.group_instance_id.as_ref()),
        generation: request.generation_id_or_member_epoch,
        transactional: false,
    };
    let groups = &call.shared.groups;
    let checked = groups.check_commit(&name(&request.group_id), &commit);
    checked.map_err(|error| match error {
        // After a broker restart the member's protocol is unknown. Both protocols handle this
        // error.
        GroupError::IllegalGeneration
            if call.version >= EPOCHS && groups.state(&request.group_id).is_none() =>
        {
            ErrorCode::UnknownMemberId
        }
        error => group_error(error),
    })
}

/// Validates one partition's offset and builds its commit.
pub(super) fn wanted_commit(
    call: &Call<'_>,
    topic: &Arc<str>,
    partition: i32,
    next_offset: i64,
    leader_epoch: i32,
    metadata: &str,
) -> Result<OffsetCommit, ErrorCode> {
    let [Some(standing)] = &call.shared.log.standings(topic, &[partition])[..] else {
        return Err(ErrorCode::UnknownTopicOrPartition);
    };
    let partition = partition as u32;
    let next_offset = match next_offset {
        // KafkaJS resets a group by committing the ListOffsets sentinels for earliest and latest.
        -2 => standing.first,
        -1 => standing.stable,
        ..0 => return Err(ErrorCode::InvalidRequest),
        offset => offset,
    };
    if metadata.len() > limits::OFFSET_METADATA_BYTES_MAX {
        return Err(ErrorCode::OffsetMetadataTooLarge);
    }
    Ok(OffsetCommit {
        topic: topic.clone(),
        topic_id: None,
        partition,
        next_offset,
        leader_epoch: (leader_epoch >= 0).then_some(leader_epoch),
        metadata: metadata.into(),
    })
}
