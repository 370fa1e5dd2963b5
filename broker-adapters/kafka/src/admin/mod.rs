//! The two admin requests of this adapter. All calls block.
//!
//! rdkafka's `AdminClient` never runs the token refresh callback, so it cannot log in with
//! OAUTHBEARER. With tokens, the requests go through `wire` instead.

mod wire;

use std::time::Duration;

use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, ResourceSpecifier, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::runtime::Handle;

use crate::options::Options;
use wire::Connection;

/// Creates `topic`. The inner error is the server's rejection.
pub(crate) fn create_topic(
    options: &Options,
    topic: &NewTopic<'_>,
    timeout: Duration,
) -> Result<Result<(), Code>, String> {
    if options.tokens.are_used() {
        let created = Connection::to_controller(options, timeout)
            .and_then(|mut connection| connection.create_topic(topic, timeout));
        return created.map_err(|error| error.to_string());
    }
    let admin = client(options)?;
    let timeout = AdminOptions::new().operation_timeout(Some(timeout));
    let created = Handle::current().block_on(admin.create_topics([topic], &timeout));
    match created.map_err(|error| error.to_string())?.pop() {
        None | Some(Ok(_)) => Ok(Ok(())),
        Some(Err((_, code))) => Ok(Err(code)),
    }
}

/// Creates a topic with one partition and the broker's defaults. Returns `None` if it exists.
pub(crate) fn create_test_topic(options: &Options, name: &str) -> Result<Option<String>, String> {
    let topic = NewTopic::new(name, 1, TopicReplication::Fixed(-1));
    match create_topic(options, &topic, Duration::from_secs(10))? {
        Ok(()) => Ok(Some(format!("Kafka topic {name:?}"))),
        Err(Code::TopicAlreadyExists) => Ok(None),
        Err(code) => Err(format!("Kafka topic {name:?}: {code}")),
    }
}

/// Returns whether `topic` is compacted, or `None` if its configuration cannot be read.
pub(crate) fn is_compacted(options: &Options, topic: &str, timeout: Duration) -> Option<bool> {
    const POLICY: &str = "cleanup.policy";
    let policy = if options.tokens.are_used() {
        let mut connection = Connection::to_any(options, timeout).ok()?;
        connection.topic_config(topic, POLICY).ok()??
    } else {
        let admin = client(options).ok()?;
        let topic = [ResourceSpecifier::Topic(topic)];
        let timeout = AdminOptions::new().request_timeout(Some(timeout));
        let configs = Handle::current().block_on(admin.describe_configs(&topic, &timeout));
        configs.ok()?.pop()?.ok()?.get(POLICY)?.value.clone()?
    };
    Some(policy.contains("compact"))
}

fn client(options: &Options) -> Result<AdminClient<DefaultClientContext>, String> {
    options.client().create().map_err(|error| error.to_string())
}
