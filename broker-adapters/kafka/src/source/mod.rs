//! Consumes as a member of a group, which shares the partitions among all its members.

mod assigned;
mod member;
mod reread;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{Source, SourceError, Stretch, TopicPartition, TopicPattern};
use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{Offset, TopicPartitionList};

use crate::options::Options;
use assigned::Assigned;
use member::{Member, Shared};
use reread::Rereader;

/// Timeout of a request to a broker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the first assignment may take before the consumer gets an outage.
const ASSIGNED_WITHIN: Duration = Duration::from_secs(15);

/// A Kafka cluster as a source of records.
pub(crate) struct KafkaSource {
    options: Options,
    group: String,
    shared: Arc<Shared>,
    /// `None` until the first call of [`Source::partitions`].
    member: Mutex<Option<Member>>,
    /// Rereads records that the member has passed.
    rereader: Rereader,
    reported: Mutex<Reported>,
    /// The change count at which [`Source::changed`] last returned.
    seen: AtomicU64,
}

/// What [`Source::partitions`] last returned.
#[derive(Default)]
struct Reported {
    assignment: u64,
    partitions: BTreeSet<TopicPartition>,
}

impl Reported {
    /// Takes the partitions of `now`, except those that were revoked and reassigned since the last
    /// call. The consumer must drop those once, because another member may have advanced them.
    /// Returns whether any were left out.
    fn update(&mut self, now: &Assigned) -> bool {
        let last = std::mem::replace(&mut self.assignment, now.count);
        let stays =
            |of: &TopicPartition, since: u64| since <= last || !self.partitions.contains(of);
        let own = now.partitions.iter();
        let own = own.filter(|(of, prefetch)| stays(of, prefetch.since));
        self.partitions = own.map(|(of, _)| of.clone()).collect();
        self.partitions.len() < now.partitions.len()
    }
}

impl KafkaSource {
    pub fn new(options: Options, group: &str) -> Self {
        Self {
            rereader: Rereader::new(&options),
            options,
            group: group.to_owned(),
            shared: Arc::default(),
            member: Mutex::default(),
            reported: Mutex::default(),
            seen: AtomicU64::new(0),
        }
    }

