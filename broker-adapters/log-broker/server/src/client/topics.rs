//! Topic administration.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Admin, ClientError};
use crate::codec::StrBytes;
use crate::codec::messages::create_partitions_request::CreatePartitionsTopic;
use crate::codec::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use crate::codec::messages::describe_configs_request::DescribeConfigsResource;
use crate::codec::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use crate::codec::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::codec::messages::metadata_request::MetadataRequestTopic;
use crate::codec::messages::metadata_response::MetadataResponseTopic;
use crate::codec::messages::{
    BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListOffsetsRequest, MetadataRequest,
    TopicName,
};

/// The config resource type of a topic.
const TOPIC: i8 = 2;
/// The config source of an entry that has its default value.
const DEFAULT_SOURCE: i8 = 5;
/// How long a change may take, in ms.
const CHANGE_MS: i32 = 30_000;

/// Requests the offset after the last record.
pub(super) const LATEST: i64 = -1;
/// Requests the log start offset.
pub(super) const EARLIEST: i64 = -2;

/// One topic in a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TopicSummary {
    /// Its name.
    pub name: String,
    /// How many partitions it has.
    pub partitions: usize,
}

/// The details of one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TopicDetail {
    /// Its name.
    pub name: String,
    /// Its partitions, in order.
    pub partitions: Vec<PartitionDetail>,
    /// How it is configured.
    pub configs: Vec<ConfigEntry>,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PartitionDetail {
    /// Its number.
    pub partition: i32,
    /// The log start offset.
    pub first: i64,
    /// The offset after the last record.
    pub end: i64,
}

/// One entry of a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConfigEntry {
    /// Its name.
    pub name: String,
    /// Its value, or `None` if the broker withholds it.
    pub value: Option<String>,
    /// Whether it has its default value.
    pub default: bool,
}

impl Admin {
    /// Every topic, by name.
    ///
    /// # Errors
    /// [`ClientError`] if the request fails.
    pub async fn topics(&mut self) -> Result<Vec<TopicSummary>, ClientError> {
        let mut topics: Vec<TopicSummary> = self
            .metadata(None)
            .await?
            .iter()
            .map(|topic| TopicSummary {
                name: name_of(topic),
                partitions: topic.partitions.len(),
            })
            .collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// One topic, with its offsets and its configuration.
    ///
    /// # Errors
    /// [`ClientError::NotFound`], or another [`ClientError`] if the request fails.
    pub async fn describe_topic(&mut self, name: &str) -> Result<TopicDetail, ClientError> {
        let partitions = self.partitions(name).await?;
        let first = self.offsets(name, &partitions, EARLIEST).await?;
        let end = self.offsets(name, &partitions, LATEST).await?;
        let at = |offsets: &BTreeMap<i32, i64>, p: &i32| offsets.get(p).copied().unwrap_or(-1);
        let partitions = partitions.iter().map(|p| PartitionDetail {
            partition: *p,
            first: at(&first, p),
            end: at(&end, p),
        });
        Ok(TopicDetail {
            name: name.to_owned(),
            partitions: partitions.collect(),
            configs: self.configs(name).await?,
        })
    }

    /// Creates a topic; `partitions` is `None` for the broker's default.
    ///
    /// # Errors
    /// When the topic exists, or a name or value is invalid.
    pub async fn create_topic(
        &mut self,
        name: &str,
        partitions: Option<i32>,
        configs: &[(String, String)],
    ) -> Result<(), ClientError> {
        let configs = configs.iter().map(|(key, value)| {
            CreatableTopicConfig::default()
                .with_name(text(key))
                .with_value(Some(text(value)))
        });
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(partitions.unwrap_or(-1))
            .with_replication_factor(-1)
            .with_configs(configs.collect());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(CHANGE_MS);
        let answer = self.connection.call(4, &request).await?;
        let what = format!("create topic {name:?}");
        let topic = self.single_result(&what, answer.topics)?;
        ClientError::check(&what, topic.error_code, topic.error_message.as_deref())
    }

    /// Deletes a topic with all its records.
    ///
    /// # Errors
    /// [`ClientError::NotFound`], or another [`ClientError`] if the request fails.
    pub async fn delete_topic(&mut self, name: &str) -> Result<(), ClientError> {
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![topic_name(name)])
            .with_timeout_ms(CHANGE_MS);
        let answer = self.connection.call(3, &request).await?;
        let what = format!("delete topic {name:?}");
        let topic = self.single_result(&what, answer.responses)?;
        ClientError::check(&what, topic.error_code, None)
    }

