//! Looking up and creating topics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use super::Client;
use crate::client::ClientError;
use crate::codec::messages::create_topics_request::CreatableTopic;
use crate::codec::messages::metadata_request::MetadataRequestTopic;
use crate::codec::messages::metadata_response::MetadataResponseTopic;
use crate::codec::messages::{CreateTopicsRequest, MetadataRequest, TopicName};
use crate::codec::{ErrorCode, MADE_FOR, StrBytes};

const METADATA_VERSION: i16 = 9;
/// The first version with topic ids. Detecting the bundled broker does not require it.
const IDS_VERSION: i16 = 10;
const CREATE_VERSION: i16 = 5;
/// Requests the broker's default replication factor.
const REPLICAS_DEFAULT: i16 = -1;

/// Number of partitions of each topic.
pub type TopicPartitions = BTreeMap<Arc<str>, u32>;

impl Client {
    /// Every topic.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn topics(&self) -> Result<TopicPartitions, ClientError> {
        let topics = self.metadata(METADATA_VERSION, None).await?;
        let topics = topics.iter();
        Ok(topics
            .map(|topic| (name_of(topic).into(), topic.partitions.len() as u32))
            .collect())
    }

    /// The number of partitions of a topic, if there is one of that name. None is created.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn topic(&self, name: &str) -> Result<Option<u32>, ClientError> {
        let topics = self.metadata(METADATA_VERSION, Some(name)).await?;
        Ok(topics.first().map(|topic| topic.partitions.len() as u32))
    }

    /// Returns a topic's id, if the topic exists. A recreated topic has a new id.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn topic_id(&self, name: &str) -> Result<Option<Uuid>, ClientError> {
        let topics = self.metadata(IDS_VERSION, Some(name)).await?;
        Ok(topics.first().map(|topic| topic.topic_id))
    }

    /// Returns the metadata of all topics, or of the named one if it exists.
    async fn metadata(
        &self,
        version: i16,
        name: Option<&str>,
    ) -> Result<Vec<MetadataResponseTopic>, ClientError> {
        let wanted = name
            .map(|name| vec![MetadataRequestTopic::default().with_name(Some(topic_name(name)))]);
        let request = MetadataRequest::default()
            .with_topics(wanted)
            .with_allow_auto_topic_creation(false);
        let answer = self.call(version, &request, Duration::ZERO).await?;
        let mut topics = answer.topics;
        topics.retain(|topic| topic.error_code != ErrorCode::UnknownTopicOrPartition.code());
        for topic in &topics {
            let what = format!("look up topic {:?}", name_of(topic));
            ClientError::check(&what, topic.error_code, None)?;
        }
        Ok(topics)
    }

    /// Creates a topic on behalf of `destination`, unless it exists. Returns its number of
    /// partitions.
    ///
    /// # Errors
    /// [`ClientError`]; with code 17 (invalid name) and the like when it can never be created.
    pub async fn create_topic(
        &self,
        name: &str,
        partitions: u32,
        destination: &str,
    ) -> Result<u32, ClientError> {
        if let Some(existing) = self.topic(name).await? {
            return Ok(existing);
        }
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(i32::try_from(partitions).unwrap_or(i32::MAX))
            .with_replication_factor(REPLICAS_DEFAULT);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(self.timeout_ms())
            .with_unknown_tagged_field(MADE_FOR, Bytes::copy_from_slice(destination.as_bytes()));
        let answer = self.call(CREATE_VERSION, &request, Duration::ZERO).await?;
        let what = format!("create topic {name:?}");
        let reported = answer.topics.first();
        let reported = reported
            .ok_or_else(|| self.protocol_error(&format!("{what}: the response is empty")))?;
        if reported.error_code == ErrorCode::TopicAlreadyExists.code() {
            // Another client created it first.
            return Ok(self.topic(name).await?.unwrap_or(partitions));
        }
        ClientError::check(
            &what,
            reported.error_code,
            reported.error_message.as_deref(),
        )?;
        Ok(partitions)
    }

    pub(super) fn timeout_ms(&self) -> i32 {
        i32::try_from(self.options.timeout.as_millis()).unwrap_or(i32::MAX)
    }
}

fn name_of(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_ref().map_or("", |name| name.0.as_str())
}

pub(super) fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}
