//! Reads a subject's retained messages without consuming them.
//!
//! A subject's offsets have holes, because its stream holds other subjects too. So removals are
//! read from the stream's state: its limits remove the oldest messages, and any other deletion
//! leaves gaps, which it counts.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use outbox_broker_kit::{Look, Page, Shelf, is_enqueued_since, seek_time};
use outbox_core::{Absence, Pending, SourceError, TopicPartition};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::cursor::Cursor;
use crate::options::Options;
use crate::source::{NatsSource, outage};

/// The poll interval and the timeout for a lagging replica.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const LAGS_MAX: Duration = Duration::from_secs(15);
/// Most gaps whose positions are requested, because they come in one response. With more, no part
/// of the stream counts as complete.
const GAPS_MAX: i64 = 10_000;
/// JetStream's error code for a missing message.
const NO_MESSAGE: i64 = 10_037;

/// The streams of one NATS system.
pub(crate) struct NatsShelf(Arc<NatsSource>);

/// One subject while it is being read.
struct Subject {
    nats: Arc<NatsSource>,
    stream: String,
    of: TopicPartition,
    /// The sequence of its last message; 0 when it has none.
    last: i64,
    /// `None` before the first page.
    cursor: Option<Cursor>,
    /// When the last message arrived.
    received_at: Instant,
    /// The sequence to read from.
    start: i64,
    /// After a seek, the start of the window. The message at `start` must be older.
    since: Option<DateTime<Utc>>,
    /// The stream's settings.
    config: Value,
    /// When the first message that was read was enqueued.
    oldest: Option<DateTime<Utc>>,
    /// When the stream's first message was stored, if earlier ones were removed.
    trimmed: Option<DateTime<Utc>>,
}

impl NatsShelf {
    /// Connects when it is first used.
    pub fn new(options: Options) -> Self {
        Self(Arc::new(NatsSource::new(options)))
    }

    async fn subject(&self, subject: &str) -> Result<Subject, SourceError> {
        let names = self
            .0
            .ask("STREAM.NAMES", json!({ "subject": subject }))
            .await?;
        let Some(stream) = names["streams"][0].as_str() else {
            let text = format!(
                "no stream matches the subject {subject:?}, although messages were sent to it. \
                 Hint: create the stream, then reconcile again"
            );
            return Err(SourceError::Permanent(text));
        };
        let mut found = Subject {
            nats: self.0.clone(),
            stream: stream.to_owned(),
            of: TopicPartition {
                topic: subject.into(),
                partition: 0,
            },
            last: 0,
            cursor: None,
            received_at: Instant::now(),
            start: 1,
            since: None,
            config: Value::Null,
            oldest: None,
            trimmed: None,
        };
        found.config = found.info(json!({})).await?["config"].take();
        if found.config["retention"] == "workqueue" {
            let text = format!(
                "stream {stream} is a work queue, which deletes consumed messages. Hint: compare \
                 with the consumers' inbox instead (--inbox)"
            );
            return Err(SourceError::Permanent(text));
        }
        found.last = found.last().await?;
        Ok(found)
    }
}

#[async_trait]
impl Shelf for NatsShelf {
    async fn look(&self, subject: &str) -> Result<Box<dyn Look>, SourceError> {
        Ok(Box::new(self.subject(subject).await?))
    }

    async fn look_since(
        &self,
        subject: &str,
        since: DateTime<Utc>,
    ) -> Result<Box<dyn Look>, SourceError> {
        let mut subject = self.subject(subject).await?;
        if let Some(start) = subject.last_before(seek_time(since)).await? {
            (subject.start, subject.since) = (start, Some(since));
        }
        Ok(Box::new(subject))
    }
}

#[async_trait]
impl Look for Subject {
    async fn next(&mut self, max_bytes: usize) -> Result<Page, SourceError> {
        let mut cursor = match self.cursor.take() {
            Some(cursor) => cursor,
            None => {
                self.received_at = Instant::now();
                let (stream, subject) = (self.stream.clone(), self.of.topic.to_string());
                self.nats.read_from(stream, subject, self.start).await?
            }
        };
        let begun = cursor.next;
        let read = self.nats.read(&mut cursor, &self.of, max_bytes).await;
        let records = read?.records;
        if let Some(first) = records.first() {
            // The server's clock was slow, so the seek may have skipped a part of the window.
            if (self.since.take()).is_some_and(|since| is_enqueued_since(first, since)) {
                self.forget(&cursor).await;
                self.start = 1;
                return Ok(Page::default());
            }
            self.oldest.get_or_insert(first.timestamp);
        }
        match records.is_empty() {
            false => self.received_at = Instant::now(),
            // It may have been removed meanwhile.
            true => self.last = self.last().await?,
        }
        let ended = cursor.next > self.last;
        let page = Page {
            records,
            whole_since: self.whole_since(begun, ended).await?,
            ended,
        };
        match ended {
            true => self.forget(&cursor).await,
            false => {
                self.wait(page.records.is_empty()).await?;
                self.cursor = Some(cursor);
            }
        }
        Ok(page)
    }

