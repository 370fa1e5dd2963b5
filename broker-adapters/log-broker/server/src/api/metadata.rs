//! Metadata: lists topics and their leader, which is always this broker.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use outbox_log_broker::limits::PARTITIONS_MAX;
use outbox_log_broker::{TopicError, TopicOptions, check_topic_name};
use uuid::Uuid;

use super::Call;
use super::authorized::{NOT_ASKED, allowed_on_cluster, allowed_on_topic};
use super::dedup::name_of;
use super::error::topic_error;
use super::topic_owner::auto_created_owner;
use crate::codec::messages::metadata_request::MetadataRequestTopic;
use crate::codec::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use crate::codec::messages::{BrokerId, MetadataRequest, MetadataResponse, TopicName};
use crate::codec::{ErrorCode, NO_ERROR, StrBytes};
use crate::security::{Operation, Resource};

/// The first version that can ask for no topic at all: before, an empty list meant all of them.
const EMPTY_MEANS_NONE: i16 = 1;
/// The first version with `allow_auto_topic_creation`.
const AUTO_CREATE_FLAG: i16 = 4;
/// The first version that can ask for a topic by its id.
const TOPIC_IDS: i16 = 12;

/// Maximum topics auto-created per request. Clients retry for the rest.
const AUTO_CREATED_MAX: usize = 100;

/// Options that apply to each requested topic.
#[derive(Clone, Copy)]
struct How {
    /// Create the topic if it is missing.
    create: bool,
    /// Include the client's authorized operations.
    authorized: bool,
}

pub(super) async fn handle(call: &Call<'_>, request: MetadataRequest) -> MetadataResponse {
    let how = How {
        create: call.shared.options.auto_create_topics
            && (request.allow_auto_topic_creation || call.version < AUTO_CREATE_FLAG),
        authorized: request.include_topic_authorized_operations,
    };
    let named = request.topics.filter(|topics| {
        // Version 0 has no null.
        call.version >= EMPTY_MEANS_NONE || !topics.is_empty()
    });
    let topics = match named {
        None => every_topic(call, how.authorized),
        Some(named) => {
            let named = named_once(call, named);
            let refused = match how.create {
                true => create_missing(call, &named).await,
                false => HashMap::new(),
            };
            let topics = named.into_iter();
            topics
                .map(|(name, id)| match id {
                    Some(id) => topic_by_id(call, name, id, how),
                    None => one_topic(call, name, &refused, how),
                })
                .collect()
        }
    };
    let node = BrokerId(call.shared.options.node_id);
    MetadataResponse::default()
        .with_brokers(vec![this_broker(call)])
        .with_cluster_id(Some(call.shared.cluster_id.clone()))
        .with_controller_id(node)
        .with_cluster_authorized_operations(match request.include_cluster_authorized_operations {
            true => allowed_on_cluster(call),
            false => NOT_ASKED,
        })
        .with_topics(topics)
}

/// Deduplicates the requested topics. Includes the id of those requested by id.
fn named_once(
    call: &Call<'_>,
    topics: Vec<MetadataRequestTopic>,
) -> Vec<(TopicName, Option<Uuid>)> {
    let (mut once, mut named) = (HashSet::new(), Vec::new());
    for topic in topics {
        if named.len() == PARTITIONS_MAX as usize {
            break;
        }
        // Apache's Java client sends an empty name along with the id.
        let unnamed = topic.name.as_ref().is_none_or(|name| name.is_empty());
        let by_id = unnamed && !topic.topic_id.is_nil() && call.version >= TOPIC_IDS;
        let name = match by_id {
            true => name_of(call, topic.topic_id),
            false => topic.name.unwrap_or_default(),
        };
        // A topic requested by both name and id gets two results. Merging them would reveal to an
        // unauthorized client which name belongs to an id.
        let asked = (name, by_id.then_some(topic.topic_id));
        if once.insert(asked.clone()) {
            named.push(asked);
        }
    }
    named
}

fn this_broker(call: &Call<'_>) -> MetadataResponseBroker {
    let advertised = &call.shared.advertised;
    MetadataResponseBroker::default()
        .with_node_id(BrokerId(call.shared.options.node_id))
        .with_host(StrBytes::from_string(advertised.host.clone()))
        .with_port(i32::from(advertised.port))
}

fn every_topic(call: &Call<'_>, authorized: bool) -> Vec<MetadataResponseTopic> {
    let topics = call.shared.log.topics().into_iter();
    topics
        .filter(|(name, _)| call.may(Operation::Describe, Resource::Topic(name)))
        .map(|(name, options)| {
            let name = StrBytes::from_string(name.to_string());
            describe(call, TopicName(name), &options, authorized)
        })
        .collect()
}

