//! CreateTopics.

use std::sync::Arc;

use outbox_log_broker::{TopicOptions, check_topic_name};

use super::Call;
use super::alter_configs::differences;
use super::dedup::counted;
use super::error::{Refusal, no_permission, topic_error};
use super::topic_owner::{auto_created_owner, created_owner};
use crate::codec::messages::create_topics_request::CreatableTopic;
use crate::codec::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use crate::codec::messages::{CreateTopicsRequest, CreateTopicsResponse};
use crate::codec::{ErrorCode, MADE_FOR, NO_ERROR, StrBytes};
use crate::security::{Operation, Resource};
use crate::topic_config;

pub(super) async fn handle(call: &Call<'_>, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let mut named = counted(request.topics.iter().map(|topic| topic.name.clone()));
    let made_for = match request.unknown_tagged_fields.get(&MADE_FOR) {
        Some(destination) => Some(auto_created_owner(call, Some(destination))),
        None => created_owner(call),
    };
    let mut results = Vec::with_capacity(named.len());
    for topic in &request.topics {
        // A topic that is listed twice gets one result, which is an error.
        let result = match named.remove(&topic.name) {
            None => continue,
            Some(1) => create(call, topic, made_for.clone(), request.validate_only).await,
            Some(_) => Err((
                ErrorCode::InvalidRequest,
                "the request lists this topic more than once".to_owned(),
            )),
        };
        results.push(match result {
            Ok(created) => created,
            Err((error, text)) => failed(topic, error, text),
        });
    }
    CreateTopicsResponse::default().with_topics(results)
}

async fn create(
    call: &Call<'_>,
    topic: &CreatableTopic,
    made_for: Option<Arc<str>>,
    validate_only: bool,
) -> Result<CreatableTopicResult, Refusal> {
    let name = &topic.name;
    let allowed = call.may(Operation::Create, Resource::Cluster)
        || call.authorize(Operation::Create, Resource::Topic(name));
    if !allowed {
        let text = no_permission("create this topic", Operation::Create, "topic");
        return Err((ErrorCode::TopicAuthorizationFailed, text));
    }
    let refuse = |e| (topic_error(&e), e.to_string());
    check_topic_name(name).map_err(refuse)?;
    let options = TopicOptions {
        made_for,
        ..options(call, topic)?
    };
    options.check().map_err(refuse)?;
    if call.shared.log.topic(name).is_some() {
        let text = "the topic already exists".to_owned();
        return Err((ErrorCode::TopicAlreadyExists, text));
    }
    let mut result = created(call, topic, &options);
    let log = &call.shared.log;
    if validate_only {
        let checked = call.search(|| log.check_topic(name, &options)).await;
        checked.map_err(refuse)?;
    } else {
        let settings = differences(call, &call.shared.options.topic, &options);
        let detail = format!("{} partitions {settings}", options.partitions);
        let turn = call.turn_to_mutate(options.partitions).await?;
        let id = log.create_new_topic(name, options).await;
        drop(turn);
        result.topic_id = id.map_err(refuse)?;
        tracing::info!(topic = &***name, "created a topic");
        call.record("topic_created", name, detail.trim_end());
    }
    Ok(result)
}

/// Applies the requested settings on top of the broker's defaults.
fn options(call: &Call<'_>, topic: &CreatableTopic) -> Result<TopicOptions, Refusal> {
    let defaults = &call.shared.options.topic;
    let mut options = defaults.clone();
    options.partitions = partitions(call, topic)?.unwrap_or(defaults.partitions);
    for config in &topic.configs {
        let value = config.value.as_deref();
        topic_config::set(&mut options, defaults, &config.name, value)
            .map_err(|text| (ErrorCode::InvalidConfig, text))?;
    }
    Ok(options)
}

/// Returns the number of partitions, or `None` for the default. Each must have one replica, on this
/// broker.
fn partitions(call: &Call<'_>, topic: &CreatableTopic) -> Result<Option<u32>, Refusal> {
    let refuse = |code, text: &str| Err((code, text.to_owned()));
    if topic.assignments.is_empty() {
        if !matches!(topic.replication_factor, -1 | 1) {
            let text = "this is a single-node broker: the replication factor must be 1 or -1";
            return refuse(ErrorCode::InvalidReplicationFactor, text);
        }
        return match topic.num_partitions {
            -1 => Ok(None),
            count @ 1.. => Ok(Some(count as u32)),
            _ => refuse(
                ErrorCode::InvalidPartitions,
                "the number of partitions must be at least 1, or -1 for the default",
            ),
        };
    }
    if topic.num_partitions != -1 || topic.replication_factor != -1 {
        let text =
            "with explicit assignments, the partition count and the replication factor must be -1";
        return refuse(ErrorCode::InvalidRequest, text);
    }
    let mut indexes: Vec<i32> = topic
        .assignments
        .iter()
        .map(|a| a.partition_index)
        .collect();
    indexes.sort_unstable();
    let here = |ids: &[crate::codec::messages::BrokerId]| matches!(ids, [id] if id.0 == call.shared.options.node_id);
    let whole = indexes.iter().zip(0..).all(|(index, due)| *index == due);
    if !whole || !topic.assignments.iter().all(|a| here(&a.broker_ids)) {
        let text = "assignments must cover partitions 0 to n and assign each to this broker only";
        return refuse(ErrorCode::InvalidReplicaAssignment, text);
    }
    Ok(Some(indexes.len() as u32))
}

fn created(
    call: &Call<'_>,
    topic: &CreatableTopic,
    options: &TopicOptions,
) -> CreatableTopicResult {
    let configs = super::describe_configs::topic(call, options).into_iter();
    let configs = configs.map(|config| {
        CreatableTopicConfigs::default()
            .with_name(StrBytes::from_static_str(config.name))
            .with_config_source(config.source)
            .with_value(Some(StrBytes::from_string(config.value)))
    });
    CreatableTopicResult::default()
        .with_name(topic.name.clone())
        .with_error_code(NO_ERROR)
        .with_num_partitions(options.partitions as i32)
        .with_replication_factor(1)
        .with_configs(Some(configs.collect()))
}

fn failed(topic: &CreatableTopic, error: ErrorCode, text: String) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(topic.name.clone())
        .with_error_code(error.code())
        .with_error_message(Some(StrBytes::from_string(text)))
}
