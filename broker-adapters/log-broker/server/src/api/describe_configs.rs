//! DescribeConfigs: how topics and this broker are configured.

use std::collections::HashSet;

use outbox_log_broker::TopicOptions;

use super::Call;
use super::error::{Refusal, no_permission};
use crate::codec::messages::describe_configs_request::DescribeConfigsResource;
use crate::codec::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use crate::codec::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use crate::codec::{ErrorCode, StrBytes};
use crate::limits::DESCRIBED_CONFIGS_MAX;
use crate::security::{Operation, Resource};
use crate::topic_config::{INERT_CONFIGS, Kind, TopicConfig};

/// The kinds of resources that have a configuration here.
pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;

/// Config sources: set on the topic, set at broker start, or the default.
const OF_TOPIC: i8 = 1;
const OF_BROKER: i8 = 4;
const DEFAULT: i8 = 5;

/// One setting.
pub(super) struct Described {
    pub name: &'static str,
    pub value: String,
    kind: Kind,
    pub source: i8,
    read_only: bool,
    documentation: &'static str,
}

pub(super) async fn handle(
    call: &Call<'_>,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let (synonyms, documented) = (request.include_synonyms, request.include_documentation);
    let (mut seen, mut described) = (HashSet::new(), 0);
    let resources = request.resources.into_iter();
    let resources = resources.filter(|r| seen.insert((r.resource_type, r.resource_name.clone())));
    let results = resources.map(|resource| {
        let result = DescribeConfigsResult::default().with_resource_type(resource.resource_type);
        described += 1;
        let found = match described > DESCRIBED_CONFIGS_MAX {
            true => Err(too_many()),
            false => describe(call, &resource),
        };
        let result = match found {
            Ok(configs) => {
                let wanted = resource.configuration_keys.as_deref();
                let wanted = configs.into_iter().filter(|config| {
                    wanted.is_none_or(|names| names.iter().any(|n| **n == *config.name))
                });
                result.with_configs(wanted.map(|c| c.answer(synonyms, documented)).collect())
            }
            Err((error, text)) => result
                .with_error_code(error.code())
                .with_error_message(Some(StrBytes::from_string(text))),
        };
        result.with_resource_name(resource.resource_name)
    });
    DescribeConfigsResponse::default().with_results(results.collect())
}

fn too_many() -> Refusal {
    let text = format!("a request can describe at most {DESCRIBED_CONFIGS_MAX} resources");
    (ErrorCode::PolicyViolation, text)
}

fn describe(
    call: &Call<'_>,
    resource: &DescribeConfigsResource,
) -> Result<Vec<Described>, Refusal> {
    let name = &resource.resource_name;
    match resource.resource_type {
        TOPIC => {
            if !call.authorize(Operation::DescribeConfigs, Resource::Topic(name)) {
                let text = no_permission(
                    "describe this topic's configuration",
                    Operation::DescribeConfigs,
                    "topic",
                );
                return Err((ErrorCode::TopicAuthorizationFailed, text));
            }
            let options = call.shared.log.topic(name);
            let unknown = || {
                (
                    ErrorCode::UnknownTopicOrPartition,
                    "no such topic".to_owned(),
                )
            };
            Ok(topic(call, &options.ok_or_else(unknown)?))
        }
        BROKER => {
            if !call.authorize(Operation::DescribeConfigs, Resource::Cluster) {
                let text = no_permission(
                    "describe this broker's configuration",
                    Operation::DescribeConfigs,
                    "cluster",
                );
                return Err((ErrorCode::ClusterAuthorizationFailed, text));
            }
            check_node(call, name)?;
            Ok(broker(call))
        }
        other => {
            let text = format!("resource type {other} has no configuration on this broker");
            Err((ErrorCode::InvalidRequest, text))
        }
    }
}

/// Checks a broker resource name: this broker's id, or empty for the cluster-wide defaults.
pub(super) fn check_node(call: &Call<'_>, name: &str) -> Result<(), Refusal> {
    let node = call.shared.options.node_id.to_string();
    match name.is_empty() || name == node {
        true => Ok(()),
        false => {
            let text = format!("unknown broker {name:?}: this broker's id is {node}");
            Err((ErrorCode::InvalidRequest, text))
        }
    }
}

