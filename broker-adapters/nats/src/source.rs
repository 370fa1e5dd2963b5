//! Streams as a source of consumers: a topic is a partition, and its offsets are the sequences of
//! its stream.
//!
//! A stream holds messages of many topics, so the offsets of one have holes, and a topic for which
//! nothing comes stays behind while the stream drops old messages. So where nothing has come for a
//! while, the stream is asked whether there is anything for this topic, and the offset moves on to
//! what the stream held at that time.
//!
//! Committed offsets are in the bucket `outbox-offsets`, under `group.topic`, with the stream's
//! creation time. A recreated stream is therefore read from its start.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, pull};
use async_nats::jetstream::{self, kv};
use async_trait::async_trait;
use outbox_core::{Source, SourceError, Stretch, TopicPartition, TopicPattern};
use serde_json::{Value, json};
use tokio::sync::{Mutex, OnceCell};
use tokio::time::{Instant, sleep, timeout};

use crate::cursor::Cursor;
use crate::options::Options;

const BUCKET: &str = "outbox-offsets";
const ANSWERED_WITHIN: Duration = Duration::from_secs(5);
/// Fewer bytes within that time are only pings.
const PROGRESS_BYTES_MIN: u64 = 16 * 1024;
/// The poll interval for idle streams.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between searches for new topics, and the wait before an idle topic's offset
/// advances. It exceeds the lag between replicas.
const SETTLED_AFTER: Duration = Duration::from_secs(5);

/// Reads the streams of one NATS system.
pub(crate) struct NatsSource {
    options: Options,
    streams: OnceCell<jetstream::Context>,
    topics: Mutex<Topics>,
    cursors: Mutex<HashMap<TopicPartition, Cursor>>,
    offsets: OnceCell<kv::Store>,
}

/// The stream of each topic, as it was a moment ago.
#[derive(Default)]
struct Topics {
    looked: Option<Instant>,
    streams: HashMap<Arc<str>, Stream>,
}

#[derive(Clone)]
struct Stream {
    name: String,
    /// When it was made: another one of this name has other messages.
    created: String,
}

/// The state that a stream reports.
struct State {
    first: i64,
    end: i64,
}

impl NatsSource {
    pub fn new(options: Options) -> Self {
        Self {
            options,
            streams: OnceCell::new(),
            topics: Mutex::default(),
            cursors: Mutex::default(),
            offsets: OnceCell::new(),
        }
    }

    async fn streams(&self) -> Result<&jetstream::Context, SourceError> {
        let connect = async || {
            let options = self.options.connect_options().map_err(outage)?;
            let client = options
                .connect(self.options.servers())
                .await
                .map_err(outage)?;
            Ok(jetstream::new(client))
        };
        self.streams.get_or_try_init(connect).await
    }

    /// A request to JetStream itself; an error is a response too.
    pub async fn ask(&self, what: &str, question: Value) -> Result<Value, SourceError> {
        let answer = self
            .streams()
            .await?
            .request(what.to_owned(), &question)
            .await;
        answer.map_err(|error| outage(format!("$JS.API.{what}: {error}")))
    }

    async fn state(&self, stream: &str) -> Result<State, SourceError> {
        let info = self
            .ask(&format!("STREAM.INFO.{stream}"), json!({}))
            .await?;
        let last = info["state"]["last_seq"].as_i64();
        let last = last
            .ok_or_else(|| outage(format!("stream {stream}: {}", info["error"]["description"])))?;
        Ok(State {
            // A stream that never held anything says 0.
            first: info["state"]["first_seq"]
                .as_i64()
                .unwrap_or_default()
                .max(1),
            end: last + 1,
        })
    }

    /// Subjects that have messages, by stream. Buckets are streams too, and hold no topics.
    async fn find_topics(&self) -> Result<HashMap<Arc<str>, Stream>, SourceError> {
        let names = self.stream_names().await?;
        let is_bucket = |name: &str| name.starts_with("KV_") || name.starts_with("OBJ_");
        let mut topics = HashMap::new();
        for name in names.iter().filter(|name| !is_bucket(name)) {
            // A response lists at most 100,000 subjects.
            let mut offset = 0;
            loop {
                let question = json!({ "subjects_filter": ">", "offset": offset });
                let info = self.ask(&format!("STREAM.INFO.{name}"), question).await?;
                let Some(subjects) = info["state"]["subjects"].as_object() else {
                    break;
                };
                let stream = Stream {
                    name: name.clone(),
                    created: info["created"].as_str().unwrap_or_default().to_owned(),
                };
                let found = subjects
                    .keys()
                    .filter_map(|subject| self.options.subject.topic_of(subject));
                topics.extend(found.map(|topic| (topic.into(), stream.clone())));
                offset += subjects.len();
                if subjects.is_empty() || is_last_page(&info, offset) {
                    break;
                }
            }
        }
        Ok(topics)
    }

