//! Consumes from the bundled log.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use outbox_core::{Source, SourceError, Stretch, TopicPartition, TopicPattern};
use outbox_log_broker::{AppendError, FetchError, Isolation, Log, OffsetCommit};
use uuid::Uuid;

use super::records::decode;

/// The bundled log as a source of records, for one consumer. Offsets of its group are kept in the
/// log.
#[derive(Debug)]
pub struct LogSource {
    log: Arc<Log>,
    /// The topics that the consumer's offsets are of: one that is recreated has the same name, and
    /// another id.
    topics: Mutex<BTreeMap<TopicPartition, Uuid>>,
    /// The version of the log that [`Source::changed`] last reported.
    seen: AtomicU64,
}

impl LogSource {
    /// A source on an open log.
    pub fn new(log: Arc<Log>) -> Self {
        Self {
            log,
            topics: Mutex::default(),
            seen: AtomicU64::new(0),
        }
    }

    fn topics(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, Uuid>> {
        self.topics.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl Source for LogSource {
    async fn partitions(
        &self,
        topics: &[TopicPattern],
    ) -> Result<Vec<TopicPartition>, SourceError> {
        let mut partitions = Vec::new();
        for (topic, options) in self.log.topics() {
            if topics.iter().any(|p| p.matches(&topic)) {
                partitions.extend(
                    (0..options.partitions as i32).map(|partition| TopicPartition {
                        topic: topic.clone(),
                        partition,
                    }),
                );
            }
        }
        // Both are in the order of their names.
        self.topics()
            .retain(|of, _| partitions.binary_search(of).is_ok());
        Ok(partitions)
    }

    async fn committed(&self, group: &str, of: &TopicPartition) -> Result<i64, SourceError> {
        let partition = number(of)?;
        // Read the id before the offsets. They then belong to this topic, or to a newer one, which
        // is detected.
        let id = self.log.topic_id(&of.topic);
        let (first, _) = self
            .log
            .offsets(&of.topic, partition)
            .map_err(|e| failure(&e))?;
        let committed = self.log.committed(group, &of.topic, partition);
        self.topics().extend(id.map(|id| (of.clone(), id)));
        Ok(committed.map_or(first, |c| c.next_offset))
    }

    async fn fetch(
        &self,
        from: &TopicPartition,
        offset: i64,
        max_bytes: usize,
    ) -> Result<Stretch, SourceError> {
        let now = || self.log.topic_id(&from.topic);
        let id = self.topics().get(from).copied().or_else(now);
        let (log, at) = (self.log.clone(), from.clone());
        // The range may have to come from the disk.
        let read = tokio::task::spawn_blocking(move || read(&log, &at, offset, max_bytes));
        let read = read.await.map_err(|e| SourceError::Outage(e.to_string()))?;
        // Ids are never reused, so an unchanged id means that the topic was not recreated.
        if id.is_some() && id != now() {
            return Err(SourceError::Anew);
        }
        read
    }

    async fn changed(&self) {
        let mut version = self.log.version();
        let seen = self.seen.load(Ordering::Acquire);
        // The sender lives as long as the log, which we hold.
        if let Ok(now) = version.wait_for(|&now| now > seen).await {
            self.seen.fetch_max(*now, Ordering::AcqRel);
        }
    }

    async fn backlog(&self, next: &[(TopicPartition, i64)]) -> Result<Option<u64>, SourceError> {
        let mut left = 0;
        for (of, next) in next {
            let held = self.log.offsets(&of.topic, number(of)?);
            let (_, end) = held.map_err(|e| failure(&e))?;
            left += u64::try_from(end - next).unwrap_or_default();
        }
        Ok(Some(left))
    }

    async fn commit(&self, group: &str, next: &[(TopicPartition, i64)]) -> Result<(), SourceError> {
        let mut offsets = Vec::with_capacity(next.len());
        for (of, offset) in next {
            let topic_id = self.topics().get(of).copied();
            // Deleting a topic also deletes its committed offsets.
            if topic_id.is_none() || topic_id == self.log.topic_id(&of.topic) {
                offsets.push(OffsetCommit {
                    topic_id,
                    ..OffsetCommit::new(of.topic.clone(), number(of)?, *offset)
                });
            }
        }
        if offsets.is_empty() {
            return Ok(());
        }
        let committed = self.log.commit(group, &offsets).await;
        committed.map_err(|e| match e {
            AppendError::Invalid(_) | AppendError::Unknown { .. } => {
                SourceError::Permanent(e.to_string())
            }
            _ => SourceError::Outage(e.to_string()),
        })
    }
}

/// Committed records from `offset` on. Transaction markers and aborted records are skipped.
fn read(
    log: &Log,
    from: &TopicPartition,
    offset: i64,
    max_bytes: usize,
) -> Result<Stretch, SourceError> {
    let partition = number(from)?;
    let mut at = offset;
    loop {
        let isolation = Isolation::Committed;
        let fetched = log.fetch_isolated(&from.topic, partition, at, max_bytes, isolation);
        let fetched = fetched.map_err(|e| failure(&e))?;
        let aborted = fetched.aborted.iter();
        let aborted: Vec<_> = aborted.map(|a| (a.producer_id, a.first_offset)).collect();
        let mut stretch = decode(from, at, max_bytes, &fetched.batches, &aborted)?;
        stretch.ended = stretch.next >= fetched.last_stable_offset;
        if !stretch.records.is_empty() || stretch.next == at {
            return Ok(stretch);
        }
        at = stretch.next;
    }
}

fn number(of: &TopicPartition) -> Result<u32, SourceError> {
    u32::try_from(of.partition)
        .map_err(|_| SourceError::Permanent(format!("partition {} is negative", of.partition)))
}

fn failure(error: &FetchError) -> SourceError {
    match *error {
        FetchError::OffsetOutOfRange {
            offset, first, end, ..
        } => SourceError::OffsetOutOfRange { offset, first, end },
        FetchError::Disk(_) => SourceError::Outage(error.to_string()),
        _ => SourceError::Permanent(error.to_string()),
    }
}
