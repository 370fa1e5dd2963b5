//! A group member, in a thread of its own. Only that thread polls and seeks, so a record from
//! before a seek is never mistaken for one after it.

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

use outbox_core::{TopicPartition, TopicPattern};
use rdkafka::client::{ClientContext, OAuthToken};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaErrorCode as Code;
use rdkafka::{Offset, TopicPartitionList};
use tokio::sync::watch;

use super::assigned::{Assigned, Reading};
use super::lock;
use crate::client::tls::with_files_read;
use crate::format::Format;
use crate::oauth::Tokens;
use crate::options::Options;
use crate::reader::code;

/// How long the thread waits for records before it checks for other work.
const POLL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type Client = BaseConsumer<Callbacks>;

/// What the thread and the source share.
pub(super) struct Shared {
    assigned: Mutex<Assigned>,
    /// Counts the new records, seeks and assignments.
    pub changes: watch::Sender<u64>,
}

impl Default for Shared {
    fn default() -> Self {
        Self {
            assigned: Mutex::default(),
            changes: watch::Sender::new(0),
        }
    }
}

impl Shared {
    pub fn assigned(&self) -> MutexGuard<'_, Assigned> {
        lock(&self.assigned)
    }

    pub fn notify(&self) {
        self.changes.send_modify(|changes| *changes += 1);
    }
}

