//! Reads a served log without joining a group.

use async_trait::async_trait;
use outbox_broker::client::{Client, ClientOptions};
use outbox_core::{Source, SourceError, Stretch, TopicPartition, TopicPattern};

use super::source::{RemoteLogSource, outage};

/// Reads every partition from its first record on. It is in no group, and leaves nothing behind at
/// the broker.
pub struct ReadOnlySource {
    client: Client,
    source: RemoteLogSource,
}

impl ReadOnlySource {
    /// Connects when it is first used.
    pub fn new(options: ClientOptions) -> Self {
        Self {
            client: Client::new(options.clone()),
            source: RemoteLogSource::new(options, ""),
        }
    }
}

#[async_trait]
impl Source for ReadOnlySource {
    async fn partitions(
        &self,
        topics: &[TopicPattern],
    ) -> Result<Vec<TopicPartition>, SourceError> {
        let held = self.client.topics().await.map_err(|e| outage(&e))?;
        let wanted = held
            .into_iter()
            .filter(|(name, _)| topics.iter().any(|pattern| pattern.matches(name)));
        let partitions = wanted.flat_map(|(topic, count)| {
            (0..count as i32).map(move |partition| TopicPartition {
                topic: topic.clone(),
                partition,
            })
        });
        Ok(partitions.collect())
    }

    async fn committed(&self, _group: &str, of: &TopicPartition) -> Result<i64, SourceError> {
        self.source.begin(of, None).await
    }

    async fn fetch(
        &self,
        from: &TopicPartition,
        offset: i64,
        max_bytes: usize,
    ) -> Result<Stretch, SourceError> {
        self.source.fetch(from, offset, max_bytes).await
    }

    async fn changed(&self) {
        self.source.changed().await;
    }

    async fn commit(
        &self,
        _group: &str,
        _next: &[(TopicPartition, i64)],
    ) -> Result<(), SourceError> {
        Err(SourceError::Permanent(
            "a read-only source cannot commit offsets".to_owned(),
        ))
    }
}