/// All settings of a topic.
pub(super) fn topic(call: &Call<'_>, options: &TopicOptions) -> Vec<Described> {
    let own = TopicConfig::ALL.into_iter().map(|config| Described {
        name: config.name(),
        value: config.get(options),
        kind: config.kind(),
        source: source(config, options, &call.shared.options.topic),
        read_only: false,
        documentation: config.documentation(),
    });
    let kept = INERT_CONFIGS.iter().map(|kept| {
        let set = kept.get(options);
        Described {
            name: kept.name,
            value: set.map_or(kept.default, |value| value).to_owned(),
            kind: kept.kind,
            source: if set.is_some() { OF_TOPIC } else { DEFAULT },
            read_only: false,
            documentation: kept.why,
        }
    });
    own.chain(kept).collect()
}

/// Where a topic's setting comes from.
fn source(config: TopicConfig, options: &TopicOptions, defaults: &TopicOptions) -> i8 {
    let value = config.get(options);
    if value == config.get(&TopicOptions::default()) {
        DEFAULT
    } else if value == config.get(defaults) {
        OF_BROKER
    } else {
        OF_TOPIC
    }
}

fn broker(call: &Call<'_>) -> Vec<Described> {
    let options = &call.shared.options;
    let described = |name, value: String, kind| Described {
        name,
        value,
        kind,
        source: OF_BROKER,
        read_only: true,
        documentation: "Read-only. Set when the broker starts.",
    };
    let topic = &options.topic;
    vec![
        described("broker.id", options.node_id.to_string(), Kind::Int),
        described("node.id", options.node_id.to_string(), Kind::Int),
        described(
            "log.dirs",
            options.log.dir.display().to_string(),
            Kind::List,
        ),
        described(
            "advertised.listeners",
            format!("{}://{}", protocol(call), call.shared.advertised),
            Kind::List,
        ),
        described(
            "auto.create.topics.enable",
            options.auto_create_topics.to_string(),
            Kind::Boolean,
        ),
        described("num.partitions", topic.partitions.to_string(), Kind::Int),
        described("default.replication.factor", "1".to_owned(), Kind::Int),
        described(
            "message.max.bytes",
            topic.max_message_bytes.to_string(),
            Kind::Int,
        ),
        described(
            "log.segment.bytes",
            topic.segment_bytes.to_string(),
            Kind::Int,
        ),
        described(
            "log.retention.ms",
            TopicConfig::RetentionMs.get(topic),
            Kind::Long,
        ),
        described(
            "log.cleanup.policy",
            TopicConfig::CleanupPolicy.get(topic),
            Kind::List,
        ),
        described(
            "socket.request.max.bytes",
            options.request_bytes_max.to_string(),
            Kind::Int,
        ),
        described(
            "max.connections",
            call.shared.slots.max.to_string(),
            Kind::Int,
        ),
        described(
            "connections.max.idle.ms",
            options.idle_time.as_millis().to_string(),
            Kind::Long,
        ),
    ]
}

impl Described {
    fn answer(self, synonyms: bool, documented: bool) -> DescribeConfigsResourceResult {
        let name = StrBytes::from_static_str(self.name);
        let value = Some(StrBytes::from_string(self.value));
        let synonym = synonyms.then(|| {
            DescribeConfigsSynonym::default()
                .with_name(name.clone())
                .with_value(value.clone())
                .with_source(self.source)
        });
        DescribeConfigsResourceResult::default()
            .with_name(name)
            .with_value(value)
            .with_read_only(self.read_only)
            .with_config_source(self.source)
            .with_config_type(self.kind as i8)
            .with_synonyms(synonym.into_iter().collect())
            .with_documentation(documented.then(|| StrBytes::from_static_str(self.documentation)))
    }
}

/// Returns Kafka's name for the listener's security protocol.
fn protocol(call: &Call<'_>) -> &'static str {
    let rules = call.shared.security.rules();
    match (rules.tls.is_some(), rules.users.is_empty()) {
        (true, true) => "SSL",
        (true, false) => "SASL_SSL",
        (false, true) => "PLAINTEXT",
        (false, false) => "SASL_PLAINTEXT",
    }
}
