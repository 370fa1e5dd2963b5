//! AlterConfigs: replaces the whole configuration of topics. What is not named gets its default.

use outbox_log_broker::TopicOptions;

use super::Call;
use super::dedup::counted;
use super::describe_configs::{self, BROKER, TOPIC, check_node};
use super::error::{no_permission, topic_error};
use crate::codec::messages::alter_configs_response::AlterConfigsResourceResponse;
use crate::codec::messages::{AlterConfigsRequest, AlterConfigsResponse};
use crate::codec::{ErrorCode, NO_ERROR, StrBytes};
use crate::security::{Operation, Resource};
use crate::topic_config::{self, Invalid};

pub(super) async fn handle(call: &Call<'_>, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let defaults = &call.shared.options.topic;
    let key = |kind: i8, name: &StrBytes| (kind, name.clone());
    let named = request.resources.iter();
    let mut named = counted(named.map(|r| key(r.resource_type, &r.resource_name)));
    let mut responses = Vec::with_capacity(named.len());
    for resource in request.resources {
        let Some(times) = named.remove(&key(resource.resource_type, &resource.resource_name))
        else {
            continue;
        };
        let change = |options: &mut TopicOptions| {
            topic_config::reset(options, defaults);
            for config in &resource.configs {
                let value = config.value.as_deref();
                topic_config::set(options, defaults, &config.name, value)?;
            }
            Ok(())
        };
        let name = &resource.resource_name;
        let validate_only = request.validate_only;
        let altered = match times {
            1 => alter(call, resource.resource_type, name, validate_only, change).await,
            _ => Err((
                ErrorCode::InvalidRequest,
                "the request lists this resource more than once".to_owned(),
            )),
        };
        let (code, text) = outcome(altered);
        responses.push(
            AlterConfigsResourceResponse::default()
                .with_error_code(code)
                .with_error_message(text)
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name),
        );
    }
    AlterConfigsResponse::default().with_responses(responses)
}

/// Returns the error code and message for the response.
pub(super) fn outcome(altered: Result<(), (ErrorCode, String)>) -> (i16, Option<StrBytes>) {
    match altered {
        Ok(()) => (NO_ERROR, None),
        Err((error, text)) => (error.code(), Some(StrBytes::from_string(text))),
    }
}

/// Changes the options of one topic.
pub(super) async fn alter(
    call: &Call<'_>,
    resource_type: i8,
    name: &str,
    validate_only: bool,
    change: impl Fn(&mut TopicOptions) -> Result<(), Invalid>,
) -> Result<(), (ErrorCode, String)> {
    match resource_type {
        TOPIC if call.authorize(Operation::AlterConfigs, Resource::Topic(name)) => {}
        TOPIC => {
            let text = no_permission(
                "change this topic's configuration",
                Operation::AlterConfigs,
                "topic",
            );
            return Err((ErrorCode::TopicAuthorizationFailed, text));
        }
        BROKER => {
            check_node(call, name)?;
            let text =
                "clients cannot change the broker's configuration. Hint: edit its configuration \
                 file and restart it"
                    .to_owned();
            return Err((ErrorCode::PolicyViolation, text));
        }
        other => {
            let text = format!("resource type {other} has no configuration on this broker");
            return Err((ErrorCode::InvalidRequest, text));
        }
    }
    let log = &call.shared.log;
    let unknown = || {
        (
            ErrorCode::UnknownTopicOrPartition,
            "no such topic".to_owned(),
        )
    };
    // Validate on a copy first, so that an invalid change never reaches the log.
    let mut wanted = log.topic(name).ok_or_else(unknown)?;
    change(&mut wanted).map_err(|text| (ErrorCode::InvalidConfig, text))?;
    let refuse = |e| (topic_error(&e), format!("{e}"));
    wanted.check().map_err(refuse)?;
    if validate_only {
        return Ok(());
    }
    // Apply the change again, because another client may have altered the topic meanwhile.
    let (mut refused, mut changes) = (None, String::new());
    let change = |options: &mut TopicOptions| {
        let mut changed = options.clone();
        match change(&mut changed) {
            Ok(()) => {
                changes = differences(call, options, &changed);
                *options = changed;
            }
            Err(text) => refused = Some(text),
        }
    };
    let turn = call.turn_to_change().await;
    let altered = log.alter_topic(name, change).await;
    drop(turn);
    altered.map_err(refuse)?;
    if let Some(text) = refused {
        return Err((ErrorCode::InvalidConfig, text));
    }
    if changes.is_empty() {
        return Ok(());
    }
    tracing::info!(topic = name, changes, "changed a topic's configuration");
    call.record("topic_altered", name, &changes);
    Ok(())
}

/// Lists the changed settings with their new values.
pub(super) fn differences(call: &Call<'_>, before: &TopicOptions, now: &TopicOptions) -> String {
    let [before, now] = [before, now].map(|options| describe_configs::topic(call, options));
    let changed = before.iter().zip(&now).filter(|(a, b)| a.value != b.value);
    let changed = changed.map(|(_, now)| format!("{}={}", now.name, now.value));
    changed.collect::<Vec<_>>().join(" ")
}
