//! Copies the committed offsets of one consumer group to another.

use std::ops::RangeInclusive;

use proto_kafka::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use proto_kafka::messages::offset_fetch_response::OffsetFetchResponseTopic;
use proto_kafka::messages::{
    FindCoordinatorRequest, GroupId, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest,
};
use proto_kafka::protocol::Request;

use crate::backoff::Backoff;
use crate::client::{Cluster, Error, result, text};

/// Returns the number of partitions that `old` has an offset for. Kafka rejects the commit if `new`
/// has a member.
pub(crate) async fn copy(cluster: &mut Cluster, old: &str, new: &str) -> Result<usize, Error> {
    let fetch = OffsetFetchRequest::default()
        .with_group_id(GroupId(text(old)))
        .with_topics(None);
    let fetched = call(cluster, old, 2..=7, &fetch, |response| response.error_code).await?;
    let topics: Vec<_> = fetched.topics.into_iter().map(to_commit).collect();
    let count = topics.iter().map(|topic| topic.partitions.len()).sum();
    if count > 0 {
        let commit = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(new)))
            .with_topics(topics);
        call(cluster, new, 2..=8, &commit, first_error).await?;
    }
    Ok(count)
}

fn to_commit(topic: OffsetFetchResponseTopic) -> OffsetCommitRequestTopic {
    let committed = (topic.partitions.into_iter()).filter(|one| one.committed_offset >= 0);
    let partitions = committed.map(|one| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(one.partition_index)
            .with_committed_offset(one.committed_offset)
            .with_committed_metadata(one.metadata)
    });
    OffsetCommitRequestTopic::default()
        .with_name(topic.name)
        .with_partitions(partitions.collect())
}

fn first_error(response: &OffsetCommitResponse) -> i16 {
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    let mut codes = partitions.map(|partition| partition.error_code);
    codes.find(|&code| code != 0).unwrap_or_default()
}

/// Sends `request` to the coordinator of `group`, and repeats it while that is loading or has moved.
async fn call<R: Request + Clone>(
    cluster: &mut Cluster,
    group: &str,
    versions: RangeInclusive<i16>,
    request: &R,
    code: impl Fn(&R::Response) -> i16,
) -> Result<R::Response, Error> {
    let find = FindCoordinatorRequest::default().with_key(text(group));
    let mut backoff = Backoff::new();
    loop {
        let found = cluster.ask(1..=3, &find).await?;
        let code = match result(found.error_code) {
            Err(code) => code,
            Ok(()) => {
                let node = cluster.node(found.node_id.0).await?;
                let response = node.call(versions.clone(), |_| request.clone()).await?;
                match result(code(&response)) {
                    Ok(()) => return Ok(response),
                    Err(code) => code,
                }
            }
        };
        if !code.is_retriable() || !backoff.wait().await {
            return Err(Error::Unavailable(format!("group {group:?}: {code}")));
        }
    }
}