/// A client that may not describe the topic learns neither its name nor that it exists.
fn topic_by_id(call: &Call<'_>, name: TopicName, id: Uuid, how: How) -> MetadataResponseTopic {
    let seen = call.authorize(Operation::Describe, Resource::Topic(&name));
    match call.shared.log.topic(&name).filter(|_| seen) {
        Some(options) => describe(call, name, &options, how.authorized),
        None => MetadataResponseTopic::default()
            .with_error_code(ErrorCode::UnknownTopicId.code())
            .with_topic_id(id)
            .with_name(None),
    }
}

fn one_topic(
    call: &Call<'_>,
    name: TopicName,
    refused: &HashMap<TopicName, ErrorCode>,
    how: How,
) -> MetadataResponseTopic {
    if !call.authorize(Operation::Describe, Resource::Topic(&name)) {
        return failed(name, ErrorCode::TopicAuthorizationFailed);
    }
    match (call.shared.log.topic(&name), refused.get(&name)) {
        (Some(options), _) => describe(call, name, &options, how.authorized),
        (None, Some(error)) => failed(name, *error),
        // Clients retry for a topic that does not exist yet.
        (None, None) => failed(name, ErrorCode::UnknownTopicOrPartition),
    }
}

/// Auto-creates missing topics that were requested by name, if the client may describe and create
/// them. Creates a limited number, since the client retries. Returns the errors by topic.
async fn create_missing(
    call: &Call<'_>,
    named: &[(TopicName, Option<Uuid>)],
) -> HashMap<TopicName, ErrorCode> {
    let is_missing = |name: &TopicName| {
        let seen = call.may(Operation::Describe, Resource::Topic(name));
        seen && call.shared.log.topic(name).is_none()
    };
    let missing = named
        .iter()
        .filter(|(name, id)| id.is_none() && is_missing(name));
    let (mut refused, mut wanted) = (HashMap::new(), Vec::new());
    for (name, _) in missing {
        match check_creation(call, name) {
            Ok(()) => wanted.push(name),
            Err(error) => drop(refused.insert(name.clone(), error)),
        }
    }
    wanted.truncate(AUTO_CREATED_MAX);
    if wanted.is_empty() {
        return refused;
    }
    // Release the CPU turn while waiting for the disk.
    call.end_turn();
    for name in wanted {
        if let Err(error) = create(call, name).await {
            refused.insert(name.clone(), error);
        }
    }
    call.resume_turn().await;
    refused
}

fn check_creation(call: &Call<'_>, name: &TopicName) -> Result<(), ErrorCode> {
    if !call.authorize(Operation::Create, Resource::Topic(name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    check_topic_name(name).map_err(|error| topic_error(&error))
}

async fn create(call: &Call<'_>, name: &TopicName) -> Result<(), ErrorCode> {
    let wanted = TopicOptions {
        made_for: Some(auto_created_owner(call, None)),
        ..call.shared.options.topic.clone()
    };
    // Waiting for the quota would block other describe requests, so let the client retry.
    let Ok(Duration::ZERO) = call.session.mutates(wanted.partitions, Duration::ZERO) else {
        return Err(ErrorCode::UnknownTopicOrPartition);
    };
    let _turn = call.turn_to_change().await;
    let created = call.shared.log.create_topic(name, wanted).await;
    created.map_err(|error| {
        tracing::warn!(%error, "failed to auto-create a topic");
        auto_create_error(&error)
    })?;
    tracing::info!(topic = &***name, "auto-created a topic");
    call.record("topic_created", name, "named by a client");
    Ok(())
}

/// Maps the topic limit to a fatal error. After any other error clients keep waiting for the topic,
/// producers for a minute.
fn auto_create_error(error: &TopicError) -> ErrorCode {
    match error {
        TopicError::Full { .. } | TopicError::FullFor { .. } => ErrorCode::InvalidTopicException,
        other => topic_error(other),
    }
}

fn describe(
    call: &Call<'_>,
    name: TopicName,
    options: &TopicOptions,
    authorized: bool,
) -> MetadataResponseTopic {
    let node = BrokerId(call.shared.options.node_id);
    let partition = |index| {
        MetadataResponsePartition::default()
            .with_partition_index(index as i32)
            .with_leader_id(node)
            .with_leader_epoch(0)
            .with_replica_nodes(vec![node])
            .with_isr_nodes(vec![node])
    };
    MetadataResponseTopic::default()
        .with_error_code(NO_ERROR)
        .with_topic_id(call.shared.log.topic_id(&name).unwrap_or_default())
        .with_topic_authorized_operations(match authorized {
            true => allowed_on_topic(call, &name),
            false => NOT_ASKED,
        })
        .with_name(Some(name))
        .with_partitions((0..options.partitions).map(partition).collect())
}

fn failed(name: TopicName, error: ErrorCode) -> MetadataResponseTopic {
    MetadataResponseTopic::default()
        .with_error_code(error.code())
        .with_name(Some(name))
}
