//! Reads the log back, over the network, as any client of Kafka's protocol would.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use outbox_broker::client::{Client, ClientOptions, FetchWish};
use outbox_log_broker::batch::{RecordView, Records};
use sqlx::postgres::PgConnection;
use uuid::Uuid;

use crate::limits::{COPY_BYTES, FETCH_BYTES};

/// The header with a message's id.
const ID: &[u8] = b"ce_id";

/// The header with the name of a message's store.
const STORE: &[u8] = b"outbox-store";

const COPY: &str = "copy shop.record (part, \"offset\", id, key, size, sound) from stdin";

/// What is judged of a record.
#[derive(Clone, Copy, Debug)]
pub struct Stored<'a> {
    /// Its partition.
    pub partition: usize,
    /// Its offset.
    pub offset: i64,
    /// Its message id, if it has a valid one.
    pub id: Option<Uuid>,
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// The size of its body.
    pub size: usize,
    /// Whether the body is the one that belongs to the id.
    pub sound: bool,
    /// The name of its store. Only a relay with several stores sets it.
    pub store: Option<&'a [u8]>,
}

impl<'a> Stored<'a> {
    fn of(partition: usize, record: &RecordView<'a>) -> Self {
        let header = |name| record.headers.clone().find(|h| h.name == name)?.value;
        let id = header(ID).and_then(|id| Uuid::try_parse_ascii(id).ok());
        let body = unquoted(record.value.unwrap_or_default());
        Self {
            partition,
            offset: record.offset,
            id,
            key: record.key,
            size: body.len(),
            sound: id.is_some_and(|id| is_body_of(id, body)),
            store: header(STORE),
        }
    }
}

/// A reader of one topic that remembers how far it is.
#[derive(Debug)]
pub struct LogReader {
    client: Client,
    topic: Arc<str>,
    /// The next offset of each partition.
    next: Vec<i64>,
}

impl LogReader {
    /// Returns a reader for the broker on this local port. Nothing is read yet.
    pub fn new(port: u16, topic: &str) -> Self {
        Self {
            client: Client::new(ClientOptions::new(format!("127.0.0.1:{port}"))),
            topic: topic.into(),
            next: Vec::new(),
        }
    }

    /// Returns a reader for the broker on each of `ports`.
    pub fn each(ports: &[u16], topic: &str) -> Vec<Self> {
        ports.iter().map(|port| Self::new(*port, topic)).collect()
    }

    /// Returns the number of records, computed from the offsets.
    ///
    /// # Errors
    /// When the broker does not respond.
    pub async fn records(&mut self) -> Result<i64> {
        Ok(self.ends().await?.iter().sum())
    }

    async fn ends(&mut self) -> Result<Vec<i64>> {
        let partitions = self.client.topic(&self.topic).await;
        let partitions = partitions.context("failed to ask the broker")?.unwrap_or(0);
        let mut ends = Vec::new();
        for partition in 0..partitions {
            let offsets = self.client.offsets(&self.topic, partition).await?;
            ends.push(offsets.context("a partition without offsets")?.end);
        }
        Ok(ends)
    }

    /// Copies what is new into the ledger, in steps that need little memory.
    ///
    /// # Errors
    /// The broker or the database does not respond, or a fetch returns nothing before the end
    /// offset.
    pub async fn copy_new(&mut self, books: &mut PgConnection) -> Result<()> {
        let ends = self.ends().await?;
        let mut next = self.next.clone();
        next.resize(ends.len(), 0);
        let mut copy = books.copy_in_raw(COPY).await?;
        let id = self.client.topic_id(&self.topic).await?.unwrap_or_default();
        let mut rows = String::new();
        for (partition, end) in ends.into_iter().enumerate() {
            while next[partition] < end {
                let at = next[partition];
                let add = |record: &Stored<'_>| add_row(&mut rows, record);
                next[partition] = self.fetch(id, partition, at, add).await?;
                if rows.len() >= COPY_BYTES {
                    copy.send(rows.as_bytes()).await?;
                    rows.clear();
                }
            }
        }
        copy.send(rows.as_bytes()).await?;
        copy.finish().await?;
        // Advance only after the rows are stored.
        self.next = next;
        Ok(())
    }

