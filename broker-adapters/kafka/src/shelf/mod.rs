//! Reads whole topics for reconciliation. Its client joins no group and commits nothing.

mod reader;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_broker_kit::{Holdings, Look, Page, Retention, Shelf};
use outbox_core::{Absence, Pending, SourceError};
use rdkafka::error::KafkaError;
use rdkafka::producer::{Producer as _, ThreadedProducer};
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::sync::OnceCell;

use crate::admin;
use crate::check::check_cluster;
use crate::client::tls::with_files_read;
use crate::oauth::Tokens;
use crate::options::Options;
use reader::Reader;

/// Timeout of a request to a broker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Only requests metadata and offsets. A producer polls itself, which keeps its token fresh.
type Client = ThreadedProducer<Tokens>;

/// The topics of one cluster.
pub(crate) struct KafkaShelf {
    options: Options,
    client: OnceCell<Arc<Client>>,
}

/// One topic while it is being read.
struct Topic {
    options: Options,
    name: String,
    /// The end offset of each partition when the read began.
    ends: BTreeMap<i32, i64>,
    /// `None` if the topic's settings cannot be read.
    retention: Option<Retention>,
    /// Older messages need not be read.
    since: Option<DateTime<Utc>>,
    /// `None` before the first page.
    reader: Option<Reader>,
    /// `None` before the last page.
    holdings: Option<Holdings>,
}

impl KafkaShelf {
    /// Connects when it is first used.
    pub fn new(options: Options) -> Self {
        Self {
            options,
            client: OnceCell::new(),
        }
    }

    async fn client(&self) -> Result<&Arc<Client>, SourceError> {
        let connect = async || {
            // This check gives the clearest error if a broker rejects the connection.
            let checked = check_cluster(&self.options).await;
            checked.map_err(|error| SourceError::Outage(error.to_string()))?;
            let mut config = self.options.client();
            // End offsets must include open transactions, because committed messages may follow
            // them.
            config.set("isolation.level", "read_uncommitted");
            let config = with_files_read(&config).map_err(SourceError::Outage)?;
            let client = config.create_with_context(self.options.tokens.clone());
            client.map(Arc::new).map_err(outage)
        };
        self.client.get_or_try_init(connect).await
    }

    async fn topic(&self, name: &str, since: Option<DateTime<Utc>>) -> Result<Topic, SourceError> {
        let client = self.client().await?;
        let (asked, topic) = (client.clone(), name.to_owned());
        Ok(Topic {
            options: self.options.clone(),
            name: name.to_owned(),
            ends: blocking(move || ends(&asked, &topic)).await?,
            retention: admin::retention(&mut self.options.cluster(), name).await,
            since,
            reader: None,
            holdings: None,
        })
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Shelf for KafkaShelf {
    async fn look(&self, name: &str) -> Result<Box<dyn Look>, SourceError> {
        Ok(Box::new(self.topic(name, None).await?))
    }

    async fn look_since(
        &self,
        name: &str,
        since: DateTime<Utc>,
    ) -> Result<Box<dyn Look>, SourceError> {
        Ok(Box::new(self.topic(name, Some(since)).await?))
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Look for Topic {
    async fn next(&mut self, max_bytes: usize) -> Result<Page, SourceError> {
        let reader = self.reader.take();
        let (options, topic) = (self.options.clone(), self.name.clone());
        let (ends, retention, since) = (self.ends.clone(), self.retention, self.since);
        let read = blocking(move || {
            let mut reader = match reader {
                Some(reader) => reader,
                None => Reader::start(&options, topic, &ends, retention, since)?,
            };
            let page = reader.next(max_bytes)?;
            // Dropping the reader can block briefly.
            Ok(match page.ended {
                true => (page, None, Some(reader.into_holdings())),
                false => (page, Some(reader), None),
            })
        });
        let page;
        (page, self.reader, self.holdings) = read.await?;
        Ok(page)
    }

    fn explain(&mut self, message: &Pending) -> Absence {
        let partitioner = self.options.partitioner;
        let partition_of = |key: &[u8], count| partitioner.partition(key, count);
        match (&mut self.holdings, self.options.format.key(message)) {
            (Some(holdings), Ok(key)) => holdings.explain(message, key.as_deref(), partition_of),
            _ => Absence::Undecided,
        }
    }
}

/// Returns the end offset of each partition of `topic`.
fn ends(client: &Client, topic: &str) -> Result<BTreeMap<i32, i64>, SourceError> {
    let client = client.client();
    let metadata = client.fetch_metadata(Some(topic), REQUEST_TIMEOUT);
    let metadata = metadata.map_err(outage)?;
    let found = metadata.topics().iter().find(|found| found.name() == topic);
    if let Some(error) = found.and_then(|found| found.error()) {
        let text = format!(
            "topic {topic:?}, to which messages were sent: {}",
            Code::from(error)
        );
        return Err(SourceError::Permanent(text));
    }
    let partitions = found.into_iter().flat_map(|found| found.partitions());
    partitions
        .map(|partition| {
            let marks = client.fetch_watermarks(topic, partition.id(), REQUEST_TIMEOUT);
            Ok((partition.id(), marks.map_err(outage)?.1))
        })
        .collect()
}

/// Runs a closure in a thread that may block.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SourceError> + Send + 'static,
) -> Result<T, SourceError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| SourceError::Outage(error.to_string()))?
}

fn outage(error: KafkaError) -> SourceError {
    SourceError::Outage(error.to_string())
}