    /// Changes a topic's configuration: a value of `None` goes back to the default.
    ///
    /// # Errors
    /// [`ClientError::NotFound`], or another [`ClientError`] if a key or value is invalid or the
    /// request fails.
    pub async fn alter_topic(
        &mut self,
        name: &str,
        configs: &[(String, Option<String>)],
    ) -> Result<(), ClientError> {
        const SET: i8 = 0;
        const DELETE: i8 = 1;
        let entries = configs.iter().map(|(key, value)| {
            AlterableConfig::default()
                .with_name(text(key))
                .with_config_operation(if value.is_some() { SET } else { DELETE })
                .with_value(value.as_deref().map(text))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(name))
            .with_configs(entries.collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let answer = self.connection.call(0, &request).await?;
        let what = format!("configure topic {name:?}");
        let resource = self.single_result(&what, answer.responses)?;
        let message = resource.error_message.as_deref();
        ClientError::check(&what, resource.error_code, message)
    }

    /// Raises a topic's partition count. This changes which partition a key maps to.
    ///
    /// # Errors
    /// [`ClientError::NotFound`], or another [`ClientError`] if the topic already has that many
    /// partitions or the request fails.
    pub async fn grow_topic(&mut self, name: &str, partitions: i32) -> Result<(), ClientError> {
        self.grow(name, partitions, false).await
    }

    /// Validates a new partition count without applying it.
    ///
    /// # Errors
    /// As [`Admin::grow_topic`].
    pub async fn check_growth(&mut self, name: &str, partitions: i32) -> Result<(), ClientError> {
        self.grow(name, partitions, true).await
    }

    async fn grow(
        &mut self,
        name: &str,
        partitions: i32,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let topic = CreatePartitionsTopic::default()
            .with_name(topic_name(name))
            .with_count(partitions)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default()
            .with_validate_only(validate_only)
            .with_topics(vec![topic])
            .with_timeout_ms(CHANGE_MS);
        let answer = self.connection.call(1, &request).await?;
        let what = format!("give topic {name:?} {partitions} partitions");
        let topic = self.single_result(&what, answer.results)?;
        ClientError::check(&what, topic.error_code, topic.error_message.as_deref())
    }

    /// The numbers of a topic's partitions, in order.
    pub(super) async fn partitions(&mut self, name: &str) -> Result<Vec<i32>, ClientError> {
        let what = format!("find topic {name:?}");
        let topics = self.metadata(Some(name)).await?;
        let topic = topics
            .first()
            .ok_or_else(|| ClientError::NotFound { what: what.clone() })?;
        ClientError::check(&what, topic.error_code, None)?;
        let mut partitions: Vec<i32> = topic.partitions.iter().map(|p| p.partition_index).collect();
        partitions.sort_unstable();
        Ok(partitions)
    }

    async fn metadata(
        &mut self,
        topic: Option<&str>,
    ) -> Result<Vec<MetadataResponseTopic>, ClientError> {
        let named = |name| vec![MetadataRequestTopic::default().with_name(Some(topic_name(name)))];
        let request = MetadataRequest::default()
            .with_topics(topic.map(named))
            .with_allow_auto_topic_creation(false);
        Ok(self.connection.call(4, &request).await?.topics)
    }

    /// Returns each partition's offset at a timestamp, or its earliest or latest offset. Omits
    /// partitions with no record at or after the timestamp. A partition missing from the response
    /// is an error, because it would be mistaken for one of those.
    pub(super) async fn offsets(
        &mut self,
        topic: &str,
        partitions: &[i32],
        timestamp: i64,
    ) -> Result<BTreeMap<i32, i64>, ClientError> {
        let wanted = partitions.iter().map(|partition| {
            ListOffsetsPartition::default()
                .with_partition_index(*partition)
                .with_timestamp(timestamp)
        });
        let wanted = ListOffsetsTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(wanted.collect());
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![wanted]);
        let answer = self.connection.call(1, &request).await?;
        let what = format!("find offsets of topic {topic:?}");
        let mut found = BTreeMap::new();
        for partition in answer.topics.iter().flat_map(|t| &t.partitions) {
            ClientError::check(&what, partition.error_code, None)?;
            found.insert(partition.partition_index, partition.offset);
        }
        if let Some(silent) = partitions.iter().find(|p| !found.contains_key(p)) {
            let reason = format!("{what}: the response omits partition {silent}");
            return Err(self.connection.protocol_error(reason));
        }
        found.retain(|_, offset| *offset >= 0);
        Ok(found)
    }

    async fn configs(&mut self, topic: &str) -> Result<Vec<ConfigEntry>, ClientError> {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(topic))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let answer = self.connection.call(1, &request).await?;
        let what = format!("find the configuration of topic {topic:?}");
        let mut entries = Vec::new();
        for resource in answer.results {
            let message = resource.error_message.as_deref();
            ClientError::check(&what, resource.error_code, message)?;
            entries.extend(resource.configs.into_iter().map(|entry| ConfigEntry {
                name: entry.name.to_string(),
                value: entry.value.map(|v| v.to_string()),
                default: entry.config_source == DEFAULT_SOURCE,
            }));
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }
}

fn name_of(topic: &MetadataResponseTopic) -> String {
    topic
        .name
        .as_ref()
        .map(|name| name.to_string())
        .unwrap_or_default()
}

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub(super) fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}
