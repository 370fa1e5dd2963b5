//! Rereads records that the group member has passed, for lagging workers.
//!
//! It has its own client, outside any group. The member keeps its position, so slow workers delay
//! no others.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use outbox_core::{SourceError, Stretch, TopicPartition};
use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaErrorCode as Code;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use super::{REQUEST_TIMEOUT, lock};
use crate::format::Format;
use crate::oauth::Tokens;
use crate::options::Options;
use crate::reader::{self, Client, code};

/// Users filter the log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_kafka::source::behind";

/// Timeout of one poll.
const POLL: Duration = Duration::from_millis(100);

pub(super) struct Rereader {
    config: ClientConfig,
    tokens: Tokens,
    format: Format,
    /// `None` until a worker is behind.
    client: Arc<Mutex<Option<Client>>>,
}

impl Rereader {
    pub fn new(options: &Options) -> Self {
        let mut config = options.standalone_consumer();
        // The requested records exist already. A broker that waited for more would delay the next
        // partition.
        config.set("fetch.wait.max.ms", "10");
        Self {
            config,
            tokens: options.tokens.clone(),
            format: options.format,
            client: Arc::default(),
        }
    }

    /// Returns the records of a partition from `offset` on.
    pub async fn fetch(
        &self,
        from: &TopicPartition,
        offset: i64,
        bytes_max: usize,
    ) -> Result<Stretch, SourceError> {
        let (config, client, from) = (self.config.clone(), self.client.clone(), from.clone());
        let (tokens, format) = (self.tokens.clone(), self.format);
        let read = tokio::task::spawn_blocking(move || {
            let mut client = lock(&client);
            let client = match &mut *client {
                Some(client) => client,
                none => none.insert(reader::open(&config, &tokens).map_err(outage)?),
            };
            reader::refresh_token(client).map_err(outage)?;
            read(client, format, &from, offset, bytes_max)
        });
        read.await.map_err(outage)?
    }

    /// Closes the client, which can block briefly.
    pub async fn close(&self) {
        let client = self.client.clone();
        let _ = tokio::task::spawn_blocking(move || lock(&client).take()).await;
    }
}

fn read(
    client: &Client,
    format: Format,
    from: &TopicPartition,
    offset: i64,
    bytes_max: usize,
) -> Result<Stretch, SourceError> {
    let (topic, partition) = (&*from.topic, from.partition);
    let marks = client.fetch_watermarks(topic, partition, REQUEST_TIMEOUT);
    let (first, end) = marks.map_err(outage)?;
    if !(first..=end).contains(&offset) {
        return Err(SourceError::OffsetOutOfRange { offset, first, end });
    }
    let mut list = TopicPartitionList::new();
    let added = list.add_partition_offset(topic, partition, Offset::Offset(offset));
    added.map_err(outage)?;
    client.assign(&list).map_err(outage)?;
    let stretch = take(client, format, offset, bytes_max);
    // Stops fetching, and drops the prefetched records.
    client.unassign().map_err(outage)?;
    stretch
}

/// Returns the records of the first fetch responses.
fn take(
    client: &Client,
    format: Format,
    offset: i64,
    bytes_max: usize,
) -> Result<Stretch, SourceError> {
    let (mut records, mut bytes, began) = (Vec::new(), 0, Instant::now());
    while bytes < bytes_max {
        let wait = match records.is_empty() {
            true => POLL,
            false => Duration::ZERO,
        };
        match client.poll(wait) {
            Some(Ok(message)) => {
                bytes += message.payload_len() + message.key_len();
                records.push(format.decode(&message));
            }
            None if !records.is_empty() => break,
            // An empty result is harmless, because the consumer fetches again.
            Some(Err(KafkaError::PartitionEOF(_))) => break,
            Some(Err(error)) if code(&error) == Code::AutoOffsetReset => break,
            // librdkafka reconnects by itself, and a denied request about the unused group does not
            // matter.
            Some(Err(error)) => tracing::debug!(target: LOGGER, %error, "read error; continuing"),
            None => {}
        }
        if records.is_empty() && began.elapsed() > REQUEST_TIMEOUT {
            let text = format!("the read returned no records for {REQUEST_TIMEOUT:?}");
            return Err(SourceError::Outage(text));
        }
    }
    Ok(Stretch::new(offset, records))
}

fn outage(problem: impl ToString) -> SourceError {
    SourceError::Outage(problem.to_string())
}
