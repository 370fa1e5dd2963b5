//! TxnOffsetCommit: stores group offsets that take effect when the transaction commits.

use super::Call;
use super::group::{check_access, code, group_error, member, name};
use super::offset_commit::wanted_commit;
use super::transaction::{check_id, producer, transaction_error};
use crate::codec::ErrorCode;
use crate::codec::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use crate::codec::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use crate::group::{Commit, GroupError};
use crate::security::{Operation, Resource};

pub(super) async fn handle(
    call: &Call<'_>,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let access = check_id(call, Operation::Write, &request.transactional_id)
        .and_then(|()| check_access(call, Operation::Read, &request.group_id));
    let partitions = request.topics.iter().map(|t| 1 + t.partitions.len());
    let turn = call.turn(partitions.sum()).await;
    let (mut commits, mut outcomes) = (Vec::new(), Vec::new());
    for topic in &request.topics {
        let allowed =
            access.is_ok() && call.authorize(Operation::Read, Resource::Topic(&topic.name));
        let topic_name = name(&topic.name);
        for wanted in &topic.partitions {
            let outcome = match allowed {
                false => Err(ErrorCode::TopicAuthorizationFailed),
                true => wanted_commit(
                    call,
                    &topic_name,
                    wanted.partition_index,
                    wanted.committed_offset,
                    wanted.committed_leader_epoch,
                    wanted.committed_metadata.as_deref().unwrap_or_default(),
                ),
            };
            outcomes.push(outcome.map(|commit| commits.push(commit)));
        }
    }
    drop(turn);
    let stored = match access {
        Ok(()) => store(call, &request, &commits).await,
        Err(error) => Err(error),
    };
    answer(request, outcomes, stored)
}

fn check_member(call: &Call<'_>, request: &TxnOffsetCommitRequest) -> Result<(), ErrorCode> {
    let commit = Commit {
        member: member(&request.member_id, request.group_instance_id.as_ref()),
        generation: request.generation_id,
        transactional: true,
    };
    let groups = &call.shared.groups;
    let checked = groups.check_commit(&name(&request.group_id), &commit);
    checked.map_err(|error| match error {
        // No version of this API supports member epochs.
        GroupError::StaleEpoch => ErrorCode::IllegalGeneration,
        error => group_error(error),
    })
}

/// Stores the valid offsets, if the member may commit. The group's next generation waits until they
/// are stored.
async fn store(
    call: &Call<'_>,
    request: &TxnOffsetCommitRequest,
    commits: &[outbox_log_broker::OffsetCommit],
) -> Result<(), ErrorCode> {
    let (id, group) = (&*request.transactional_id, &*request.group_id);
    let log = &call.shared.log;
    let turn = log.transaction_commit_turn(id, commits.len()).await;
    // Registered only now, so that the group waits for this write but not for the transaction's
    // other writes.
    let _under_way = call.shared.groups.begin_commit(&request.group_id).await;
    check_member(call, request)?;
    if commits.is_empty() {
        return Ok(());
    }
    let producer = producer(request.producer_id, request.producer_epoch);
    let stored = log.transaction_commit_offsets_as(turn, id, producer, group, commits);
    stored.await.map_err(|error| {
        tracing::warn!(%error, "failed to add offsets to a transaction");
        // No version of this API supports PRODUCER_FENCED.
        transaction_error(&error, ErrorCode::InvalidProducerEpoch)
    })?;
    if request.member_id.is_empty() {
        // Audited even if the transaction later aborts, because EndTxn does not name the groups.
        call.record_repeated("group_offsets_set", group);
    }
    Ok(())
}

fn answer(
    request: TxnOffsetCommitRequest,
    outcomes: Vec<Result<(), ErrorCode>>,
    stored: Result<(), ErrorCode>,
) -> TxnOffsetCommitResponse {
    let mut outcomes = outcomes.into_iter();
    let topics = request.topics.into_iter().map(|topic| {
        let outcomes = topic.partitions.iter().zip(outcomes.by_ref());
        let partitions = outcomes.map(|(partition, outcome)| {
            TxnOffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code(stored.and(outcome)))
        });
        TxnOffsetCommitResponseTopic::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name.clone())
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}