    /// Passes each new record to `visit`, once, in the order of its partition.
    ///
    /// # Errors
    /// When the broker does not respond, or returns nothing where the log holds something.
    pub async fn read_new(&mut self, mut visit: impl FnMut(&Stored<'_>)) -> Result<()> {
        let ends = self.ends().await?;
        self.next.resize(ends.len().max(self.next.len()), 0);
        let id = self.client.topic_id(&self.topic).await?.unwrap_or_default();
        for (partition, end) in ends.into_iter().enumerate() {
            while self.next[partition] < end {
                let at = self.next[partition];
                self.next[partition] = self.fetch(id, partition, at, &mut visit).await?;
            }
        }
        Ok(())
    }

    /// Passes the records of one fetch from `offset` to `visit`, and returns the next offset.
    async fn fetch(
        &self,
        topic_id: Uuid,
        partition: usize,
        mut offset: i64,
        mut visit: impl FnMut(&Stored<'_>),
    ) -> Result<i64> {
        let wish = FetchWish {
            topic: self.topic.clone(),
            topic_id,
            partition: partition as u32,
            offset,
            bytes_max: FETCH_BYTES,
        };
        let wishes = [wish];
        let fetched = self.client.fetch(&wishes, FETCH_BYTES, Duration::ZERO);
        let fetched = fetched.await?.pop().context("an answer about nothing")?;
        if fetched.code != 0 || fetched.batches.is_empty() {
            bail!(
                "partition {partition} has more than offset {offset}, and answers nothing (code {})",
                fetched.code
            );
        }
        let mut rest = &fetched.batches[..];
        while !rest.is_empty() {
            let records = Records::new(rest)?;
            let header = *records.header();
            for record in records {
                let record = record?;
                if record.offset >= offset {
                    visit(&Stored::of(partition, &record));
                }
            }
            offset = header.next_offset();
            rest = &rest[header.bytes..];
        }
        Ok(offset)
    }
}

/// One row in the text format of COPY.
fn add_row(rows: &mut String, record: &Stored<'_>) {
    use std::fmt::Write;

    let id = record
        .id
        .map_or_else(|| "\\N".to_owned(), |id| id.to_string());
    let key = record.key.map_or_else(|| "\\N".to_owned(), escaped);
    let (partition, offset) = (record.partition, record.offset);
    let (size, sound) = (record.size, record.sound);
    // Writing to a String cannot fail.
    let _ = writeln!(rows, "{partition}\t{offset}\t{id}\t{key}\t{size}\t{sound}");
}

/// A message that was enqueued as JSON is a string there.
fn unquoted(body: &[u8]) -> &[u8] {
    let inner = body.strip_prefix(b"\"").and_then(|b| b.strip_suffix(b"\""));
    inner.unwrap_or(body)
}

/// Every body is its id, again and again up to its size.
fn is_body_of(id: Uuid, body: &[u8]) -> bool {
    let mut text = Uuid::encode_buffer();
    let text = id.hyphenated().encode_lower(&mut text).as_bytes();
    body.chunks(text.len()).all(|part| text.starts_with(part))
}

fn escaped(key: &[u8]) -> String {
    let key = String::from_utf8_lossy(key).replace('\\', "\\\\");
    key.replace('\t', "\\t")
        .replace('\n', "\\n")
        .replace('\r', "\\r")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_its_id_up_to_any_size() {
        let id = Uuid::from_u128(7);
        let text = id.to_string().repeat(3);
        for size in [0, 1, 36, 37, 100] {
            assert!(is_body_of(id, &text.as_bytes()[..size]), "{size}");
        }
        assert!(!is_body_of(id, &text.as_bytes()[1..]));
        assert!(!is_body_of(Uuid::from_u128(8), text.as_bytes()));
    }
}