    /// Returns all streams that have subjects. A response lists at most 1,024.
    async fn stream_names(&self) -> Result<Vec<String>, SourceError> {
        let mut names = Vec::new();
        loop {
            let question = json!({ "subject": ">", "offset": names.len() });
            let page = self.ask("STREAM.NAMES", question).await?;
            if let Some(problem) = page["error"]["description"].as_str() {
                return Err(outage(format!("cannot list the streams: {problem}")));
            }
            let before = names.len();
            let found = page["streams"].as_array().into_iter().flatten();
            names.extend(found.filter_map(Value::as_str).map(str::to_owned));
            if names.len() == before || is_last_page(&page, names.len()) {
                return Ok(names);
            }
        }
    }

    /// Reads what is there now. It times out only when no bytes arrive.
    pub async fn read(
        &self,
        cursor: &mut Cursor,
        from: &TopicPartition,
        max_bytes: usize,
    ) -> Result<Stretch, SourceError> {
        let statistics = self.streams().await?.client().statistics();
        let received = || statistics.in_bytes.load(Ordering::Relaxed);
        let mut read = pin!(cursor.read(from, max_bytes));
        loop {
            let before = received();
            match timeout(ANSWERED_WITHIN, &mut read).await {
                Ok(stretch) => return stretch,
                Err(_) if received() - before >= PROGRESS_BYTES_MIN => {}
                Err(_) => return Err(outage("no response")),
            }
        }
    }

    async fn stream_of(&self, topic: &str) -> Result<Stream, SourceError> {
        let topics = self.topics.lock().await;
        let stream = topics.streams.get(topic).cloned();
        stream.ok_or_else(|| outage(format!("no stream contains messages of topic {topic}")))
    }

    async fn open(&self, from: &TopicPartition, offset: i64) -> Result<Cursor, SourceError> {
        let stream = self.stream_of(&from.topic).await?.name;
        let State { first, end, .. } = self.state(&stream).await?;
        if !(first..=end).contains(&offset) {
            return Err(SourceError::OffsetOutOfRange { offset, first, end });
        }
        let subject = self.options.subject.name_of(&from.topic);
        self.read_from(stream, subject, offset).await
    }

    /// Creates a consumer for one subject of a stream. The server deletes it soon after reading
    /// stops.
    pub async fn read_from(
        &self,
        stream: String,
        subject: String,
        offset: i64,
    ) -> Result<Cursor, SourceError> {
        let reader = pull::Config {
            deliver_policy: DeliverPolicy::ByStartSequence {
                start_sequence: offset as u64,
            },
            ack_policy: AckPolicy::None,
            filter_subject: subject.clone(),
            inactive_threshold: Duration::from_secs(30),
            memory_storage: true,
            num_replicas: 1,
            ..pull::Config::default()
        };
        let consumer = self
            .streams()
            .await?
            .create_consumer_on_stream(reader, &*stream)
            .await;
        Ok(Cursor {
            consumer: consumer.map_err(outage)?,
            stream,
            subject,
            read: 0,
            next: offset,
            idle: None,
        })
    }

    /// After an empty fetch, checks whether the topic really has no messages.
    async fn pass_idle(&self, cursor: &mut Cursor) -> Result<(), SourceError> {
        let Some((since, end)) = cursor.idle else {
            cursor.idle = Some((Instant::now(), self.state(&cursor.stream).await?.end));
            return Ok(());
        };
        if since.elapsed() < SETTLED_AFTER {
            return Ok(());
        }
        cursor.idle = None;
        let question = json!({ "seq": cursor.next, "next_by_subj": cursor.subject });
        let found = self
            .ask(&format!("STREAM.MSG.GET.{}", cursor.stream), question)
            .await?;
        const NO_MESSAGE: i64 = 10_037;
        if found["error"]["err_code"].as_i64() == Some(NO_MESSAGE) {
            cursor.next = cursor.next.max(end);
        }
        Ok(())
    }