    /// Sends a request to the cluster, in a thread that may block.
    async fn ask<T: Send + 'static>(
        &self,
        question: impl FnOnce(&member::Client) -> Result<T, KafkaError> + Send + 'static,
    ) -> Result<T, SourceError> {
        let client = lock(&self.member).as_ref().map(Member::client);
        let Some(client) = client else {
            return Err(SourceError::Permanent(
                "no partitions have been requested yet".to_owned(),
            ));
        };
        let answer = tokio::task::spawn_blocking(move || question(&client)).await;
        let answer = answer.map_err(|error| SourceError::Outage(error.to_string()))?;
        let answer = answer.map_err(|error| SourceError::Outage(error.to_string()))?;
        self.shared.assigned().is_cut_off = false;
        Ok(answer)
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Source for KafkaSource {
    fn broker_kind(&self) -> &'static str {
        "kafka"
    }

    async fn partitions(
        &self,
        topics: &[TopicPattern],
    ) -> Result<Vec<TopicPartition>, SourceError> {
        let started = match &mut *lock(&self.member) {
            Some(member) => member.subscribe(topics),
            none => Member::start(&self.options, &self.group, topics, self.shared.clone())
                .map(|member| *none = Some(member)),
        };
        started.map_err(|error| SourceError::Outage(error.to_string()))?;
        let mut changes = self.shared.changes.subscribe();
        let assigned = changes.wait_for(|_| self.shared.assigned().count > 0);
        if tokio::time::timeout(ASSIGNED_WITHIN, assigned)
            .await
            .is_err()
        {
            let problem = self.shared.assigned().problem.clone();
            let problem = problem
                .unwrap_or_else(|| "the consumer group has not assigned partitions".to_owned());
            return Err(SourceError::Outage(problem));
        }
        let mut reported = lock(&self.reported);
        if reported.update(&self.shared.assigned()) {
            self.shared.notify();
        }
        Ok(reported.partitions.iter().cloned().collect())
    }

    async fn committed(&self, _group: &str, of: &TopicPartition) -> Result<i64, SourceError> {
        self.shared.assigned().begin(of);
        let of = of.clone();
        self.ask(move |client| {
            let mut list = TopicPartitionList::new();
            list.add_partition(&of.topic, of.partition);
            let committed = client.committed_offsets(list, REQUEST_TIMEOUT)?;
            match committed.elements().first().map(|element| element.offset()) {
                Some(Offset::Offset(offset)) => Ok(offset),
                _ => Ok(client
                    .fetch_watermarks(&of.topic, of.partition, REQUEST_TIMEOUT)?
                    .0),
            }
        })
        .await
    }

    async fn fetch(
        &self,
        from: &TopicPartition,
        offset: i64,
        max_bytes: usize,
    ) -> Result<Stretch, SourceError> {
        let prefetch = self.shared.assigned().take(from, offset, max_bytes)?;
        if let Some(stretch) = prefetch {
            return Ok(stretch);
        }
        let read = self.rereader.fetch(from, offset, max_bytes).await;
        if let Err(SourceError::OffsetOutOfRange { offset, end, .. }) = &read
            && offset > end
        {
            // The topic was re-created, and the member's position belongs to the old one.
            self.shared.assigned().begin(from);
        }
        read
    }

    async fn changed(&self) {
        let (mut changes, seen) = (
            self.shared.changes.subscribe(),
            self.seen.load(Ordering::Acquire),
        );
        // The sender lives as long as we do.
        if let Ok(now) = changes.wait_for(|&now| now > seen).await {
            self.seen.fetch_max(*now, Ordering::AcqRel);
        }
    }

    async fn backlog(&self, next: &[(TopicPartition, i64)]) -> Result<Option<u64>, SourceError> {
        let next = next.to_vec();
        self.ask(move |client| {
            let mut left = 0;
            for (of, next) in next {
                let (_, end) = client.fetch_watermarks(&of.topic, of.partition, REQUEST_TIMEOUT)?;
                left += u64::try_from(end - next).unwrap_or_default();
            }
            Ok(Some(left))
        })
        .await
    }

    async fn commit(
        &self,
        _group: &str,
        next: &[(TopicPartition, i64)],
    ) -> Result<(), SourceError> {
        let mut list = TopicPartitionList::new();
        for (of, offset) in next {
            // Only the current owner of a partition commits its offsets.
            if self.shared.assigned().partitions.contains_key(of) {
                let offset = Offset::Offset(*offset);
                let added = list.add_partition_offset(&of.topic, of.partition, offset);
                added.map_err(|error| SourceError::Permanent(error.to_string()))?;
            }
        }
        match list.count() {
            0 => Ok(()),
            _ => {
                self.ask(move |client| client.commit(&list, CommitMode::Sync))
                    .await
            }
        }
    }

    async fn missing_topics(&self, topics: &[TopicPattern]) -> Result<Vec<String>, SourceError> {
        let names = topics.iter().map(|topic| topic.as_str().to_owned());
        let names: Vec<_> = names.filter(|name| !name.contains('*')).collect();
        if names.is_empty() {
            return Ok(names);
        }
        self.ask(move |client| {
            let mut missing = Vec::new();
            for name in names {
                let described = client.fetch_metadata(Some(&name), REQUEST_TIMEOUT)?;
                let mut topics = described.topics().iter();
                if topics.all(|topic| topic.partitions().is_empty()) {
                    missing.push(name);
                }
            }
            Ok(missing)
        })
        .await
    }

    fn is_subscribed(&self) -> bool {
        let assigned = self.shared.assigned();
        assigned.count > 0 && !assigned.is_cut_off
    }

    async fn close(&self) {
        let member = lock(&self.member).take();
        // Leaving the group spares the other members the session timeout.
        let _ = tokio::task::spawn_blocking(move || member.map(Member::leave)).await;
        self.rereader.close().await;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
