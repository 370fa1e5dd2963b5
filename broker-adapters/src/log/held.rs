//! The bundled log as a reconciliation reads it: from a time on, and with what it has pruned.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use outbox_broker::client::{Admin, Client, ClientOptions};
use outbox_broker_kit::{Holdings, Retention, partition, seek_time, with_clock_skew};
use outbox_core::{Absence, Pending, Source, SourceError, Stretch, TopicPartition, TopicPattern};
use outbox_log_broker::{Cleanup, Log, TopicOptions};

use super::{LogSource, ReadOnlySource};

/// The bytes of one read of the records before a seek's result.
const PROBE_BYTES: usize = 64 * 1024;

/// A source that only reads.
pub(super) struct HeldLog {
    source: Box<dyn Source>,
    place: Location,
    since: OnceLock<DateTime<Utc>>,
    topics: Mutex<HashMap<Arc<str>, Holdings>>,
}

enum Location {
    Local(Arc<Log>),
    Remote(Box<(ClientOptions, Client)>),
}

impl HeldLog {
    pub fn local(log: Arc<Log>) -> Self {
        Self::new(Box::new(LogSource::new(log.clone())), Location::Local(log))
    }

    pub fn remote(options: &ClientOptions) -> Self {
        let place = Location::Remote(Box::new((options.clone(), Client::new(options.clone()))));
        Self::new(Box::new(ReadOnlySource::new(options.clone())), place)
    }

    fn new(source: Box<dyn Source>, place: Location) -> Self {
        Self {
            source,
            place,
            since: OnceLock::new(),
            topics: Mutex::default(),
        }
    }

    fn topics(&self) -> MutexGuard<'_, HashMap<Arc<str>, Holdings>> {
        self.topics.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn begin(&self, of: &TopicPartition, first: i64, found: Option<i64>) -> i64 {
        let mut topics = self.topics();
        let topic = topics.get_mut(&of.topic);
        topic.map_or(first, |topic| topic.begin(of.partition, first, found))
    }

    /// Returns the offset from which to read the window, unless the seek fails or is refuted.
    async fn seek(&self, of: &TopicPartition, first: i64, since: DateTime<Utc>) -> Option<i64> {
        let found = self.place.offset_at(of, seek_time(since)).await?;
        let start = self.begin(of, first, Some(found));
        let mut next = start;
        while start > first && next < found {
            let stretch = self.source.fetch(of, next, PROBE_BYTES).await.ok()?;
            let topics = self.topics();
            let (topic, mut records) = (topics.get(&of.topic)?, stretch.records.iter());
            if stretch.next == next || records.any(|record| topic.refutes_seek(record, since)) {
                return None;
            }
            next = stretch.next;
        }
        Some(start)
    }
}

impl Location {
    /// Returns `None` if the user may not read the topic's settings.
    async fn retention(&self, topic: &str) -> Option<Retention> {
        match self {
            Self::Local(log) => log.topic(topic).as_ref().map(retention),
            Self::Remote(remote) => {
                let mut admin = Admin::connect(&remote.0).await.ok()?;
                let settings = admin.describe_topic(topic).await.ok()?.configs;
                let named = |name: &str| settings.iter().find(|setting| setting.name == name);
                Retention::of_settings(|name| named(name)?.value.as_deref())
            }
        }
    }

    /// Returns the first offset from `time` on, or else the partition's end.
    async fn offset_at(&self, of: &TopicPartition, time: DateTime<Utc>) -> Option<i64> {
        let (topic, partition) = (of.topic.clone(), u32::try_from(of.partition).ok()?);
        let time = time.timestamp_millis();
        match self {
            Self::Local(log) => {
                let log = log.clone();
                let seek = move || {
                    let (_, end) = log.offsets(&topic, partition).ok()?;
                    let found = log.offset_at_time(&topic, partition, time).ok()?;
                    Some(found.map_or(end, |found| found.offset))
                };
                tokio::task::spawn_blocking(seek).await.ok()?
            }
            Self::Remote(remote) => {
                let end = remote.1.offsets(&topic, partition).await.ok()??.end;
                let found = remote.1.offset_at_time(&topic, partition, time).await;
                Some(found.ok()?.unwrap_or(end))
            }
        }
    }
}

fn retention(options: &TopicOptions) -> Retention {
    let span = |ms: u64| TimeDelta::try_milliseconds(ms.try_into().ok()?);
    let deletes = options.cleanup != Cleanup::Compact;
    let mut retention = Retention::default();
    retention.age = options.retention_ms.filter(|_| deletes).and_then(span);
    retention.limits_size = deletes && options.retention_bytes.is_some();
    retention.compacts = options.cleanup != Cleanup::Delete;
    retention.tombstone_age = span(options.tombstone_retention_ms).unwrap_or(TimeDelta::MAX);
    retention
}

#[async_trait]
impl Source for HeldLog {
    fn skip_before(&self, since: DateTime<Utc>) {
        self.since.get_or_init(|| since);
    }

    async fn partitions(
        &self,
        topics: &[TopicPattern],
    ) -> Result<Vec<TopicPartition>, SourceError> {
        let partitions = self.source.partitions(topics).await?;
        for of in partitions.iter().filter(|of| of.partition == 0) {
            let topic = Holdings::new(self.place.retention(&of.topic).await);
            self.topics().insert(of.topic.clone(), topic);
        }
        Ok(partitions)
    }

    async fn committed(&self, group: &str, of: &TopicPartition) -> Result<i64, SourceError> {
        let first = self.source.committed(group, of).await?;
        let start = match self.since.get() {
            Some(since) => self.seek(of, first, *since).await,
            None => None,
        };
        Ok(start.unwrap_or_else(|| self.begin(of, first, None)))
    }

    async fn fetch(
        &self,
        from: &TopicPartition,
        offset: i64,
        max_bytes: usize,
    ) -> Result<Stretch, SourceError> {
        let fetched = self.source.fetch(from, offset, max_bytes).await;
        if let Some(topic) = self.topics().get_mut(&from.topic) {
            match &fetched {
                Ok(stretch) => {
                    let records = stretch.records.iter();
                    records.for_each(|record| topic.take(record, record.timestamp));
                }
                // Retention removed the records meanwhile.
                Err(SourceError::OffsetOutOfRange { first, .. }) => {
                    topic.begin(from.partition, *first, None);
                }
                Err(_) => {}
            }
        }
        fetched
    }

    async fn changed(&self) {
        self.source.changed().await;
    }

    async fn commit(&self, group: &str, next: &[(TopicPartition, i64)]) -> Result<(), SourceError> {
        self.source.commit(group, next).await
    }

    fn whole_since(&self, topic: &str) -> Option<DateTime<Utc>> {
        let since = self.topics().get(topic).and_then(Holdings::whole_since);
        Some(since.map_or(DateTime::<Utc>::MIN_UTC, with_clock_skew))
    }

    fn explain(&self, message: &Pending) -> Absence {
        let partition_of = |key: &[u8], count| partition::of_key(key, count as u32) as usize;
        match (self.topics().get_mut(&message.topic), message.record_key()) {
            (Some(topic), Ok(key)) => topic.explain(message, key.as_deref(), partition_of),
            _ => Absence::Undecided,
        }
    }
}