/// The handle of the thread, which leaves the group when this is dropped.
pub(super) struct Member {
    client: Option<Arc<Client>>,
    topics: Vec<TopicPattern>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Member {
    pub fn start(
        options: &Options,
        group: &str,
        topics: &[TopicPattern],
        shared: Arc<Shared>,
    ) -> Result<Self, KafkaError> {
        let config = with_files_read(&options.consumer(group));
        let client = config
            .map_err(KafkaError::ClientCreation)?
            .create_with_context(Callbacks(shared.clone(), options.tokens.clone()));
        let client: Arc<Client> = Arc::new(client?);
        let stop = Arc::new(AtomicBool::new(false));
        let (polled, stopped, format) = (client.clone(), stop.clone(), options.format);
        let thread = std::thread::Builder::new().name("kafka-consumer".to_owned());
        let thread = thread.spawn(move || {
            while !stopped.load(Ordering::Acquire) {
                serve(&polled, &shared);
                poll(&polled, &shared, format);
            }
        });
        let thread = thread.map_err(|error| KafkaError::ClientCreation(error.to_string()))?;
        let mut member = Self {
            client: Some(client),
            topics: Vec::new(),
            stop,
            thread: Some(thread),
        };
        member.subscribe(topics)?;
        Ok(member)
    }

    /// Reads other topics from now on.
    pub fn subscribe(&mut self, topics: &[TopicPattern]) -> Result<(), KafkaError> {
        if self.topics == topics {
            return Ok(());
        }
        let regex = |topic: &TopicPattern| {
            let text = topic.as_str().replace('.', "\\.").replace('*', ".*");
            format!("^{text}$")
        };
        let patterns: Vec<String> = topics.iter().map(regex).collect();
        let patterns: Vec<&str> = patterns.iter().map(String::as_str).collect();
        self.client().subscribe(&patterns)?;
        self.topics = topics.to_vec();
        Ok(())
    }

    /// Leaves the group, and waits until that is done. It blocks.
    pub fn leave(mut self) {
        let thread = self.thread.take();
        drop(self);
        // One that panicked has left the group as well.
        let _ = thread.map(JoinHandle::join);
    }

    pub fn client(&self) -> Arc<Client> {
        let client = self.client.clone();
        client.unwrap_or_else(|| unreachable!("it is taken away by drop only"))
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // The thread must drop the client last, because leaving the group blocks briefly.
        self.client.take();
        self.stop.store(true, Ordering::Release);
    }
}

/// Seeks and resumes the partitions that the consumer has requested.
fn serve(client: &Client, shared: &Shared) {
    let mut assigned = shared.assigned();
    if !std::mem::take(&mut assigned.has_requests) {
        return;
    }
    let (mut seeks, mut resumed) = (Vec::new(), TopicPartitionList::new());
    for (of, prefetch) in &mut assigned.partitions {
        if let Reading::Wanted(offset) = prefetch.reading {
            seeks.push((of.clone(), offset));
        }
        if prefetch.is_paused && !prefetch.is_full() {
            prefetch.is_paused = false;
            resumed.add_partition(&of.topic, of.partition);
        }
    }
    drop(assigned);
    if resumed.count() > 0 && client.resume(&resumed).is_err() {
        tracing::debug!("cannot resume partitions that are no longer assigned");
    }
    for (of, offset) in seeks {
        let reading = seek(client, &of, offset);
        let mut assigned = shared.assigned();
        let prefetch = assigned.partitions.get_mut(&of);
        match (prefetch, reading) {
            // The consumer may have requested another offset meanwhile.
            (Some(prefetch), Ok(reading)) if prefetch.reading == Reading::Wanted(offset) => {
                prefetch.reading = reading;
                drop(assigned);
                shared.notify();
            }
            (Some(_), Err(error)) => {
                tracing::debug!(
                    %error, topic = &*of.topic, of.partition, offset,
                    "cannot seek yet"
                );
                assigned.has_requests = true;
            }
            _ => {}
        }
    }
}

fn seek(client: &Client, of: &TopicPartition, offset: i64) -> Result<Reading, KafkaError> {
    let (topic, partition) = (&*of.topic, of.partition);
    let (first, end) = client.fetch_watermarks(topic, partition, REQUEST_TIMEOUT)?;
    if !(first..=end).contains(&offset) {
        return Ok(Reading::Lost { offset, first, end });
    }
    client.seek(topic, partition, Offset::Offset(offset), REQUEST_TIMEOUT)?;
    Ok(Reading::From(offset))
}

fn poll(client: &Client, shared: &Shared, format: Format) {
    match client.poll(POLL) {
        None => {}
        Some(Ok(message)) => {
            let record = format.decode(&message);
            let mut assigned = shared.assigned();
            assigned.is_cut_off = false;
            let Some(prefetch) = assigned.partitions.get_mut(&record.partition) else {
                return;
            };
            let of = record.partition.clone();
            let is_new = prefetch.push(record);
            if prefetch.is_full() && !prefetch.is_paused {
                let mut paused = TopicPartitionList::new();
                paused.add_partition(&of.topic, of.partition);
                prefetch.is_paused = client.pause(&paused).is_ok();
            }
            drop(assigned);
            if is_new {
                shared.notify();
            }
        }
        Some(Err(error)) if code(&error) == Code::AutoOffsetReset => {
            if let Err(error) = reassign(client, shared) {
                shared.assigned().problem = Some(error.to_string());
            }
        }
        Some(Err(error)) => {
            if code(&error) == Code::InconsistentGroupProtocol {
                tracing::warn!(
                    %error,
                    "cannot join the group: its members use another assignment strategy; waiting \
                     for them to leave"
                );
            }
            shared.assigned().problem = Some(error.to_string());
        }
    }
}

/// Reassigns all partitions, because one has stalled at an offset that is out of range. Each then
/// seeks again, which checks its offset.
fn reassign(client: &Client, shared: &Shared) -> Result<(), KafkaError> {
    let list = client.assignment()?;
    from_the_beginning(&list);
    client.assign(&list)?;
    let mut assigned = shared.assigned();
    for prefetch in assigned.partitions.values_mut() {
        prefetch.is_paused = false;
        if let Reading::From(offset) = prefetch.reading {
            prefetch.want(offset);
        }
    }
    assigned.has_requests = true;
    Ok(())
}

/// librdkafka can seek only in a partition that it is fetching, so each one needs some start
/// offset.
fn from_the_beginning(list: &TopicPartitionList) {
    for mut element in list.elements() {
        // This fails only for an invalid offset.
        let _ = element.set_offset(Offset::Beginning);
    }
}

/// Receives rebalances and errors from librdkafka, in the polling thread.
pub(super) struct Callbacks(Arc<Shared>, Tokens);

impl ClientContext for Callbacks {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn generate_oauth_token(&self, config: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        self.1.generate_oauth_token(config)
    }

    fn log(&self, _: RDKafkaLogLevel, facility: &str, text: &str) {
        tracing::debug!(facility, "{text}");
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.1.discard_if_rejected(&error);
        let mut assigned = self.0.assigned();
        assigned.is_cut_off |= code(&error) == Code::AllBrokersDown;
        assigned.problem = Some(reason.to_owned());
    }
}

impl ConsumerContext for Callbacks {
    fn pre_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if let Rebalance::Assign(list) = rebalance {
            from_the_beginning(list);
        }
    }

    fn post_rebalance(&self, client: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        match rebalance {
            Rebalance::Assign(list) => {
                let own = list.elements();
                let own = own.iter().map(|element| TopicPartition {
                    topic: element.topic().into(),
                    partition: element.partition(),
                });
                self.0.assigned().assign(own.collect());
                self.0.notify();
            }
            // Other members may own lost partitions until the next assignment. After a normal
            // revocation, this member continues.
            Rebalance::Revoke(_) if client.assignment_lost() => {
                self.0.assigned().partitions.clear();
            }
            Rebalance::Revoke(_) => {}
            Rebalance::Error(error) => self.0.assigned().problem = Some(error.to_string()),
        }
    }
}
