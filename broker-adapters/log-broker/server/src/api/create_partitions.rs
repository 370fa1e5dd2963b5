//! CreatePartitions: adds partitions to existing topics.

use outbox_log_broker::{TopicError, TopicOptions};

use super::Call;
use super::dedup::counted;
use super::error::{no_permission, topic_error};
use super::topic_owner::created_owner;
use crate::codec::messages::create_partitions_request::CreatePartitionsTopic;
use crate::codec::messages::create_partitions_response::CreatePartitionsTopicResult;
use crate::codec::messages::{BrokerId, CreatePartitionsRequest, CreatePartitionsResponse};
use crate::codec::{ErrorCode, NO_ERROR, StrBytes};
use crate::security::{Operation, Resource};

pub(super) async fn handle(
    call: &Call<'_>,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut named = counted(request.topics.iter().map(|topic| topic.name.clone()));
    let mut results = Vec::with_capacity(named.len());
    for topic in request.topics {
        let grown = match named.remove(&topic.name) {
            None => continue,
            Some(1) => grow(call, &topic, request.validate_only).await,
            Some(_) => Err((
                ErrorCode::InvalidRequest,
                "the request lists this topic more than once".to_owned(),
            )),
        };
        let (code, text) = match grown {
            Ok(()) => (NO_ERROR, None),
            Err((error, text)) => (error.code(), Some(StrBytes::from_string(text))),
        };
        results.push(
            CreatePartitionsTopicResult::default()
                .with_name(topic.name)
                .with_error_code(code)
                .with_error_message(text),
        );
    }
    CreatePartitionsResponse::default().with_results(results)
}

async fn grow(
    call: &Call<'_>,
    topic: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<(), (ErrorCode, String)> {
    let name = &topic.name;
    if !call.authorize(Operation::Alter, Resource::Topic(name)) {
        let text = no_permission("change this topic", Operation::Alter, "topic");
        return Err((ErrorCode::TopicAuthorizationFailed, text));
    }
    let refuse = |e: TopicError| (topic_error(&e), e.to_string());
    let log = &call.shared.log;
    let held = log.topic(name).ok_or_else(|| {
        refuse(TopicError::Unknown {
            name: (&***name).into(),
        })
    })?;
    let wanted = u32::try_from(topic.count).unwrap_or(0);
    if wanted <= held.partitions {
        return Err(refuse(TopicError::Partitions {
            name: (&***name).into(),
            partitions: held.partitions,
            wanted,
        }));
    }
    if let Some(assignments) = &topic.assignments {
        let here = [BrokerId(call.shared.options.node_id)];
        let well = assignments.iter().all(|a| a.broker_ids == here);
        if !well || assignments.len() != (wanted - held.partitions) as usize {
            let text = "each new partition must be assigned to this broker only".to_owned();
            return Err((ErrorCode::InvalidReplicaAssignment, text));
        }
    }
    let made_for = created_owner(call);
    if validate_only {
        let options = TopicOptions {
            partitions: wanted,
            made_for,
            ..held
        };
        let checked = call.search(|| log.check_topic(name, &options)).await;
        return checked.map_err(refuse);
    }
    let turn = call.turn_to_mutate(wanted - held.partitions).await?;
    let grown = log.create_partitions(name, wanted, made_for).await;
    drop(turn);
    grown.map_err(refuse)?;
    tracing::info!(
        topic = &***name,
        partitions = wanted,
        "added partitions to a topic"
    );
    call.record("topic_altered", name, &format!("{wanted} partitions"));
    Ok(())
}
