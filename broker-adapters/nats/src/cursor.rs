//! A cursor over one topic's messages in a stream.

use async_nats::jetstream::consumer::{Consumer, pull};
use chrono::{DateTime, Utc};
use futures_util::StreamExt;
use outbox_core::{Record, SourceError, Stretch, TopicPartition, decode_key, limits};
use tokio::time::Instant;

use crate::headers::opened;
use crate::source::outage;

/// Most messages of one response.
const FETCHED_MAX: usize = 512;

/// A cursor over one topic's messages in a stream.
pub(crate) struct Cursor {
    pub stream: String,
    pub subject: String,
    pub consumer: Consumer<pull::Config>,
    /// Messages that the consumer has sent.
    pub read: u64,
    pub next: i64,
    /// The stream's state at the last empty fetch.
    pub idle: Option<(Instant, i64)>,
}

impl Cursor {
    /// What there is now, without waiting for more.
    pub async fn read(
        &mut self,
        from: &TopicPartition,
        max_bytes: usize,
    ) -> Result<Stretch, SourceError> {
        let max_bytes = max_bytes.max(2 * limits::PAYLOAD_BYTES_MAX);
        match self.fetch(from, FETCHED_MAX, max_bytes).await? {
            Ok(stretch) => Ok(stretch),
            // The next message may be larger than that. A limit of 0 bytes is none.
            Err(_) => self.fetch(from, 1, 0).await?,
        }
    }

    /// The inner error is the server's response in place of the first message.
    async fn fetch(
        &mut self,
        from: &TopicPartition,
        max_messages: usize,
        max_bytes: usize,
    ) -> Result<Result<Stretch, SourceError>, SourceError> {
        let offset = self.next;
        let fetched = self
            .consumer
            .fetch()
            .max_messages(max_messages)
            .max_bytes(max_bytes);
        let mut fetched = fetched.messages().await.map_err(outage)?;
        let (mut records, mut pending) = (Vec::new(), 0);
        while let Some(message) = fetched.next().await {
            let message = match message {
                Ok(message) => message,
                // The next message does not fit.
                Err(_) if !records.is_empty() => {
                    pending = 1;
                    break;
                }
                Err(error) => return Ok(Err(outage(error))),
            };
            let info = message.info().map_err(outage)?;
            self.read += 1;
            if info.consumer_sequence != self.read {
                return Err(outage(
                    "messages were lost in transit and will be read again",
                ));
            }
            pending = info.pending;
            let (sequence, published) = (info.stream_sequence as i64, info.published);
            let headers = message.headers.as_ref();
            let opened = opened(headers, message.payload.clone()).received_on(&from.topic);
            let published =
                DateTime::from_timestamp(published.unix_timestamp(), published.nanosecond());
            records.push(Record {
                partition: from.clone(),
                offset: sequence,
                id: opened.id,
                key: opened.key.map(|key| decode_key(key, &opened.headers)),
                payload: opened.payload,
                content_type: opened.content_type,
                headers: opened.headers,
                timestamp: opened.time.or(published).unwrap_or_else(Utc::now),
            });
        }
        let mut stretch = Stretch::new(offset, records);
        stretch.ended = pending == 0;
        self.next = stretch.next;
        Ok(Ok(stretch))
    }
}