    /// Only the stream's limits excuse a message. A purge or a deletion does not say what it
    /// removed.
    fn explain(&mut self, message: &Pending) -> Absence {
        let limit = |name: &str| self.config[name].as_i64().filter(|limit| *limit > 0);
        let age = limit("max_age").map(TimeDelta::nanoseconds);
        let expired = self.trimmed.and(age).map(|age| Utc::now() - age);
        let displaced = limit("max_msgs").or(limit("max_bytes")).and(self.trimmed);
        let replaced = limit("max_msgs_per_subject").and(self.oldest);
        match expired.max(displaced).max(replaced) {
            Some(sent_by) if message.created_at <= sent_by => Absence::Pruned { sent_by },
            _ => Absence::Undecided,
        }
    }
}

impl Subject {
    /// Returns the sequence of the subject's last message that was stored before `before`.
    async fn last_before(&self, before: DateTime<Utc>) -> Result<Option<i64>, SourceError> {
        let (mut low, mut high, mut found) = (1, self.last + 1, None);
        while low < high {
            let middle = low + (high - low) / 2;
            let next = json!({ "seq": middle, "next_by_subj": &*self.of.topic });
            let next = self.message(next).await?;
            let older = next.filter(|next| time(&next["time"]) < before);
            match older.and_then(|older| older["seq"].as_i64()) {
                Some(sequence) => (low, found) = (sequence.max(middle) + 1, Some(sequence)),
                None => high = middle,
            }
        }
        Ok(found)
    }

    async fn info(&self, question: Value) -> Result<Value, SourceError> {
        let stream = &self.stream;
        let info = self
            .nats
            .ask(&format!("STREAM.INFO.{stream}"), question)
            .await?;
        match info["error"]["description"].as_str() {
            Some(problem) => Err(outage(format!("stream {stream}: {problem}"))),
            None => Ok(info),
        }
    }

    /// The message that `question` asks for.
    async fn message(&self, question: Value) -> Result<Option<Value>, SourceError> {
        let what = format!("STREAM.MSG.GET.{}", self.stream);
        let mut answer = self.nats.ask(&what, question).await?;
        match answer["error"]["err_code"].as_i64() {
            None => Ok(Some(answer["message"].take())),
            Some(NO_MESSAGE) => Ok(None),
            Some(_) => Err(outage(format!(
                "{what}: {}",
                answer["error"]["description"]
            ))),
        }
    }

    async fn last(&self) -> Result<i64, SourceError> {
        let last = json!({ "last_by_subj": &*self.of.topic });
        let last = self.message(last).await?;
        Ok(last.and_then(|last| last["seq"].as_i64()).unwrap_or(0))
    }

    /// Checks the stream's state after reading from `begun`. If any of those messages had been
    /// removed first, the stream would now start after `begun`.
    async fn whole_since(
        &mut self,
        begun: i64,
        ended: bool,
    ) -> Result<Option<DateTime<Utc>>, SourceError> {
        let state = self.info(json!({})).await?["state"].take();
        let number = |name: &str| state[name].as_i64().unwrap_or_default();
        let oldest = match number("messages") {
            0 => "last_ts",
            _ => "first_ts",
        };
        let whole = (number("first_seq") > begun).then(|| time(&state[oldest]));
        self.trimmed = self.trimmed.max(whole);
        let gap = match number("num_deleted") {
            1..=GAPS_MAX if ended => Some(self.after_gaps(&state).await?),
            1.. if ended => Some(time(&state["last_ts"])),
            _ => None,
        };
        Ok(whole.max(gap))
    }

    /// When the first message after all gaps was stored.
    async fn after_gaps(&self, state: &Value) -> Result<DateTime<Utc>, SourceError> {
        let info = self.info(json!({ "deleted_details": true })).await?;
        let gaps = info["state"]["deleted"].as_array().into_iter().flatten();
        let last = gaps.filter_map(Value::as_i64).max().unwrap_or_default();
        let behind = json!({ "seq": last + 1, "next_by_subj": ">" });
        let behind = self.message(behind).await?;
        Ok(time(
            behind
                .as_ref()
                .map_or(&state["last_ts"], |message| &message["time"]),
        ))
    }

    /// Waits for a lagging replica.
    async fn wait(&self, is_silent: bool) -> Result<(), SourceError> {
        if self.received_at.elapsed() > LAGS_MAX {
            let (stream, last) = (&self.stream, self.last);
            let text = format!(
                "stream {stream} did not return the messages up to {last} within {LAGS_MAX:?}"
            );
            return Err(outage(text));
        }
        if is_silent {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Removes the server's end of `cursor`, which would be gone after half a minute in any case.
    async fn forget(&self, cursor: &Cursor) {
        let name = &cursor.consumer.cached_info().name;
        let what = format!("CONSUMER.DELETE.{}.{name}", self.stream);
        let _ = self.nats.ask(&what, json!({})).await;
    }
}

/// Parses a time. A missing one means now, so that no part of the stream counts as complete.
fn time(reported: &Value) -> DateTime<Utc> {
    let reported = reported.as_str().and_then(|text| text.parse().ok());
    reported.unwrap_or_else(Utc::now)
}