    /// The bucket of committed offsets. If missing, it is created with the durability of `stream`.
    async fn offsets(&self, stream: &Stream) -> Result<&kv::Store, SourceError> {
        let open = async || {
            let streams = self.streams().await?;
            if let Ok(bucket) = streams.get_key_value(BUCKET).await {
                return Ok(bucket);
            }
            let info = self
                .ask(&format!("STREAM.INFO.{}", stream.name), json!({}))
                .await?;
            let bucket = kv::Config {
                bucket: BUCKET.to_owned(),
                num_replicas: info["config"]["num_replicas"].as_u64().unwrap_or(1) as usize,
                ..kv::Config::default()
            };
            streams.create_key_value(bucket).await.map_err(outage)
        };
        self.offsets.get_or_try_init(open).await
    }
}

#[async_trait]
impl Source for NatsSource {
    async fn partitions(
        &self,
        patterns: &[TopicPattern],
    ) -> Result<Vec<TopicPartition>, SourceError> {
        let mut topics = self.topics.lock().await;
        if topics
            .looked
            .is_none_or(|looked| looked.elapsed() >= SETTLED_AFTER)
        {
            topics.streams = self.find_topics().await?;
            topics.looked = Some(Instant::now());
        }
        let read = topics
            .streams
            .keys()
            .filter(|topic| patterns.iter().any(|p| p.matches(topic)));
        let partition = |topic: &Arc<str>| TopicPartition {
            topic: topic.clone(),
            partition: 0,
        };
        Ok(read.map(partition).collect())
    }

    async fn committed(&self, group: &str, of: &TopicPartition) -> Result<i64, SourceError> {
        let stream = self.stream_of(&of.topic).await?;
        let state = self.state(&stream.name).await?;
        let entry = self
            .offsets(&stream)
            .await?
            .get(format!("{group}.{}", of.topic))
            .await;
        let entry = entry.map_err(outage)?.unwrap_or_default();
        let entry = String::from_utf8_lossy(&entry);
        let committed = entry
            .split_once(' ')
            .filter(|(_, created)| *created == stream.created);
        Ok(committed
            .and_then(|(next, _)| next.parse().ok())
            .unwrap_or(state.first))
    }

    async fn fetch(
        &self,
        from: &TopicPartition,
        offset: i64,
        max_bytes: usize,
    ) -> Result<Stretch, SourceError> {
        let mut cursors = self.cursors.lock().await;
        // A cursor that failed or is at another offset is dropped. Its consumer expires soon after.
        let mut cursor = match cursors.remove(from).filter(|cursor| cursor.next == offset) {
            Some(cursor) => cursor,
            None => self.open(from, offset).await?,
        };
        let mut stretch = self.read(&mut cursor, from, max_bytes).await?;
        match stretch.records.is_empty() {
            true => self.pass_idle(&mut cursor).await?,
            false => cursor.idle = None,
        }
        stretch.next = cursor.next;
        // Holes are other topics' messages, unless the stream has dropped unread messages.
        if stretch.next > offset + stretch.records.len() as i64 {
            let State { first, end, .. } = self.state(&cursor.stream).await?;
            if first > offset {
                return Err(SourceError::OffsetOutOfRange { offset, first, end });
            }
        }
        cursors.insert(from.clone(), cursor);
        Ok(stretch)
    }

    async fn changed(&self) {
        sleep(POLL_INTERVAL).await;
    }

    async fn commit(&self, group: &str, next: &[(TopicPartition, i64)]) -> Result<(), SourceError> {
        for (of, next) in next {
            let stream = self.stream_of(&of.topic).await?;
            let entry = format!("{next} {}", stream.created);
            let offsets = self.offsets(&stream).await?;
            let stored = offsets
                .put(format!("{group}.{}", of.topic), entry.into())
                .await;
            stored.map_err(outage)?;
        }
        Ok(())
    }
}

fn is_last_page(page: &Value, listed: usize) -> bool {
    page["total"]
        .as_u64()
        .is_none_or(|total| listed as u64 >= total)
}

pub(crate) fn outage(problem: impl ToString) -> SourceError {
    SourceError::Outage(problem.to_string())
}
