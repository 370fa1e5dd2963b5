//! The admin requests of this adapter.

use outbox_broker_kit::Retention;
use proto_kafka::ResponseError;
use proto_kafka::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use proto_kafka::messages::describe_configs_request::DescribeConfigsResource;
use proto_kafka::messages::{CreateTopicsRequest, DescribeConfigsRequest};

use crate::client::{Cluster, Error, result, text, topic_name};

/// The broker's default replication factor.
pub(crate) const DEFAULT_REPLICAS: i16 = -1;
const CREATE_TIMEOUT_MS: i32 = 10_000;
const TOPIC_RESOURCE: i8 = 2;

/// Creates a topic with one partition. The inner error is the broker's rejection.
pub(crate) async fn create_topic(
    cluster: &mut Cluster,
    name: &str,
    replicas: i16,
    settings: &[(&str, &str)],
) -> Result<Result<(), ResponseError>, Error> {
    let setting = |(name, value): &(&str, &str)| {
        let setting = CreatableTopicConfig::default().with_name(text(name));
        setting.with_value(Some(text(value)))
    };
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(1)
        .with_replication_factor(replicas)
        .with_configs(settings.iter().map(setting).collect());
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(CREATE_TIMEOUT_MS);
    let response = cluster.controller().await?.call(2..=7, |_| request).await?;
    let code = response.topics.first().map(|topic| topic.error_code);
    Ok(code.map_or(Err(ResponseError::UnknownServerError), result))
}

/// Creates a topic with the broker's defaults. Returns `None` if it exists.
pub(crate) async fn create_test_topic(
    cluster: &mut Cluster,
    name: &str,
) -> Result<Option<String>, String> {
    let created = create_topic(cluster, name, DEFAULT_REPLICAS, &[]).await;
    match created.map_err(|error| error.to_string())? {
        Ok(()) => Ok(Some(format!("Kafka topic {name:?}"))),
        Err(ResponseError::TopicAlreadyExists) => Ok(None),
        Err(error) => Err(format!("Kafka topic {name:?}: {error}")),
    }
}

/// Returns what `topic` may remove, or `None` if its configuration cannot be read.
pub(crate) async fn retention(cluster: &mut Cluster, topic: &str) -> Option<Retention> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(text(topic))
        .with_configuration_keys(Some(Retention::SETTINGS.map(text).into()));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let response = cluster.ask(1..=4, &request).await.ok()?;
    let settings = &response.results.first()?.configs;
    let named = |name: &str| settings.iter().find(|setting| &*setting.name == name);
    Retention::of_settings(|name| named(name)?.value.as_deref())
}
