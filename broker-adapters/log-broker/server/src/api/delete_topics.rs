//! DeleteTopics, by name or, from version 6 on, by id.

use std::collections::HashSet;

use outbox_log_broker::TopicError;
use uuid::Uuid;

use super::Call;
use super::error::{Refusal, no_permission, topic_error};
use crate::codec::messages::delete_topics_request::DeleteTopicState;
use crate::codec::messages::delete_topics_response::DeletableTopicResult;
use crate::codec::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use crate::codec::{ErrorCode, StrBytes};
use crate::security::{Operation, Resource};

pub(super) async fn handle(call: &Call<'_>, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let by_name = request.topic_names.into_iter();
    let by_name = by_name.map(|name| DeleteTopicState::default().with_name(Some(name)));
    let (mut seen, mut results) = (HashSet::new(), Vec::new());
    for topic in by_name.chain(request.topics) {
        if !seen.insert((topic.name.clone(), topic.topic_id)) {
            continue;
        }
        results.push(delete(call, topic).await);
    }
    DeleteTopicsResponse::default().with_responses(results)
}

async fn delete(call: &Call<'_>, topic: DeleteTopicState) -> DeletableTopicResult {
    let log = &call.shared.log;
    let result = DeletableTopicResult::default().with_topic_id(topic.topic_id);
    if topic.name.is_some() && !topic.topic_id.is_nil() {
        let text = StrBytes::from_static_str("specify a topic by name or by id, not both");
        return result
            .with_name(topic.name)
            .with_error_code(ErrorCode::InvalidRequest.code())
            .with_error_message(Some(text));
    }
    let name = topic.name.or_else(|| {
        let name = log.topic_name(topic.topic_id)?;
        // A client that may not describe the topic learns neither its name nor that it exists.
        let seen = call.authorize(Operation::Describe, Resource::Topic(&name));
        seen.then(|| TopicName(StrBytes::from_string(name.to_string())))
    });
    let Some(name) = name else {
        let error = ErrorCode::UnknownTopicId.code();
        return result.with_name(None).with_error_code(error);
    };
    if !call.authorize(Operation::Delete, Resource::Topic(&name)) {
        let text = no_permission("delete this topic", Operation::Delete, "topic");
        return result
            .with_name(Some(name))
            .with_error_code(ErrorCode::TopicAuthorizationFailed.code())
            .with_error_message(Some(StrBytes::from_string(text)));
    }
    let result = result.with_name(Some(name.clone()));
    match delete_named(call, &name, topic.topic_id).await {
        Ok(()) => result,
        Err((error, text)) => result
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(text))),
    }
}

/// `id` is nil when the client has named the topic.
async fn delete_named(call: &Call<'_>, name: &TopicName, id: Uuid) -> Result<(), Refusal> {
    let log = &call.shared.log;
    let held = log.topic(name).map_or(0, |options| options.partitions);
    let turn = call.turn_to_mutate(held).await?;
    let deleted = match id.is_nil() {
        true => log.delete_topic(name).await,
        // Another topic may have taken the name while this request waited.
        false => log.delete_topic_with_id(name, id).await,
    };
    drop(turn);
    deleted.map_err(|error| {
        let code = match &error {
            TopicError::Unknown { .. } if !id.is_nil() => ErrorCode::UnknownTopicId,
            error => topic_error(error),
        };
        (code, error.to_string())
    })?;
    tracing::info!(topic = &***name, "deleted a topic");
    call.record("topic_deleted", name, "");
    Ok(())
}
